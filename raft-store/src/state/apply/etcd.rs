//! What a command of the etcd API does to the state: transactions, leases, compaction.
//!
//! As in etcd, a transaction's branches are chosen and judged on the state before it, down to the innermost one; then
//! nothing can fail any more. It takes one revision, however many keys it changes.

mod access;
mod alarm;
mod txn;

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::dedup::{NOTHING_FROM_LEVEL, Remembered};
use super::overlay::Overlay;
use super::{Effect, Machine, Numbers, Reply, Request, Scalars, delete};
use crate::disk::{DiskError, Family};
use crate::model::{Event, Numbering, OpResult, Revision};
use crate::proto::etcd::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, TxnRequest};
use crate::proto::etcd::quorate::etcd::v1::command::Command;
use crate::proto::etcd::quorate::etcd::v1::{self as proto, reply};
use crate::state::etcd::access::Rights;
use crate::state::etcd::alarms::Refused;
use crate::state::etcd::keys::{decode_value, signed, stored};
use crate::state::etcd::records::{
    self, COMPACTED_KEY, Lease, TELLING_FROM_LEVEL, attached_key, encode_lease, lease_key,
};

/// A reply that is longer is not remembered for a resend, which is then told that it was applied, and no more. All members must
/// agree on it: changing it needs a feature level.
const REMEMBERED_REPLY_BYTES: usize = 256;

/// Why a command does nothing.
pub(crate) enum Failure {
    Refused(proto::Refusal),
    Disk(DiskError),
}

