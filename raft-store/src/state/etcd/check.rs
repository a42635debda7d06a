//! What a request must be before it is looked at any further; the same rules hold for what another member forwards.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::keys::bounds;
use crate::limits::MAX_TXN_OPS;
use crate::model::WatchRange;
use crate::proto::etcd::etcdserverpb::compare::{CompareResult, TargetUnion};
use crate::proto::etcd::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcd::etcdserverpb::request_op::Request;
use crate::proto::etcd::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use crate::proto::etcd::quorate::etcd::v1::Command;
use crate::proto::etcd::quorate::etcd::v1::command::Command as Kind;
use crate::state::etcd::status::{
    DUPLICATE_KEY, EMPTY_KEY, INVALID_SORT, KEY_NOT_FOUND, Known, LEASE_PROVIDED, TOO_MANY_OPS, VALUE_PROVIDED,
};

/// So many transactions may be within each other: what is deeper could be decoded from a client's request, but neither from
/// the log nor from an answer, which have more around it.
const MAX_NESTED: usize = 32;

/// All operations of both branches, down to the innermost ones.
pub(crate) fn all_ops(request: &TxnRequest, holds: &dyn Fn(&Request) -> bool) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).filter_map(|op| op.request.as_ref());
    ops.all(|op| match op {
        Request::RequestTxn(inner) => all_ops(inner, holds),
        op => holds(op),
    })
}

/// A command that another member has checked by its own, perhaps narrower, limits.
pub(crate) fn command(command: &Command) -> Result<(), Known> {
    match &command.command {
        Some(Kind::Txn(request)) => txn(request, MAX_TXN_OPS),
        Some(Kind::Grant(_) | Kind::Revoke(_) | Kind::Compact(_) | Kind::Access(_) | Kind::Alarm(_)) | None => Ok(()),
    }
}

/// Whether a command deletes, or puts only keys that its compares show to be there.
pub(crate) fn adds_nothing(command: &Command) -> bool {
    match &command.command {
        Some(Kind::Txn(request)) => replaces_only(request, &[]),
        Some(Kind::Grant(_) | Kind::Revoke(_) | Kind::Compact(_) | Kind::Access(_) | Kind::Alarm(_)) | None => true,
    }
}

/// `known` are there, as the transactions around this one have found.
fn replaces_only(request: &TxnRequest, known: &[&Bytes]) -> bool {
    let found = request.compare.iter().filter(|compare| shows_presence(compare)).map(|compare| &compare.key);
    let found: Vec<&Bytes> = known.iter().copied().chain(found).collect();
    let replaces = |ops: &[RequestOp], known: &[&Bytes]| {
        ops.iter().all(|op| match &op.request {
            Some(Request::RequestPut(request)) => known.contains(&&request.key),
            Some(Request::RequestTxn(inner)) => replaces_only(inner, known),
            Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => true,
        })
    };
    // Where a compare fails, it has shown nothing.
    replaces(&request.success, &found) && replaces(&request.failure, known)
}

/// Whether the compare holds for no absent key.
fn shows_presence(compare: &Compare) -> bool {
    let given = match compare.target_union {
        Some(TargetUnion::Version(given) | TargetUnion::CreateRevision(given) | TargetUnion::ModRevision(given)) => {
            given
        }
        Some(TargetUnion::Value(_) | TargetUnion::Lease(_)) | None => return false,
    };
    compare.range_end.is_empty()
        && match compare.result() {
            CompareResult::Equal => given > 0,
            CompareResult::Greater => given >= 0,
            CompareResult::NotEqual => given == 0,
            CompareResult::Less => false,
        }
}

pub(crate) fn range(request: &RangeRequest) -> Result<(), Known> {
    if request.key.is_empty() {
        return Err(EMPTY_KEY);
    }
    let known_order = SortOrder::try_from(request.sort_order).is_ok();
    let known_target = SortTarget::try_from(request.sort_target).is_ok();
    if known_order && known_target { Ok(()) } else { Err(INVALID_SORT) }
}

pub(crate) fn put(request: &PutRequest) -> Result<(), Known> {
    if request.key.is_empty() {
        return Err(EMPTY_KEY);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(VALUE_PROVIDED);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(LEASE_PROVIDED);
    }
    Ok(())
}

