//! Between the history's words and the etcd API's.

use std::time::Duration;

use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use quorate_raft_store::etcd::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_raft_store::etcd::proto::etcdserverpb::request_op::Request;
use quorate_raft_store::etcd::proto::etcdserverpb::response_op::Response;
use quorate_raft_store::etcd::proto::mvccpb;

use crate::history::{Compare, Event, KeyRange, KeyValue, LeaseId, Op, OpResult, Revision, Transaction};

/// "From the first key" and "to the last key".
const OPEN: &str = "\0";

pub(super) fn signed(revision: Revision) -> i64 {
    i64::try_from(revision).unwrap_or(i64::MAX)
}

pub(super) fn unsigned(revision: i64) -> Revision {
    u64::try_from(revision).unwrap_or_default()
}

pub(super) fn revision(header: Option<&pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

pub(super) fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
}

pub(super) fn duration(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
}

/// The key and the range end that mean `range`.
pub(super) fn bounds(range: &KeyRange) -> (String, String) {
    let start = if range.start.is_empty() { OPEN } else { &range.start };
    let end = match range.end.as_str() {
        "" => OPEN,
        end if *range == KeyRange::key(&range.start) && !end.is_empty() => "",
        end => end,
    };
    (start.to_owned(), end.to_owned())
}

pub(super) fn range(range: &KeyRange) -> pb::RangeRequest {
    let (key, end) = bounds(range);
    pb::RangeRequest { key: key.into(), range_end: end.into(), ..pb::RangeRequest::default() }
}

pub(super) fn put(key: &str, value: &str, lease: Option<LeaseId>) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        lease: lease.unwrap_or_default(),
        prev_kv: true,
        ..pb::PutRequest::default()
    }
}

pub(super) fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.to_owned().into(), prev_kv: true, ..pb::DeleteRangeRequest::default() }
}

pub(super) fn transaction(asked: &Transaction) -> pb::TxnRequest {
    let step = |op: &Op| {
        let request = match op {
            Op::Put { key, value, lease } => Request::RequestPut(put(key, value, *lease)),
            Op::Delete { key } => Request::RequestDeleteRange(delete(key)),
        };
        pb::RequestOp { request: Some(request) }
    };
    pb::TxnRequest {
        compare: asked.compares.iter().map(compare).collect(),
        success: asked.then.iter().map(step).collect(),
        failure: Vec::new(),
    }
}

fn compare(asked: &Compare) -> pb::Compare {
    let (key, target, given) = match asked {
        Compare::Absent { key } => (key, CompareTarget::Create, TargetUnion::CreateRevision(0)),
        Compare::Value { key, value } => (key, CompareTarget::Value, TargetUnion::Value(value.clone().into())),
        Compare::ModRevision { key, revision } => {
            (key, CompareTarget::Mod, TargetUnion::ModRevision(signed(*revision)))
        }
    };
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.clone().into(),
        target_union: Some(given),
        ..pb::Compare::default()
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub(super) fn key_value(kv: mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: text(&kv.key),
        value: text(&kv.value),
        create_revision: unsigned(kv.create_revision),
        mod_revision: unsigned(kv.mod_revision),
        version: unsigned(kv.version),
    }
}

/// What one step did in a transaction that took `revision`.
pub(super) fn result(response: Response, revision: Revision) -> OpResult {
    match response {
        Response::ResponsePut(put) => OpResult { revision: Some(revision), previous: put.prev_kv.map(key_value) },
        Response::ResponseDeleteRange(deleted) => OpResult {
            revision: (deleted.deleted > 0).then_some(revision),
            previous: deleted.prev_kvs.into_iter().next().map(key_value),
        },
        Response::ResponseRange(_) | Response::ResponseTxn(_) => OpResult::default(),
    }
}

pub(super) fn event(event: mvccpb::Event) -> Event {
    let deleted = event.r#type() == mvccpb::event::EventType::Delete;
    let kv = event.kv.map_or_else(|| key_value(mvccpb::KeyValue::default()), key_value);
    Event {
        revision: kv.mod_revision,
        key: kv.key.clone(),
        put: (!deleted).then_some(kv),
        previous: event.prev_kv.map(key_value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_what_the_api_means_by_them() {
        let pair = |start: &str, end: &str| (start.to_owned(), end.to_owned());
        assert_eq!(bounds(&KeyRange::all()), pair("\0", "\0"));
        assert_eq!(bounds(&KeyRange::key("a")), pair("a", ""));
        assert_eq!(bounds(&KeyRange { start: "a".into(), end: "c".into() }), pair("a", "c"));
        assert_eq!(bounds(&KeyRange { start: "b".into(), end: String::new() }), pair("b", "\0"));
    }
}
