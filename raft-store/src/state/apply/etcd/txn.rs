//! A transaction of the etcd API: which branches are taken, whether they can be, and what they do.

use std::cmp::Ordering;

use bytes::Bytes;

use super::super::{Put, put};
use super::{Execution, Failure};
use crate::disk::record::Current;
use crate::disk::{DiskError, Family, View};
use crate::model::WatchRange;
use crate::proto::etcd::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcd::etcdserverpb::request_op::Request as Op;
use crate::proto::etcd::etcdserverpb::response_op::Response;
use crate::proto::etcd::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use crate::proto::etcd::mvccpb::KeyValue;
use crate::proto::etcd::quorate::etcd::v1::Refusal;
use crate::state::apply::Scalars;
use crate::state::etcd::keys::{PREFIX, bare, bounds, decode_value, lease_part, pair, signed, stored};
use crate::state::etcd::{range, records};

/// The operations of the branch that is taken.
fn branch(request: &TxnRequest, holds: bool) -> impl Iterator<Item = &Op> {
    let ops: &[RequestOp] = if holds { &request.success } else { &request.failure };
    ops.iter().filter_map(|op| op.request.as_ref())
}

impl Execution<'_, '_> {
    /// Note which branch is taken here and, in the order in which they are met, in the transactions within it.
    pub(super) fn decide(&self, request: &TxnRequest, path: &mut Vec<bool>) -> Result<(), DiskError> {
        let mut holds = true;
        for compare in &request.compare {
            holds = holds && self.holds(compare)?;
        }
        path.push(holds);
        for op in branch(request, holds) {
            if let Op::RequestTxn(inner) = op {
                self.decide(inner, path)?;
            }
        }
        Ok(())
    }

    /// Whether all keys of the range compare as asked; where there is none, an empty pair must, except that it has no value.
    fn holds(&self, compare: &Compare) -> Result<bool, DiskError> {
        let mut found = false;
        let mut holds = true;
        self.each(&bounds(&compare.key, &compare.range_end), |kv| {
            found = true;
            holds = pair_holds(compare, &kv);
            holds
        })?;
        if found {
            return Ok(holds);
        }
        Ok(compare.target() != CompareTarget::Value && pair_holds(compare, &KeyValue::default()))
    }

    /// Show the pairs of a range, in order, while `wants` more of them.
    fn each(&self, bounds: &WatchRange, mut wants: impl FnMut(KeyValue) -> bool) -> Result<(), DiskError> {
        let view: &dyn View = self.state;
        let mut cursor = view.cursor(Family::Current, &bounds.start, &bounds.end)?;
        while let Some((key, record)) = cursor.entry() {
            let record = Current::decode(Bytes::copy_from_slice(record))?;
            if !wants(pair(record.into_key_value(Bytes::copy_from_slice(key)))?) {
                break;
            }
            cursor.advance()?;
        }
        Ok(())
    }

    /// Whether what is going to be done can be done.
    pub(super) fn judge(&self, request: &TxnRequest, path: &mut dyn Iterator<Item = bool>) -> Result<(), Failure> {
        let holds = path.next().unwrap_or_default();
        for op in branch(request, holds) {
            match op {
                Op::RequestRange(request) => {
                    let floor = records::floor(self.state, &self.scalars)?.read;
                    range::revision(request, signed(self.head().0), floor)?;
                }
                Op::RequestPut(request) => self.judge_put(request)?,
                Op::RequestDeleteRange(_) => {}
                Op::RequestTxn(inner) => self.judge(inner, path)?,
            }
        }
        Ok(())
    }

    fn judge_put(&self, request: &PutRequest) -> Result<(), Failure> {
        let keeps = request.ignore_value || request.ignore_lease;
        if keeps && self.state.current(&stored(&request.key))?.is_none() {
            return Err(Refusal::KeyNotFound.into());
        }
        if request.lease != 0 && records::lease(self.state, request.lease)?.is_none() {
            return Err(Refusal::LeaseNotFound.into());
        }
        Ok(())
    }