pub(crate) fn delete_range(request: &DeleteRangeRequest) -> Result<(), Known> {
    if request.key.is_empty() { Err(EMPTY_KEY) } else { Ok(()) }
}

/// Transactions within this one have what its own longest list leaves of `max_ops`.
pub(crate) fn txn(request: &TxnRequest, max_ops: usize) -> Result<(), Known> {
    parts(request, max_ops, MAX_NESTED)?;
    changes(&request.success)?;
    changes(&request.failure)?;
    Ok(())
}

/// `depth` is how many transactions there may be within each other, this one included; etcd counts them as operations.
fn parts(request: &TxnRequest, max_ops: usize, depth: usize) -> Result<(), Known> {
    let depth = depth.checked_sub(1).ok_or(TOO_MANY_OPS)?;
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = max_ops.checked_sub(longest).ok_or(TOO_MANY_OPS)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(EMPTY_KEY);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(request)) => range(request)?,
            Some(Request::RequestPut(request)) => put(request)?,
            Some(Request::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Request::RequestTxn(inner)) => parts(inner, left, depth)?,
            None => return Err(KEY_NOT_FOUND),
        }
    }
    Ok(())
}

/// What a list of operations may change, whichever branches are taken within it.
#[derive(Default)]
struct Changes {
    puts: BTreeSet<Bytes>,
    deletes: Vec<WatchRange>,
}

impl Changes {
    fn is_deleted(&self, key: &Bytes) -> bool {
        let key = super::keys::stored(key);
        self.deletes.iter().any(|range| range.contains(&key))
    }

    fn put(&mut self, key: &Bytes) -> Result<(), Known> {
        if self.is_deleted(key) || !self.puts.insert(key.clone()) { Err(DUPLICATE_KEY) } else { Ok(()) }
    }
}

