//! What clients, watchers and the nemesis saw of one run. Whoever runs the members records it; the checks know nothing
//! else, so that a simulated run and one of real processes are judged alike.
//!
//! What the recorder owes the checks: every value is written by one operation only; a client has one operation at a time;
//! nobody else writes to the store while it is recorded.

use std::fmt;
use std::time::Duration;

/// A position in the store's history, as clients are told it.
pub type Revision = u64;
/// A lease's number.
pub type LeaseId = i64;
/// Since the run began, by one monotonic clock for all that is recorded.
pub type Time = Duration;

/// One run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// The names of all members.
    pub members: Vec<String>,
    /// The store's revision before the first operation, when it held no key. All later ones belong to this history.
    pub began_at: Revision,
    pub operations: Vec<Operation>,
    pub watches: Vec<Watch>,
    pub faults: Vec<Fault>,
    /// What each member held once the faults had ended and all was quiet.
    pub endings: Vec<Ending>,
    pub demands: Demands,
}

/// What the run must have reached to say anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demands {
    /// Fewer acknowledged writes, or fewer answered reads, make the history thin.
    pub acknowledged: usize,
    /// Fewer faults that hit make it faultless.
    pub faults: usize,
    /// Once the last fault has ended, each member must serve reads and writes within this.
    pub recovery: Duration,
}

impl Default for Demands {
    fn default() -> Self {
        Self { acknowledged: 20, faults: 1, recovery: Duration::from_secs(10) }
    }
}

/// One call of a client and what became of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    pub client: usize,
    /// Whom it was sent to.
    pub member: String,
    pub call: Call,
    pub invoked: Time,
    /// When it was answered or given up. What is given up may still happen later.
    pub returned: Time,
    pub outcome: Outcome,
}

/// What a client can ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// All keys of the range, with their values.
    Range {
        range: KeyRange,
        consistency: Consistency,
    },
    /// A put, a delete, a compare-and-set, or any mixture of them over several keys, all or nothing.
    Transact(Transaction),
    Grant {
        lease: LeaseId,
        ttl: Duration,
    },
    KeepAlive {
        lease: LeaseId,
    },
    /// Ends the lease and deletes its keys.
    Revoke {
        lease: LeaseId,
    },
}

impl Call {
    /// What a transaction does; nothing for other calls.
    pub fn steps(&self) -> &[Op] {
        match self {
            Self::Transact(transaction) => &transaction.then,
            _ => &[],
        }
    }
}

/// The keys `[start, end)`; an empty `end` means to the end of the key space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyRange {
    pub start: String,
    pub end: String,
}

impl KeyRange {
    /// One key.
    pub fn key(key: &str) -> Self {
        Self { start: key.to_owned(), end: format!("{key}\0") }
    }

    /// Every key.
    pub fn all() -> Self {
        Self::default()
    }

    pub fn contains(&self, key: &str) -> bool {
        self.start.as_str() <= key && (self.end.is_empty() || key < self.end.as_str())
    }
}

/// How fresh a read was asked to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every write that was acknowledged before it began.
    Linearizable,
    /// What the member has: some state of the past.
    Local,
    /// The state as it was at this revision.
    At(Revision),
}

/// All of `then` if every compare holds, else nothing. No key occurs twice in `then`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    pub compares: Vec<Compare>,
    pub then: Vec<Op>,
}

/// A condition on what the transaction meets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    Absent { key: String },
    Value { key: String, value: String },
    ModRevision { key: String, revision: Revision },
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Put {
        key: String,
        value: String,
        /// The key is deleted when this lease ends, unless it is put again without it.
        lease: Option<LeaseId>,
    },
    Delete {
        key: String,
    },
}

impl Op {
    pub fn key(&self) -> &str {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }
}

/// One key as a client was shown it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub key: String,
    pub value: String,
    /// The revision that created the key, since it was last absent.
    pub create_revision: Revision,
    /// The revision that wrote this value.
    pub mod_revision: Revision,
    /// 1 for the value that created the key, one more for each later one.
    pub version: u64,
}

