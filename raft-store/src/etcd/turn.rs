//! Waiting for one's turn: keys below a name, each with its owner's lease, of which the one that was made first has it.
//! Locks and elections are made of it.

use bytes::Bytes;
use tonic::Status;

use super::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use super::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use super::proto::etcdserverpb::request_op::Request as Op;
use super::proto::etcdserverpb::response_op::Response as Answer;
use super::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use super::proto::mvccpb::KeyValue;
use super::{Etcd, status};
use crate::error::WatchEnd;
use crate::model::{Change, Revision, WatchRange, prefix_end};
use crate::state::etcd::keys::{bare, stored};

/// Of the lease of whoever brings none.
const LEASE_SECONDS: i64 = 60;

/// One's own key.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) key: Bytes,
    pub(super) lease: i64,
    /// When the key was made.
    pub(super) revision: i64,
    /// What the key had already; empty if it is new.
    pub(super) found: Option<KeyValue>,
    /// After it was taken or found.
    pub(super) head: i64,
}

/// All keys below a name.
pub(super) fn below(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

fn op(request: Op) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// Only while the key is the one that was made then.
pub(super) fn made_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        key: key.clone(),
        ..Compare::default()
    }
}

/// The one made first (or last) below a prefix.
fn one_of(prefix: &Bytes, order: SortOrder, made_before: i64) -> RangeRequest {
    RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_order: order.into(),
        sort_target: SortTarget::Create.into(),
        max_create_revision: made_before,
        ..RangeRequest::default()
    }
}

/// Gives a place up when whoever waits for it has gone.
struct Waiting {
    etcd: Etcd,
    place: Place,
    asker: String,
    waits: bool,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if self.waits {
            let (etcd, place, asker) = (self.etcd.clone(), self.place.clone(), self.asker.clone());
            self.etcd.0.scope.spawn_until_cancelled("etcd-give-up", async move {
                // Its lease would end it otherwise.
                if let Err(error) = etcd.give_up(&place.key, place.revision, asker).await {
                    tracing::debug!(%error, "an abandoned waiter's key remains until its lease expires");
                }
            });
        }
    }
}

impl Etcd {
    /// Take a place below a name, or find the one that the lease has there.
    pub(super) async fn take_place(&self, name: &[u8], lease: i64, value: Bytes, asker: &str) -> Result<Place, Status> {
        let lease = match lease {
            0 => self.grant(LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 }, asker.to_owned()).await?.id,
            lease => lease,
        };
        let key: Bytes = [&below(name)[..], format!("{lease:x}").as_bytes()].concat().into();
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let request = TxnRequest {
            compare: vec![made_at(&key, 0)],
            success: vec![op(Op::RequestPut(put))],
            failure: vec![op(Op::RequestRange(get))],
        };
        let response = self.write_txn(request, asker.to_owned()).await?;
        let found = found(&response);
        let head = response.header.unwrap_or_default().revision;
        let revision = found.as_ref().map_or(head, |found| found.create_revision);
        Ok(Place { key, lease, revision, found, head })
    }

    /// Wait until all places that were taken before are given up; whoever stops waiting gives up its own.
    pub(super) async fn await_turn(&self, name: &[u8], place: &Place, asker: &str) -> Result<(), Status> {
        let mut waiting = Waiting { etcd: self.clone(), place: place.clone(), asker: asker.to_owned(), waits: true };
        let before = one_of(&below(name), SortOrder::Descend, place.revision - 1);
        loop {
            let response = self.read(before.clone(), asker.to_owned()).await?;
            let Some(other) = response.kvs.into_iter().next() else { break };
            self.await_end(&other.key, response.header.unwrap_or_default().revision).await?;
        }
        waiting.waits = false;
        Ok(())
    }

    /// Until a key that stood at a revision is deleted.
    async fn await_end(&self, key: &Bytes, revision: i64) -> Result<(), Status> {
        let after = Revision(u64::try_from(revision).unwrap_or_default());
        let mut watcher = self.store().watch(WatchRange::key(stored(key)), after).map_err(status::of_read)?;
        loop {
            match watcher.next().await {
                Ok(batch) if batch.events.iter().any(|event| event.change == Change::Delete) => return Ok(()),
                Ok(_) => {}
                // Whoever asked looks again.
                Err(WatchEnd::Compacted { .. } | WatchEnd::Overflow) => return Ok(()),
                Err(WatchEnd::Closed) => return Err(status::STOPPED.into()),
            }
        }
    }

    pub(super) async fn key(&self, key: &Bytes, asker: &str) -> Result<Option<KeyValue>, Status> {
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        Ok(self.read(get, asker.to_owned()).await?.kvs.into_iter().next())
    }

    /// Who has its turn, and the revision at which it had.
    pub(super) async fn first(&self, name: &[u8], asker: &str) -> Result<(Option<KeyValue>, i64), Status> {
        let response = self.read(one_of(&below(name), SortOrder::Ascend, 0), asker.to_owned()).await?;
        Ok((response.kvs.into_iter().next(), response.header.unwrap_or_default().revision))
    }

    /// Do one thing while a key is the one that was made then; returns whether it was, and the revision after it.
    pub(super) async fn while_made_at(
        &self,
        key: &Bytes,
        revision: i64,
        request: Op,
        asker: String,
    ) -> Result<(bool, i64), Status> {
        let (compare, success) = (vec![made_at(key, revision)], vec![op(request)]);
        let response = self.write_txn(TxnRequest { compare, success, failure: Vec::new() }, asker).await?;
        Ok((response.succeeded, response.header.unwrap_or_default().revision))
    }

    pub(super) async fn give_up(&self, key: &Bytes, revision: i64, asker: String) -> Result<i64, Status> {
        let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
        let (_was_there, revision) = self.while_made_at(key, revision, Op::RequestDeleteRange(delete), asker).await?;
        Ok(revision)
    }
}

/// What the failed branch of [`Etcd::take_place`] has found.
fn found(response: &TxnResponse) -> Option<KeyValue> {
    match response.responses.first()?.response.as_ref()? {
        Answer::ResponseRange(range) => range.kvs.first().cloned(),
        Answer::ResponsePut(_) | Answer::ResponseDeleteRange(_) | Answer::ResponseTxn(_) => None,
    }
}

/// The client's name of a key of the store.
pub(super) fn name_of(key: &Bytes) -> Bytes {
    bare(key)
}