impl From<DiskError> for Failure {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

impl From<proto::Refusal> for Failure {
    fn from(refusal: proto::Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Apply a command unless its first copy was applied already; then answer what that one answered.
pub(super) fn apply_once(
    machine: &mut Machine,
    state: &mut Overlay<'_>,
    index: u64,
    request: Request,
    command: &proto::Command,
) -> Result<Effect, DiskError> {
    let remembered = machine.dedup.get(request.id);
    let did_nothing = remembered.as_ref().is_some_and(Remembered::did_nothing);
    if let Some(remembered) = remembered.filter(|_| !did_nothing) {
        let bytes = remembered.bytes().or_else(|| machine.dedup.long(request.id));
        let reply = bytes.and_then(|bytes| proto::Reply::decode(bytes).ok());
        return Ok(Effect::only(reply.map_or(Reply::Untold, |reply| Reply::Etcd(Box::new(reply)))));
    }
    if !did_nothing && request.known < machine.dedup.forgotten_through() {
        return Ok(Effect::only(Reply::Forgotten));
    }
    let before = did_nothing.then(|| state.copy());
    let mut execution = Execution { index, ..Execution::new(&machine.scalars, state) };
    let reply = match execution.run(command, machine) {
        Ok(reply) => reply,
        Err(Failure::Refused(refusal)) => reply::Reply::Refusal(refusal.into()),
        Err(Failure::Disk(error)) => return Err(error),
    };
    let Execution { events, numbers, compacted, asks_users, refused, mut changed, .. } = execution;
    changed |= numbers.changes > 0;
    if let Some(before) = before.filter(|_| changed) {
        // The first copy did nothing, and so must this one.
        *state = before;
        return Ok(Effect::only(Reply::Forgotten));
    }
    machine.asks_users = asks_users.unwrap_or(machine.asks_users);
    machine.refused = refused.unwrap_or(machine.refused);
    if numbers.changes > 0 {
        machine.scalars.revision = numbers.head().0;
    }
    machine.scalars.compacted = machine.scalars.compacted.max(compacted);
    let reply = proto::Reply { revision: signed(numbers.head().0), reply: Some(reply) };
    if !did_nothing && (changed || machine.scalars.feature_level >= NOTHING_FROM_LEVEL) {
        machine.dedup.remember(index, request.id, remembered_of(&reply, numbers.head(), changed));
        if changed && reply.encoded_len() > REMEMBERED_REPLY_BYTES {
            machine.dedup.keep_long(request.id, reply.encode_to_vec().into());
        }
    }
    Ok(Effect { reply: Reply::Etcd(Box::new(reply)), events })
}

fn remembered_of(reply: &proto::Reply, revision: Revision, changed: bool) -> Remembered {
    let bytes = (reply.encoded_len() <= REMEMBERED_REPLY_BYTES).then(|| reply.encode_to_vec());
    match bytes {
        None if !changed => Remembered::of_nothing(revision),
        bytes => Remembered::of_bytes(revision, bytes.as_deref()),
    }
}

/// A command on its way over the state.
pub(crate) struct Execution<'a, 'b> {
    /// Of the command in the log.
    index: u64,
    scalars: Scalars,
    state: &'a mut Overlay<'b>,
    numbers: Numbers,
    events: Vec<Arc<Event>>,
    /// History up to here may go.
    compacted: u64,
    /// Whether users are asked for from now on, if that changes.
    asks_users: Option<bool>,
    /// What alarms have refused from now on, if that changes.
    refused: Option<Refused>,
    /// Something beside keys was changed.
    changed: bool,
}

impl<'a, 'b> Execution<'a, 'b> {
    /// An empty etcd is at revision 1.
    pub(crate) fn new(scalars: &Scalars, state: &'a mut Overlay<'b>) -> Self {
        Self {
            index: 0,
            scalars: scalars.clone(),
            state,
            numbers: Numbers::new(Numbering::PerTransaction, scalars.revision.max(1)),
            events: Vec::new(),
            compacted: 0,
            asks_users: None,
            refused: None,
            changed: false,
        }
    }

    fn head(&self) -> Revision {
        self.numbers.head()
    }

    fn run(&mut self, command: &proto::Command, machine: &Machine) -> Result<reply::Reply, Failure> {
        if let Some(command) = &command.command {
            machine.refused.judge(command)?;
        }
        let judges = machine.asks_users && !command.by_store;
        let rights = if judges { Rights::of(self.state, &command.user)? } else { Rights::All };
        match &command.command {
            Some(Command::Txn(request)) => self.txn(request, &rights).map(reply::Reply::Txn),
            Some(Command::Grant(request)) => self.grant(*request, &rights).map(reply::Reply::Grant),
            Some(Command::Revoke(request)) => {
                self.revoke(request.id, command.granted, &rights)?;
                Ok(reply::Reply::Done(proto::Done {}))
            }
            Some(Command::Compact(request)) => {
                self.compact(*request, &rights).map(|()| reply::Reply::Done(proto::Done {}))
            }
            Some(Command::Access(change)) => {
                self.access(change, &rights)?;
                Ok(reply::Reply::Done(proto::Done {}))
            }
            Some(Command::Alarm(request)) => self.alarm(*request, &rights).map(reply::Reply::Alarm),
            None => Ok(reply::Reply::Done(proto::Done {})),
        }
    }

    pub(crate) fn txn(
        &mut self,
        request: &TxnRequest,
        rights: &Rights,
    ) -> Result<crate::proto::etcd::etcdserverpb::TxnResponse, Failure> {
        rights.txn(self.state, request)?;
        let mut path = Vec::new();
        self.decide(request, &mut path)?;
        self.judge(request, &mut path.iter().copied())?;
        Ok(self.perform(request, &mut path.iter().copied())?)
    }

    fn grant(&mut self, request: LeaseGrantRequest, rights: &Rights) -> Result<LeaseGrantResponse, Failure> {
        rights.anybody()?;
        let LeaseGrantRequest { id, ttl } = request;
        if records::lease(self.state, id)?.is_some() {
            return Err(proto::Refusal::LeaseExists.into());
        }
        let granted = if self.scalars.feature_level >= TELLING_FROM_LEVEL { self.index } else { 0 };
        self.state.put(Family::Meta, lease_key(id), encode_lease(Lease { seconds: ttl, granted }));
        self.changed = true;
        Ok(LeaseGrantResponse { id, ttl, ..LeaseGrantResponse::default() })
    }

    /// The keys that go with the lease end with it, all at one revision.
    fn revoke(&mut self, id: i64, granted: u64, rights: &Rights) -> Result<(), Failure> {
        rights.lease(self.state, id)?;
        if records::lease(self.state, id)?.is_none_or(|lease| granted != 0 && lease.granted != granted) {
            return Err(proto::Refusal::LeaseNotFound.into());
        }
        for key in records::attached(self.state, id)? {
            self.delete(&stored(&key))?;
        }
        self.state.delete(Family::Meta, lease_key(id));
        self.changed = true;
        Ok(())
    }

    fn compact(&mut self, request: proto::Compact, rights: &Rights) -> Result<(), Failure> {
        rights.admin()?;
        let floor = records::floor(self.state, &self.scalars)?.read;
        if request.revision <= floor && floor > 0 {
            return Err(proto::Refusal::Compacted.into());
        }
        if request.revision > signed(self.head().0) {
            return Err(proto::Refusal::FutureRevision.into());
        }
        let revision = u64::try_from(request.revision).unwrap_or_default();
        self.state.put(Family::Meta, COMPACTED_KEY, request.revision.max(0).to_be_bytes().to_vec());
        if !request.for_clients_only {
            // The events of the revision itself stay, for watches that start at it.
            self.compacted = revision.saturating_sub(1).min(self.scalars.revision);
        }
        self.changed = true;
        Ok(())
    }

    /// Delete a stored key, and its attachment.
    fn delete(&mut self, key: &Bytes) -> Result<OpResult, DiskError> {
        let result = delete(self.state, &mut self.numbers, key, &mut self.events)?;
        if let Some(previous) = &result.previous {
            let (lease, _) = decode_value(&previous.value)?;
            self.detach(lease, key);
        }
        Ok(result)
    }

    fn detach(&mut self, lease: i64, key: &Bytes) {
        if lease != 0 {
            let key = crate::state::etcd::keys::bare(key);
            self.state.delete(Family::Meta, attached_key(lease, &key));
        }
    }
}
