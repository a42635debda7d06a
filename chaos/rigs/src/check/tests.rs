//! Histories that a store must not have, each with the promises that it breaks.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Promise, check};
use crate::history::{
    Call, Compare, Consistency, Demands, Ending, Event, Fault, FaultKind, History, KeyRange, KeyValue, LeaseId, Op,
    OpResult, Operation, Outcome, Received, Revision, Stream, StreamEnd, Transaction, Watch,
};

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Key, value, create revision, mod revision, version.
fn kv(key: &str, value: &str, create_revision: Revision, mod_revision: Revision, version: u64) -> KeyValue {
    KeyValue { key: key.into(), value: value.into(), create_revision, mod_revision, version }
}

fn put(key: &str, value: &str) -> Op {
    Op::Put { key: key.into(), value: value.into(), lease: None }
}

fn leased(key: &str, value: &str, lease: LeaseId) -> Op {
    Op::Put { key: key.into(), value: value.into(), lease: Some(lease) }
}

fn delete(key: &str) -> Op {
    Op::Delete { key: key.into() }
}

fn then(then: Vec<Op>) -> Call {
    Call::Transact(Transaction { compares: Vec::new(), then })
}

/// All steps took this revision.
fn committed(revision: Revision, steps: usize) -> Outcome {
    Outcome::Committed { revision, results: vec![OpResult { revision: Some(revision), previous: None }; steps] }
}

fn read(key: &str) -> Call {
    Call::Range { range: KeyRange::key(key), consistency: Consistency::Linearizable }
}

fn list() -> Call {
    Call::Range { range: KeyRange::all(), consistency: Consistency::Linearizable }
}

fn found(revision: Revision, items: Vec<KeyValue>) -> Outcome {
    Outcome::Found { revision, items }
}

impl History {
    /// One more operation, a second after the last; it takes half of one.
    fn add(&mut self, client: usize, call: Call, outcome: Outcome) {
        let invoked = self.operations.last().map_or(seconds(1), |last| last.invoked + seconds(1));
        let member = if client.is_multiple_of(2) { "a" } else { "b" }.to_owned();
        let returned = invoked + Duration::from_millis(500);
        self.operations.push(Operation { client, member, call, invoked, returned, outcome });
    }

    fn received(&mut self) -> &mut Vec<Received> {
        &mut self.watches[0].streams[0].received
    }
}

fn events(at: u64, events: Vec<Event>) -> Received {
    Received::Events { at: seconds(at), events }
}

fn event(revision: Revision, key: &str, put: Option<KeyValue>) -> Event {
    Event { revision, key: key.into(), put, previous: None }
}

/// Five operations of two clients at two members, and a watcher; nothing is wrong with it.
fn good() -> History {
    let mut history = History {
        members: vec!["a".into(), "b".into()],
        began_at: 1,
        demands: Demands { acknowledged: 1, faults: 1, recovery: seconds(100) },
        ..History::default()
    };
    history.add(0, then(vec![put("x", "1")]), committed(2, 1));
    history.add(1, then(vec![put("y", "2")]), committed(3, 1));
    history.add(0, then(vec![put("x", "3"), put("y", "4")]), committed(4, 2));
    history.add(1, list(), found(4, vec![kv("x", "3", 2, 4, 2), kv("y", "4", 3, 4, 2)]));
    history.add(0, then(vec![delete("x")]), committed(5, 1));
    history.add(0, list(), found(5, vec![kv("y", "4", 3, 4, 2)]));
    let received = vec![
        events(2, vec![event(2, "x", Some(kv("x", "1", 2, 2, 1)))]),
        events(3, vec![event(3, "y", Some(kv("y", "2", 3, 3, 1)))]),
        events(4, vec![event(4, "x", Some(kv("x", "3", 2, 4, 2))), event(4, "y", Some(kv("y", "4", 3, 4, 2)))]),
        events(6, vec![event(5, "x", None)]),
        Received::Progress { at: seconds(7), revision: 5 },
    ];
    let stream = Stream { member: "a".into(), after: 1, received, ..Stream::default() };
    history.watches = vec![Watch { watcher: "w".into(), range: KeyRange::all(), streams: vec![stream] }];
    let hit = Some("it did".to_owned());
    history.faults =
        vec![Fault { kind: FaultKind::Kill, members: vec![], start: seconds(0), end: seconds(1), evidence: hit }];
    history.endings = ["a", "b"].map(|member| Ending { member: member.into(), revision: 5, hash: 7 }).into();
    history
}

