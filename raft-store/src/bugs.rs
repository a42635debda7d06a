//! Bugs that are put in on purpose, to see that the checks catch them. No ordinary build has this module: it exists with
//! the feature `seeded-bugs` only.

use std::str::FromStr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// What the store then does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A linearizable read is answered without asking the quorum.
    StaleRead,
    /// What is appended to the log is taken for synced, and is so only with the next vote.
    SkippedSync,
    /// Watchers are not told of an event.
    DroppedEvent,
    /// Watchers are told of an event twice.
    DoubledEvent,
    /// A lease ends that has time left.
    LostLease,
    /// One member applies two entries in the wrong order.
    DisorderedApply,
    /// A leader counts members that have not got its entries.
    NoQuorum,
    /// A compare that fails is taken to hold.
    IgnoredCompare,
    /// A lease that is over goes on.
    EndlessLease,
    /// A value is stored without its first byte.
    MangledValue,
    /// A watcher gets the events of a batch in reverse.
    ReversedEvents,
    /// A watcher gets the events of one revision in two batches.
    SplitRevision,
    /// A watch begins one revision too early.
    EarlyResume,
    /// A progress notification reports a revision whose events are still to come.
    EarlyProgress,
    /// A watcher that catches up gets the events of all keys.
    UnfilteredEvents,
}

impl Bug {
    pub const ALL: [Self; 15] = [
        Self::StaleRead,
        Self::SkippedSync,
        Self::DroppedEvent,
        Self::DoubledEvent,
        Self::LostLease,
        Self::DisorderedApply,
        Self::NoQuorum,
        Self::IgnoredCompare,
        Self::EndlessLease,
        Self::MangledValue,
        Self::ReversedEvents,
        Self::SplitRevision,
        Self::EarlyResume,
        Self::EarlyProgress,
        Self::UnfilteredEvents,
    ];

    /// It happens at one opportunity in so many.
    fn rarity(self) -> u64 {
        match self {
            Self::SkippedSync | Self::EndlessLease | Self::SplitRevision | Self::EarlyProgress => 1,
            Self::StaleRead | Self::NoQuorum | Self::ReversedEvents | Self::EarlyResume | Self::UnfilteredEvents => 2,
            Self::DisorderedApply | Self::IgnoredCompare => 5,
            Self::LostLease | Self::MangledValue => 10,
            Self::DroppedEvent | Self::DoubledEvent => 50,
        }
    }
}

impl FromStr for Bug {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|bug| format!("{bug:?}") == name);
        found.ok_or_else(|| format!("no such bug; there are {:?}", Self::ALL))
    }
}

static ARMED: OnceLock<Bug> = OnceLock::new();
static OPPORTUNITIES: AtomicU64 = AtomicU64::new(0);
static FIRED: AtomicU64 = AtomicU64::new(0);

/// Let this process have a bug, for good.
pub fn arm(bug: Bug) {
    ARMED.get_or_init(|| bug);
}

/// How many times it has happened.
pub fn fired() -> u64 {
    FIRED.load(Ordering::Relaxed)
}

/// Whether members lose entries that they have acknowledged. The store would take that for a rolled-back disk and stop them
/// before the checks had anything to find, so these bugs switch that detection off.
pub(crate) fn loses_entries() -> bool {
    matches!(ARMED.get(), Some(Bug::SkippedSync | Bug::NoQuorum))
}

/// There is an opportunity for `bug`: whether it happens.
pub(crate) fn happens(bug: Bug) -> bool {
    let happens =
        ARMED.get() == Some(&bug) && OPPORTUNITIES.fetch_add(1, Ordering::Relaxed) % bug.rarity() == bug.rarity() - 1;
    FIRED.fetch_add(u64::from(happens), Ordering::Relaxed);
    happens
}