    pub(super) fn perform(
        &mut self,
        request: &TxnRequest,
        path: &mut dyn Iterator<Item = bool>,
    ) -> Result<TxnResponse, DiskError> {
        let succeeded = path.next().unwrap_or_default();
        let mut responses = Vec::new();
        for op in branch(request, succeeded) {
            let response = match op {
                Op::RequestRange(request) => Response::ResponseRange(self.range(request)?),
                Op::RequestPut(request) => Response::ResponsePut(self.put(request)?),
                Op::RequestDeleteRange(request) => Response::ResponseDeleteRange(self.delete_range(request)?),
                Op::RequestTxn(inner) => Response::ResponseTxn(self.perform(inner, path)?),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: self.header(), succeeded, responses })
    }

    /// The rest of a header is filled in by the member that answers.
    #[expect(clippy::unnecessary_wraps, reason = "what the messages hold")]
    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: signed(self.head().0), ..ResponseHeader::default() })
    }

    fn range(&self, request: &RangeRequest) -> Result<RangeResponse, DiskError> {
        let scalars = Scalars { revision: self.head().0, ..self.scalars.clone() };
        // Judged before; what was the head then may be history now.
        let at = if request.revision > 0 { request.revision } else { signed(scalars.revision) };
        range::collect(self.state, &scalars, request, at)
    }

    fn put(&mut self, request: &PutRequest) -> Result<PutResponse, DiskError> {
        let key = self.state.arena.join(&[PREFIX, &request.key]);
        let current = self.state.current(&key)?;
        let (old_lease, old_value) = match &current {
            Some(current) => decode_value(&current.value)?,
            None => (0, Bytes::new()),
        };
        let lease = if request.ignore_lease { old_lease } else { request.lease };
        let value = if request.ignore_value { &old_value } else { &request.value };
        let value = [&lease_part(lease)[..], &value[..]];
        let result =
            put(self.state, &mut self.numbers, Put { key: &key, current, value, expires: 0 }, &mut self.events);
        if lease != old_lease {
            self.detach(old_lease, &key);
        }
        if lease != 0 {
            self.state.put(Family::Meta, records::attached_key(lease, &bare(&key)), Bytes::new());
        }
        let previous = result.previous.filter(|_| request.prev_kv);
        Ok(PutResponse { header: self.header(), prev_kv: previous.map(pair).transpose()? })
    }

    fn delete_range(&mut self, request: &DeleteRangeRequest) -> Result<DeleteRangeResponse, DiskError> {
        let mut keys = Vec::new();
        self.each(&bounds(&request.key, &request.range_end), |kv| {
            keys.push(kv.key);
            true
        })?;
        let mut prev_kvs = Vec::new();
        for key in &keys {
            let result = self.delete(&stored(key))?;
            if let Some(previous) = result.previous.filter(|_| request.prev_kv) {
                prev_kvs.push(pair(previous)?);
            }
        }
        Ok(DeleteRangeResponse { header: self.header(), deleted: signed(keys.len() as u64), prev_kvs })
    }
}

fn pair_holds(compare: &Compare, kv: &KeyValue) -> bool {
    #[cfg(feature = "seeded-bugs")]
    if crate::bugs::happens(crate::bugs::Bug::IgnoredCompare) {
        return true;
    }
    let target = compare.target();
    let given = match (target, &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(given)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(given)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(given)))
        | (CompareTarget::Lease, Some(TargetUnion::Lease(given))) => *given,
        _ => 0,
    };
    let order = match target {
        CompareTarget::Version => kv.version.cmp(&given),
        CompareTarget::Create => kv.create_revision.cmp(&given),
        CompareTarget::Mod => kv.mod_revision.cmp(&given),
        CompareTarget::Lease => kv.lease.cmp(&given),
        CompareTarget::Value => match &compare.target_union {
            Some(TargetUnion::Value(given)) => kv.value.cmp(given),
            _ => kv.value.cmp(&Bytes::new()),
        },
    };
    match compare.result() {
        CompareResult::Equal => order == Ordering::Equal,
        CompareResult::Greater => order == Ordering::Greater,
        CompareResult::Less => order == Ordering::Less,
        CompareResult::NotEqual => order != Ordering::Equal,
    }
}
