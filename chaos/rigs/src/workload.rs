//! What clients do while the nemesis is at work, and the proof afterwards that all is well.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_env::Random;
use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use tokio_util::sync::CancellationToken;

use crate::client::{Client, Member, Watcher};
use crate::history::{Call, Compare, Consistency, Ending, KeyRange, LeaseId, Op, Outcome, Revision, Transaction};
use crate::recorder::Recorder;

/// Leases are granted for so many seconds.
const TTL_SECONDS: [u64; 2] = [2, 4];
pub(crate) const LONGEST_TTL: Duration = Duration::from_secs(TTL_SECONDS[1]);
/// A client changes to another member once in so many operations.
const MOVES: u64 = 8;
/// Before a question that was not answered as hoped is asked again.
const PAUSE: Duration = Duration::from_millis(30);
const WATCH_PATIENCE: Duration = Duration::from_secs(2);
const PROGRESS_EVERY: Duration = Duration::from_millis(300);

/// How often clients do what, in parts of their sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mix {
    pub reads: u64,
    /// Of all keys.
    pub lists: u64,
    pub stale_reads: u64,
    pub past_reads: u64,
    pub puts: u64,
    pub deletes: u64,
    pub swaps: u64,
    pub transactions: u64,
    pub leases: u64,
}

impl Mix {
    /// Reads and puts always; of the rest some.
    pub fn draw(random: &Random) -> Self {
        let some = |most: u64| random.below(2) * (1 + random.below(most));
        Self {
            reads: 3 + random.below(8),
            lists: some(3),
            stale_reads: some(3),
            past_reads: some(2),
            puts: 3 + random.below(8),
            deletes: some(4),
            swaps: some(6),
            transactions: some(6),
            leases: some(5),
        }
    }

    fn choose(self, random: &Random) -> Kind {
        let parts = [
            (self.reads, Kind::Read),
            (self.lists, Kind::List),
            (self.stale_reads, Kind::StaleRead),
            (self.past_reads, Kind::PastRead),
            (self.puts, Kind::Put),
            (self.deletes, Kind::Delete),
            (self.swaps, Kind::Swap),
            (self.transactions, Kind::Transaction),
            (self.leases, Kind::Lease),
        ];
        let mut drawn = random.below(parts.iter().map(|(part, _)| part).sum());
        let chosen = parts.iter().find(|(part, _)| {
            let here = drawn < *part;
            drawn = drawn.saturating_sub(*part);
            here
        });
        chosen.map_or(Kind::Read, |(_, kind)| *kind)
    }
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Read,
    List,
    StaleRead,
    PastRead,
    Put,
    Delete,
    Swap,
    Transaction,
    Lease,
}

/// What clients need to know.
#[derive(Clone, Debug)]
pub struct Workload {
    pub members: Vec<Member>,
    pub mix: Mix,
    pub keys: u64,
    /// Between two operations of a client, at most.
    pub pause: Duration,
}

/// A client at work.
struct Worker {
    workload: Workload,
    client: Client,
    random: Random,
    /// What it has seen last: key → value and revision.
    known: BTreeMap<String, (String, Revision)>,
    revision: Revision,
    written: u64,
    lease: Option<LeaseId>,
}

/// Do one operation after another until told to stop.
pub async fn work(workload: Workload, client: Client, random: Random, stop: CancellationToken) {
    let mut member = random.below(workload.members.len() as u64);
    let mut worker = Worker { workload, client, random, known: BTreeMap::new(), revision: 0, written: 0, lease: None };
    while !stop.is_cancelled() {
        let pause = u64::try_from(worker.workload.pause.as_micros()).unwrap_or(u64::MAX);
        worker.client.recorder.clock().sleep(Duration::from_micros(worker.random.below(pause))).await;
        if worker.random.below(MOVES) == 0 {
            member = worker.random.below(worker.workload.members.len() as u64);
        }
        let chosen = usize::try_from(member).unwrap_or_default();
        let call = worker.next_call();
        let outcome = worker.client.call(&worker.workload.members[chosen], call.clone()).await;
        worker.learn(&call, &outcome);
    }
}

impl Worker {
    fn next_call(&mut self) -> Call {
        let linearizable = Consistency::Linearizable;
        let key = self.key();
        match self.workload.mix.choose(&self.random) {
            Kind::Read => Call::Range { range: KeyRange::key(&key), consistency: linearizable },
            Kind::List => Call::Range { range: KeyRange::all(), consistency: linearizable },
            Kind::StaleRead => Call::Range { range: KeyRange::key(&key), consistency: Consistency::Local },
            Kind::PastRead if self.revision > 1 => {
                let revision = 1 + self.random.below(self.revision);
                Call::Range { range: KeyRange::all(), consistency: Consistency::At(revision) }
            }
            Kind::Put | Kind::PastRead => self.transact(Vec::new(), vec![key]),
            Kind::Delete => Call::Transact(Transaction { compares: Vec::new(), then: vec![Op::Delete { key }] }),
            Kind::Swap => self.transact(vec![self.compare(&key)], vec![key]),
            Kind::Transaction => {
                let mut keys = vec![key, self.key(), self.key()];
                keys.sort();
                keys.dedup();
                let compares = keys.iter().take(1).map(|key| self.compare(key)).collect();
                self.transact(if self.random.below(2) == 0 { compares } else { Vec::new() }, keys)
            }
            Kind::Lease => self.lease_call(),
        }
    }

    fn key(&self) -> String {
        format!("k{}", self.random.below(self.workload.keys))
    }

    /// No two are equal, so that whoever reads one knows who wrote it.
    fn value(&mut self) -> String {
        self.written += 1;
        format!("{}.{}", self.client.number, self.written)
    }