/// What became of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// What the range held at `revision`, in key order.
    Found { revision: Revision, items: Vec<KeyValue> },
    /// The compares held. `revision` is the store's after it; `results` has one for each step.
    Committed { revision: Revision, results: Vec<OpResult> },
    /// A compare did not hold at `revision`; nothing was changed.
    CompareFailed { revision: Revision },
    /// The lease was granted or renewed, for so long.
    Leased { ttl: Duration },
    /// The lease was ended by this call.
    Revoked { revision: Revision },
    /// There is no such lease, or no more.
    NoLease,
    /// The asked revision is no longer kept.
    Compacted,
    /// It had no effect and will have none.
    Refused(String),
    /// It may have happened, or may still.
    Unknown(String),
}

/// What one step of a committed transaction did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpResult {
    /// The revision that the change took; `None` if it changed nothing (a delete of an absent key).
    pub revision: Option<Revision>,
    /// What stood there before, if the answer told it.
    pub previous: Option<KeyValue>,
}

/// One watcher's whole life. It comes back after each end of a stream, and asks for what follows what it has seen.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Watch {
    pub watcher: String,
    pub range: KeyRange,
    pub streams: Vec<Stream>,
}

/// One connection of a watcher.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Stream {
    pub member: String,
    pub opened: Time,
    /// Only events after this revision were asked for.
    pub after: Revision,
    pub received: Vec<Received>,
    /// `None` for the one that was open when the run ended.
    pub end: Option<StreamEnd>,
}

impl Stream {
    /// Every event of the range up to here has come, as far as the watcher can tell.
    pub fn reached(&self) -> Revision {
        let told = self.received.iter().map(|received| match received {
            Received::Events { events, .. } => events.last().map_or(0, |event| event.revision),
            Received::Progress { revision, .. } => *revision,
        });
        told.max().unwrap_or_default().max(self.after)
    }
}

/// One message to a watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    Events {
        at: Time,
        events: Vec<Event>,
    },
    /// A bookmark: every event of the range up to this revision has been received.
    Progress {
        at: Time,
        revision: Revision,
    },
}

/// One change of one key, as a watcher was told it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub revision: Revision,
    pub key: String,
    /// What was put; `None` for a delete.
    pub put: Option<KeyValue>,
    /// What stood there before, if the event told it.
    pub previous: Option<KeyValue>,
}

/// Why a stream ended before the run did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamEnd {
    /// By a fault, or by the member's end; the watcher goes on elsewhere.
    Broken(String),
    /// What the watcher still lacked is no longer kept; `oldest` is. It reads the state and goes on from there.
    Compacted { oldest: Revision },
}

/// One disturbance by the nemesis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub kind: FaultKind,
    /// Whom it was meant for.
    pub members: Vec<String>,
    pub start: Time,
    /// Everything that it disturbed was restored.
    pub end: Time,
    /// What shows that it hit, such as "it led term 7" or "31 messages dropped"; without it, it counts for nothing.
    pub evidence: Option<String>,
}

/// What the nemesis can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    /// A process ends at once; what it wrote stays.
    Kill,
    /// All processes end at once: nobody is left who could remember for the others.
    KillAll,
    /// What was not synced is lost, and the last write may be torn.
    PowerCut,
    /// An orderly end and a start.
    Restart,
    /// A process stands still and goes on later.
    Pause,
    /// One member is cut off from all others.
    Isolate,
    /// The members fall into groups that do not hear each other.
    Partition,
    /// One direction of one link is cut.
    OneWayCut,
    Delay,
    Loss,
    Duplication,
    ClockOffset,
    DiskFull,
    SlowDisk,
    DiskError,
    /// Stored bytes are changed.
    Corruption,
    Compaction,
    Checkpoint,
    LeaderTransfer,
    MemberChange,
    ZoneLoss,
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// What a member held at the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    pub member: String,
    pub revision: Revision,
    /// Over all keys, values and revisions that it had.
    pub hash: u64,
}