/// No key may be put twice, nor put and deleted, unless in branches of which only one is taken.
fn changes(ops: &[RequestOp]) -> Result<Changes, Known> {
    let mut all = Changes::default();
    for op in ops {
        // An end of a single zero, which means all that follows, etcd takes here by its letters: then the range is empty.
        if let Some(Request::RequestDeleteRange(request)) = &op.request
            && request.range_end != [0][..]
        {
            all.deletes.push(bounds(&request.key, &request.range_end));
        }
    }
    for op in ops {
        let Some(Request::RequestTxn(inner)) = &op.request else { continue };
        let (then, otherwise) = (changes(&inner.success)?, changes(&inner.failure)?);
        for key in &then.puts {
            all.put(key)?;
        }
        for key in otherwise.puts.difference(&then.puts) {
            all.put(key)?;
        }
        all.deletes.extend(then.deletes);
        all.deletes.extend(otherwise.deletes);
    }
    for op in ops {
        if let Some(Request::RequestPut(request)) = &op.request {
            all.put(&request.key)?;
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::proto::etcd::etcdserverpb::response_op::Response;
    use crate::proto::etcd::etcdserverpb::{RangeResponse, ResponseOp, TxnResponse};
    use crate::proto::etcd::mvccpb::KeyValue;
    use crate::proto::etcd::quorate::etcd::v1::{Reply, reply};
    use crate::state::entry;

    fn put_op(key: &'static str) -> RequestOp {
        let put = PutRequest { key: key.into(), ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    }

    fn delete_op(key: &'static str, end: &'static str) -> RequestOp {
        let delete = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
        RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
    }

    fn within(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        RequestOp { request: Some(Request::RequestTxn(TxnRequest { compare: vec![], success, failure })) }
    }

    fn judged(success: Vec<RequestOp>) -> Result<(), Known> {
        txn(&TxnRequest { compare: vec![], success, failure: vec![] }, 8)
    }

    #[test]
    fn a_key_is_changed_once_on_every_way() {
        assert_eq!(judged(vec![put_op("a"), put_op("b")]), Ok(()));
        assert_eq!(judged(vec![put_op("a"), put_op("a")]), Err(DUPLICATE_KEY));
        assert_eq!(judged(vec![put_op("b"), delete_op("a", "c")]), Err(DUPLICATE_KEY));
        assert_eq!(judged(vec![put_op("c"), delete_op("a", "c")]), Ok(()));
        assert_eq!(judged(vec![delete_op("a", "c"), delete_op("a", "c")]), Ok(()));
        assert_eq!(judged(vec![within(vec![put_op("a")], vec![put_op("a")])]), Ok(()));
        assert_eq!(judged(vec![put_op("a"), within(vec![], vec![put_op("a")])]), Err(DUPLICATE_KEY));
        let twice = vec![within(vec![put_op("a")], vec![]), within(vec![], vec![put_op("a")])];
        assert_eq!(judged(twice), Err(DUPLICATE_KEY));
        assert_eq!(judged(vec![delete_op("\0", "\0"), put_op("a")]), Ok(()));
    }

    fn nested(depth: usize, innermost: RequestOp) -> TxnRequest {
        let ops = (1..depth).fold(vec![innermost], |ops, _| vec![within(ops, vec![])]);
        TxnRequest { compare: vec![], success: ops, failure: vec![] }
    }

    #[test]
    fn the_deepest_transaction_is_read_again_from_the_log_and_from_its_answer() {
        assert_eq!(txn(&nested(MAX_NESTED + 1, put_op("a")), 128), Err(TOO_MANY_OPS));
        let deepest = nested(MAX_NESTED, put_op("a"));
        assert_eq!(txn(&deepest, 128), Ok(()));
        let command = Command { command: Some(Kind::Txn(deepest)), ..Command::default() };
        assert_eq!(entry::decode_etcd(command.encode_to_vec().into()).unwrap(), command);
        let found =
            RangeResponse { kvs: vec![KeyValue { version: 1, ..KeyValue::default() }], ..RangeResponse::default() };
        let innermost = ResponseOp { response: Some(Response::ResponseRange(found)) };
        let answer = (0..MAX_NESTED).fold(innermost, |within, _| {
            let answer = TxnResponse { responses: vec![within], ..TxnResponse::default() };
            ResponseOp { response: Some(Response::ResponseTxn(answer)) }
        });
        let Some(Response::ResponseTxn(answer)) = answer.response else { panic!("a transaction's answer") };
        let reply = Reply { revision: 1, reply: Some(reply::Reply::Txn(answer)) };
        assert_eq!(Reply::decode(&*reply.encode_to_vec()).unwrap(), reply);
    }

    #[test]
    fn a_key_is_known_to_be_there_where_a_compare_has_shown_it() {
        let compare = |result: CompareResult, given| Compare {
            key: "a".into(),
            result: result.into(),
            target_union: Some(TargetUnion::ModRevision(given)),
            ..Compare::default()
        };
        let adds = |compare, success, failure| {
            let request = TxnRequest { compare: vec![compare], success, failure };
            !adds_nothing(&Command { command: Some(Kind::Txn(request)), ..Command::default() })
        };
        let found = || compare(CompareResult::Equal, 7);
        assert!(!adds(found(), vec![put_op("a"), delete_op("b", "c")], vec![delete_op("a", "")]));
        assert!(!adds(found(), vec![within(vec![put_op("a")], vec![put_op("a")])], vec![]));
        assert!(adds(found(), vec![put_op("b")], vec![]));
        assert!(adds(found(), vec![], vec![put_op("a")]));
        assert!(adds(compare(CompareResult::Equal, 0), vec![put_op("a")], vec![]));
        assert!(adds(compare(CompareResult::Less, 7), vec![put_op("a")], vec![]));
    }

    #[test]
    fn operations_are_counted_down_to_the_innermost() {
        let nested = |count: usize| vec![within((0..count).map(|_| delete_op("a", "")).collect(), vec![])];
        assert_eq!(judged(nested(7)), Ok(()));
        assert_eq!(judged(nested(8)), Err(TOO_MANY_OPS));
        assert_eq!(judged(vec![RequestOp { request: None }]), Err(KEY_NOT_FOUND));
        assert_eq!(judged(vec![put_op("")]), Err(EMPTY_KEY));
    }
}