/// What is wrong, a change that makes it so, and all promises that it breaks.
type Case = (&'static str, fn(&mut History), &'static [Promise]);

const ANSWERS: &[Case] = &[
    (
        "a stale read",
        |h| h.add(0, list(), found(4, vec![kv("x", "3", 2, 4, 2), kv("y", "4", 3, 4, 2)])),
        &[Promise::Linearizable, Promise::Register, Promise::Sessions],
    ),
    (
        "a stale read that claims to be new",
        |h| h.add(2, read("y"), found(5, vec![kv("y", "2", 3, 3, 1)])),
        &[Promise::Linearizable, Promise::Register],
    ),
    (
        "a key that is gone is shown",
        |h| h.add(2, read("x"), found(5, vec![kv("x", "3", 2, 4, 2)])),
        &[Promise::Linearizable, Promise::Register],
    ),
    (
        "a key that is there is not shown",
        |h| h.add(2, read("y"), found(5, vec![])),
        &[Promise::Linearizable, Promise::Register],
    ),
    (
        "a value that nobody wrote",
        |h| h.add(2, read("y"), found(6, vec![kv("y", "9", 3, 6, 3)])),
        &[Promise::Writes, Promise::Register],
    ),
    (
        "two members differ about a revision",
        |h| h.add(2, read("y"), found(5, vec![kv("y", "2", 3, 4, 2)])),
        &[Promise::Agreement, Promise::Register],
    ),
    (
        "a version is skipped",
        |h| {
            h.add(2, then(vec![put("z", "5")]), committed(6, 1));
            h.add(2, read("z"), found(6, vec![kv("z", "5", 6, 6, 2)]));
        },
        &[Promise::Agreement],
    ),
    (
        "an acknowledged write is lost and its revision given again",
        |h| {
            h.add(0, then(vec![put("z", "5")]), committed(6, 1));
            h.add(1, then(vec![put("y", "6")]), committed(6, 1));
        },
        &[Promise::Linearizable],
    ),
    (
        "a revision is older than what was answered before",
        |h| h.add(2, then(vec![put("z", "5")]), committed(3, 1)),
        &[Promise::Linearizable, Promise::WatchReliable],
    ),
    (
        "a refused write happened",
        |h| {
            h.add(2, then(vec![put("z", "5")]), Outcome::Refused("no".into()));
            h.add(2, read("z"), found(6, vec![kv("z", "5", 6, 6, 1)]));
        },
        &[Promise::Writes, Promise::Register],
    ),
    (
        "a write happened twice",
        |h| {
            h.add(2, then(vec![put("z", "5")]), Outcome::Unknown("?".into()));
            h.add(2, read("z"), found(6, vec![kv("z", "5", 6, 6, 1)]));
            h.add(2, then(vec![delete("z")]), committed(7, 1));
            h.add(2, read("z"), found(8, vec![kv("z", "5", 8, 8, 1)]));
        },
        &[Promise::Writes, Promise::Register],
    ),
    (
        "a key went by itself",
        |h| {
            h.received().push(events(9, vec![event(6, "y", None)]));
            h.add(2, read("y"), found(6, vec![]));
        },
        &[Promise::Writes, Promise::Register],
    ),
    (
        "half of a transaction",
        |h| {
            h.add(2, then(vec![put("z", "5"), put("v", "6")]), Outcome::Unknown("?".into()));
            for revision in 7..10 {
                h.add(2, then(vec![put("u", &revision.to_string())]), committed(revision, 1));
            }
            let u = kv("u", "9", 7, 9, 3);
            h.add(2, list(), found(9, vec![u, kv("y", "4", 3, 4, 2), kv("z", "5", 6, 6, 1)]));
        },
        &[Promise::Transactions],
    ),
    (
        "a compare was not judged",
        |h| {
            let compares = vec![Compare::Absent { key: "y".into() }];
            h.add(2, Call::Transact(Transaction { compares, then: vec![put("y", "5")] }), committed(6, 1));
        },
        &[Promise::Transactions, Promise::Register],
    ),
    (
        "a compare was judged on an old value",
        |h| {
            let compares = vec![Compare::Value { key: "y".into(), value: "2".into() }];
            h.add(2, Call::Transact(Transaction { compares, then: vec![put("y", "5")] }), committed(6, 1));
        },
        &[Promise::Transactions, Promise::Register],
    ),
    (
        "a compare that holds is said not to",
        |h| {
            let compares = vec![Compare::ModRevision { key: "y".into(), revision: 4 }];
            let call = Call::Transact(Transaction { compares, then: vec![put("y", "5")] });
            h.add(2, call, Outcome::CompareFailed { revision: 5 });
        },
        &[Promise::Transactions],
    ),
    (
        "a delete says that nothing was there",
        |h| {
            let results = vec![OpResult::default()];
            h.add(2, then(vec![delete("y")]), Outcome::Committed { revision: 5, results });
        },
        &[Promise::Transactions],
    ),
    (
        "what was replaced is told wrongly",
        |h| {
            let results = vec![OpResult { revision: Some(6), previous: Some(kv("y", "2", 3, 3, 1)) }];
            h.add(2, then(vec![put("y", "5")]), Outcome::Committed { revision: 6, results });
        },
        &[Promise::Transactions],
    ),
    (
        "a local read goes back",
        |h| {
            let local = Call::Range { range: KeyRange::key("x"), consistency: Consistency::Local };
            h.add(0, local, found(2, vec![kv("x", "1", 2, 2, 1)]));
        },
        &[Promise::Sessions],
    ),
    (
        "the past has changed",
        |h| {
            let past = Call::Range { range: KeyRange::all(), consistency: Consistency::At(3) };
            h.add(0, past, found(3, vec![kv("x", "1", 2, 2, 1)]));
        },
        &[Promise::Linearizable],
    ),
];