    /// The key is still what this client saw last.
    fn compare(&self, key: &str) -> Compare {
        let key = key.to_owned();
        match self.known.get(&key) {
            None => Compare::Absent { key },
            Some((value, _)) if self.random.below(2) == 0 => Compare::Value { key, value: value.clone() },
            Some((_, revision)) => Compare::ModRevision { key, revision: *revision },
        }
    }

    fn transact(&mut self, compares: Vec<Compare>, keys: Vec<String>) -> Call {
        let put = |key| Op::Put { key, value: self.value(), lease: None };
        Call::Transact(Transaction { compares, then: keys.into_iter().map(put).collect() })
    }

    /// A lease is granted, used, renewed, and ended or forgotten.
    fn lease_call(&mut self) -> Call {
        let Some(lease) = self.lease else {
            let [shortest, longest] = TTL_SECONDS;
            let ttl = Duration::from_secs(shortest + self.random.below(longest - shortest + 1));
            let lease = LeaseId::try_from(1 + (self.random.u64() >> 1)).unwrap_or(1);
            self.lease = Some(lease);
            return Call::Grant { lease, ttl };
        };
        match self.random.below(12) {
            0 => {
                self.lease = None;
                Call::Revoke { lease }
            }
            1..=5 => {
                let key = format!("lease{}", self.random.below(4));
                let op = Op::Put { key, value: self.value(), lease: Some(lease) };
                Call::Transact(Transaction { compares: Vec::new(), then: vec![op] })
            }
            last => {
                if last == 11 {
                    self.lease = None;
                }
                Call::KeepAlive { lease }
            }
        }
    }

    fn learn(&mut self, call: &Call, outcome: &Outcome) {
        match outcome {
            Outcome::Found { revision, items } => {
                self.revision = self.revision.max(*revision);
                for kv in items {
                    self.known.insert(kv.key.clone(), (kv.value.clone(), kv.mod_revision));
                }
            }
            Outcome::Committed { revision, .. } => {
                self.revision = self.revision.max(*revision);
                for op in call.steps() {
                    match op {
                        Op::Put { key, value, .. } => {
                            self.known.insert(key.clone(), (value.clone(), *revision));
                        }
                        Op::Delete { key } => drop(self.known.remove(key)),
                    }
                }
            }
            Outcome::NoLease => self.lease = None,
            _ => {}
        }
    }
}

/// The first watcher sees everything, the others a part.
pub fn watcher(number: usize, workload: &Workload, recorder: &Recorder, random: Random) -> Watcher {
    let key = format!("k{}", random.below(workload.keys));
    let range = match number {
        0 => KeyRange::all(),
        number if number % 2 == 1 => KeyRange::key(&key),
        _ => KeyRange { start: key, end: "l".to_owned() },
    };
    Watcher {
        name: number.to_string(),
        range,
        members: workload.members.clone(),
        after: recorder.history().began_at,
        asks_progress_every: PROGRESS_EVERY,
        patience: WATCH_PATIENCE,
        recorder: recorder.clone(),
        random,
    }
}

/// Write and read through each member until both have been answered, or `limit` is over; the checks judge how long it took.
/// `client` and the numbers after it must be free.
pub(crate) async fn prove_recovery(members: &[Member], client: usize, recorder: &Recorder, limit: Duration) {
    let clock = recorder.clock();
    let proofs = members.iter().enumerate().map(|(number, member)| async move {
        let client = Client { number: client + number, patience: limit, recorder: recorder.clone() };
        let read = Call::Range { range: KeyRange::all(), consistency: Consistency::Linearizable };
        let deadline = clock.now() + limit;
        let mut tries = 0;
        while clock.now() < deadline {
            tries += 1;
            let (key, value) = (format!("proof {}", member.name), format!("{}.{tries}", client.number));
            let then = vec![Op::Put { key, value, lease: None }];
            let written = client.call(member, Call::Transact(Transaction { compares: Vec::new(), then })).await;
            let found = client.call(member, read.clone()).await;
            if matches!((written, found), (Outcome::Committed { .. }, Outcome::Found { .. })) {
                return;
            }
            clock.sleep(PAUSE).await;
        }
    });
    join_all(proofs).await;
}

/// Once nothing is written any more: wait until all members hold the same and watchers have seen it, at most for `limit`;
/// then note what each holds. `client` and the numbers after it must be free.
pub(crate) async fn look_at_the_end(members: &[Member], client: usize, recorder: &Recorder, limit: Duration) {
    let clock = recorder.clock();
    let deadline = clock.now() + limit;
    let mut endings = Vec::new();
    while clock.now() < deadline {
        endings = join_all(members.iter().map(ending)).await.into_iter().flatten().collect();
        let first = endings.first().map(|ending: &Ending| (ending.revision, ending.hash));
        let same = endings.iter().all(|ending| Some((ending.revision, ending.hash)) == first);
        let revision = first.map_or(0, |(revision, _)| revision);
        if same && endings.len() == members.len() && recorder.watchers_reached(revision) {
            break;
        }
        clock.sleep(PAUSE).await;
    }
    for ending in endings {
        recorder.ending(ending);
    }
    for (number, member) in members.iter().enumerate() {
        let client = Client { number: client + number, patience: limit, recorder: recorder.clone() };
        let all = Call::Range { range: KeyRange::all(), consistency: Consistency::Linearizable };
        client.call(member, all).await;
    }
}

async fn ending(member: &Member) -> Option<Ending> {
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(member.transport.clone());
    let hashed = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await.ok()?.into_inner();
    let revision = Revision::try_from(hashed.hash_revision).ok()?;
    Some(Ending { member: member.name.clone(), revision, hash: hashed.hash.into() })
}
