//! Requests that come twice.

use prost::Message;

use super::*;
use crate::disk::memory_state::MemoryState;
use crate::disk::{Batch, StateDisk};
use crate::proto::etcd::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcd::etcdserverpb::request_op::Request as EtcdOp;
use crate::proto::etcd::etcdserverpb::{Compare as EtcdCompare, PutRequest, RangeRequest, RequestOp, TxnRequest};
use crate::proto::etcd::quorate::etcd::v1::command::Command as EtcdCommand;
use crate::proto::etcd::quorate::etcd::v1::reply;

/// A state, and the entries that it has applied.
struct State {
    disk: MemoryState,
    machine: Machine,
    index: u64,
}

impl State {
    fn new() -> Self {
        let scalars = Scalars { feature_level: crate::FEATURE_LEVEL, ..Scalars::default() };
        Self { disk: MemoryState::default(), machine: Machine { scalars, ..Machine::default() }, index: 0 }
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.index += 1;
        let (mut reply, mut batch, mut entry) = (None, Batch::default(), Some(Entry { at_ms: 1, command }));
        self.disk.view(&mut |view| {
            let mut overlay = Overlay::new(view);
            let effect = apply(&mut self.machine, &mut overlay, self.index, entry.take().unwrap()).unwrap();
            reply = Some(effect.reply);
            batch = std::mem::take(&mut overlay.batch);
        });
        self.disk.write(&batch).unwrap();
        reply.unwrap()
    }

    /// Put the key if it is absent.
    fn create(&mut self, sequence: u64, key: &'static str) -> Reply {
        let key = Bytes::from_static(key.as_bytes());
        let put = Op::Put { key: key.clone(), value: "v".into(), ttl: None };
        let compares = vec![Compare::Absent { key }];
        let transaction = Transaction { compares, then: vec![put], numbering: Numbering::PerObject };
        self.apply(Command::Transact { id: RequestId { origin: 1, sequence }, known: self.index, transaction })
    }

    fn delete(&mut self, sequence: u64, key: &'static str) -> Reply {
        let then = vec![Op::Delete { key: Bytes::from_static(key.as_bytes()) }];
        let transaction = Transaction { compares: Vec::new(), then, numbering: Numbering::PerObject };
        self.apply(Command::Transact { id: RequestId { origin: 1, sequence }, known: self.index, transaction })
    }

    /// The same with etcd's API, which else reads the key.
    fn create_by_etcd(&mut self, sequence: u64, key: &str) -> Reply {
        let compare = EtcdCompare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Version.into(),
            key: key.to_owned().into(),
            target_union: Some(TargetUnion::Version(0)),
            ..EtcdCompare::default()
        };
        let put = PutRequest { key: key.to_owned().into(), value: vec![b'v'; 1000].into(), ..PutRequest::default() };
        let range = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        let request = TxnRequest {
            compare: vec![compare],
            success: vec![RequestOp { request: Some(EtcdOp::RequestPut(put)) }],
            failure: vec![RequestOp { request: Some(EtcdOp::RequestRange(range)) }],
        };
        let command =
            etcd_proto::Command { command: Some(EtcdCommand::Txn(request)), ..etcd_proto::Command::default() };
        self.apply(Command::Etcd { id: RequestId { origin: 1, sequence }, known: self.index, command })
    }

    /// Put the key by etcd's API, and ask for what it was before.
    fn replace_by_etcd(&mut self, sequence: u64, key: &str) -> Reply {
        let (key, value) = (key.to_owned().into(), vec![b'w'; 1000].into());
        let put = PutRequest { key, value, prev_kv: true, ..PutRequest::default() };
        let request =
            TxnRequest { success: vec![RequestOp { request: Some(EtcdOp::RequestPut(put)) }], ..TxnRequest::default() };
        let command =
            etcd_proto::Command { command: Some(EtcdCommand::Txn(request)), ..etcd_proto::Command::default() };
        self.apply(Command::Etcd { id: RequestId { origin: 1, sequence }, known: self.index, command })
    }
}

#[test]
fn a_long_answer_is_told_again_by_whoever_has_applied_the_request() {
    let mut state = State::new();
    state.create_by_etcd(1, "a");
    let replaced = state.replace_by_etcd(2, "a");
    assert!(matches!(&replaced, Reply::Etcd(reply) if reply.encoded_len() > 1000));
    let revision = state.machine.scalars.revision;
    assert_eq!(state.replace_by_etcd(2, "a"), replaced);
    assert_eq!(state.machine.scalars.revision, revision);
}

#[test]
fn a_copy_that_comes_after_the_refusal_of_the_other_does_nothing() {
    let mut state = State::new();
    assert!(matches!(state.create(1, "a"), Reply::Outcome(Outcome::Committed { .. })));
    let refused = state.create(2, "a");
    assert!(matches!(refused, Reply::Outcome(Outcome::CompareFailed { .. })));
    assert_eq!(state.create(2, "a"), refused, "as long as that is true, it is refused again in the same words");
    assert!(matches!(state.delete(3, "a"), Reply::Outcome(Outcome::Committed { .. })));
    let revision = state.machine.scalars.revision;
    assert_eq!(state.create(2, "a"), Reply::Forgotten);
    assert_eq!(state.machine.scalars.revision, revision);
    let created = state.create(4, "a");
    assert!(matches!(created, Reply::Outcome(Outcome::Committed { revision: Revision(3), .. })), "{created:?}");
}

#[test]
fn the_same_is_true_of_etcds_transactions() {
    let succeeded = |reply: &Reply| match reply {
        Reply::Etcd(reply) => match &reply.reply {
            Some(reply::Reply::Txn(response)) => Some(response.succeeded),
            _ => None,
        },
        _ => None,
    };
    let mut state = State::new();
    assert_eq!(succeeded(&state.create_by_etcd(1, "a")), Some(true));
    let refused = state.create_by_etcd(2, "a");
    assert_eq!(succeeded(&refused), Some(false));
    assert_eq!(state.create_by_etcd(2, "a"), refused);
    let stored = crate::state::etcd::keys::stored(b"a");
    let transaction =
        Transaction { compares: Vec::new(), then: vec![Op::Delete { key: stored }], numbering: Numbering::PerObject };
    state.apply(Command::Transact { id: RequestId { origin: 2, sequence: 1 }, known: 0, transaction });
    let revision = state.machine.scalars.revision;
    assert_eq!(state.create_by_etcd(2, "a"), Reply::Forgotten);
    assert_eq!(state.machine.scalars.revision, revision);
    assert_eq!(succeeded(&state.create_by_etcd(3, "a")), Some(true));
}