const WATCHES: &[Case] = &[
    ("an event is dropped", |h| drop(h.received().remove(1)), &[Promise::WatchReliable]),
    (
        "an event that nobody else knows of is dropped",
        |h| {
            h.add(0, then(vec![put("z", "5")]), Outcome::Unknown("?".into()));
            h.received().push(Received::Progress { at: seconds(9), revision: 7 });
            h.add(0, then(vec![put("z", "6")]), committed(7, 1));
            h.received().insert(4, events(9, vec![event(7, "z", Some(kv("z", "6", 6, 7, 2)))]));
        },
        &[Promise::WatchReliable],
    ),
    (
        "an event comes twice",
        |h| {
            let again = h.received()[3].clone();
            h.received().insert(4, again);
        },
        &[Promise::WatchUnique],
    ),
    ("events come in the wrong order", |h| h.received().swap(0, 1), &[Promise::WatchOrder]),
    (
        "a revision comes in parts",
        |h| {
            let Received::Events { events: whole, .. } = &mut h.received()[2] else { return };
            let second = whole.pop().into_iter().collect();
            h.received().insert(3, events(4, second));
        },
        &[Promise::WatchAtomic],
    ),
    ("a bookmark comes too early", |h| h.received().swap(3, 4), &[Promise::WatchBookmarks]),
    ("a watch begins before it was asked to", |h| h.watches[0].streams[0].after = 2, &[Promise::WatchResumable]),
    (
        "a watch begins later than it was asked to",
        |h| {
            let rest = h.received().split_off(3);
            let stream = Stream { after: 3, received: rest, ..Stream::default() };
            h.watches[0].streams[0].end = Some(StreamEnd::Broken("gone".into()));
            h.watches[0].streams.push(stream);
        },
        &[Promise::WatchReliable],
    ),
    (
        "history is refused that is kept",
        |h| {
            h.watches[0].streams[0].end = Some(StreamEnd::Compacted { oldest: 4 });
            h.watches[0].streams.push(Stream { after: 5, ..Stream::default() });
        },
        &[Promise::WatchResumable],
    ),
    ("an event of another range comes", |h| h.watches[0].range = KeyRange::key("x"), &[Promise::WatchFilter]),
    ("a watcher is forgotten", |h| h.received().truncate(3), &[Promise::WatchReliable]),
];

const LEASES: &[Case] = &[
    (
        "a lease ends early",
        |h| {
            h.add(2, Call::Grant { lease: 7, ttl: seconds(60) }, Outcome::Leased { ttl: seconds(60) });
            h.add(2, Call::KeepAlive { lease: 7 }, Outcome::NoLease);
        },
        &[Promise::LeaseEarly],
    ),
    (
        "a key goes before its lease",
        |h| {
            h.add(2, Call::Grant { lease: 7, ttl: seconds(60) }, Outcome::Leased { ttl: seconds(60) });
            h.add(2, then(vec![leased("l", "5", 7)]), committed(6, 1));
            h.received().push(events(9, vec![event(6, "l", Some(kv("l", "5", 6, 6, 1))), event(7, "l", None)]));
        },
        &[Promise::LeaseEarly],
    ),
    (
        "a key outlives its lease",
        |h| {
            h.demands.recovery = seconds(10);
            h.add(2, Call::Grant { lease: 7, ttl: seconds(5) }, Outcome::Leased { ttl: seconds(5) });
            h.add(2, then(vec![leased("l", "5", 7)]), committed(6, 1));
            for _ in 0..20 {
                h.add(2, read("l"), found(6, vec![kv("l", "5", 6, 6, 1)]));
            }
        },
        &[Promise::LeaseLate],
    ),
    (
        "a key outlives the end of its lease",
        |h| {
            h.add(2, Call::Grant { lease: 7, ttl: seconds(60) }, Outcome::Leased { ttl: seconds(60) });
            h.add(2, then(vec![leased("l", "5", 7)]), committed(6, 1));
            h.add(2, Call::Revoke { lease: 7 }, Outcome::Revoked { revision: 6 });
            h.add(2, read("l"), found(6, vec![kv("l", "5", 6, 6, 1)]));
        },
        &[Promise::LeaseLate],
    ),
];

const ENDS: &[Case] = &[
    ("members differ in the end", |h| h.endings[1].hash = 8, &[Promise::SameState]),
    ("a member stays behind", |h| h.endings[1].revision = 4, &[Promise::SameState]),
    (
        "a member does not serve again",
        |h| {
            h.operations.iter_mut().for_each(|operation| operation.member = "a".into());
        },
        &[Promise::Recovery],
    ),
    ("a member serves again too late", |h| h.demands.recovery = Duration::ZERO, &[Promise::Recovery]),
    ("no fault hit", |h| h.faults[0].evidence = None, &[Promise::Vacuous]),
    ("nobody looked at the end", |h| h.endings.clear(), &[Promise::Vacuous]),
    (
        "writes cannot be told apart",
        |h| h.add(2, then(vec![put("y", "4")]), Outcome::Refused("no".into())),
        &[Promise::Vacuous, Promise::Writes],
    ),
    (
        "nobody knows what happened",
        |h| {
            h.watches[0].streams[0].received.clear();
            h.add(2, then(vec![put("z", "5")]), committed(50, 1));
            h.endings.iter_mut().for_each(|ending| ending.revision = 0);
        },
        &[Promise::Vacuous],
    ),
];

#[test]
fn a_good_history_breaks_no_promise() {
    assert_eq!(check(&good()).to_string(), "violations: 0");
}

#[test]
fn every_bad_history_breaks_the_promises_that_it_should() {
    let mut wrong = Vec::new();
    for (what, spoil, expected) in [ANSWERS, WATCHES, LEASES, ENDS].concat() {
        let mut history = good();
        spoil(&mut history);
        let report = check(&history);
        let broken: BTreeSet<Promise> = report.violations.keys().copied().collect();
        if broken != expected.iter().copied().collect() {
            wrong.push(format!("{what}: expected {expected:?}\n{report}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn who_comes_to_a_members_place_may_be_behind_it() {
    let mut history = good();
    let local = Call::Range { range: KeyRange::key("x"), consistency: Consistency::Local };
    history.add(0, local, found(2, vec![kv("x", "1", 2, 2, 1)]));
    // All members serve afterwards.
    history.add(0, then(vec![put("x", "5")]), committed(6, 1));
    history.add(1, then(vec![put("y", "6")]), committed(7, 1));
    for client in [0, 1] {
        history.add(client, list(), found(7, vec![kv("x", "5", 6, 6, 1), kv("y", "6", 3, 7, 3)]));
    }
    assert_eq!(check(&history).violations.keys().collect::<Vec<_>>(), [&Promise::Sessions]);
    let (kind, members, evidence) = (FaultKind::MemberChange, vec!["a".to_owned()], Some("it did".to_owned()));
    history.faults.push(Fault { kind, members, start: seconds(6), end: seconds(7), evidence });
    assert_eq!(check(&history).to_string(), "violations: 0");
}

#[test]
fn an_empty_history_is_a_failure() {
    let report = check(&History::default());
    assert_eq!(
        report.to_string(),
        "vacuous: 0 acknowledged writes, 20 are the least\n\
         vacuous: 0 answered reads, 20 are the least\n\
         vacuous: 0 messages with events, 20 are the least\n\
         vacuous: 0 faults that hit, 1 are the least\n\
         vacuous: 0 members looked at in the end, 1 are the least\n\
         violations: 5"
    );
}
