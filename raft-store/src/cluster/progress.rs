//! Counts the work that this member completes, and holds the watchdog's latest findings about it.
//!
//! Heartbeats prove only that the Raft thread runs. Leadership and readiness depend on these counts instead.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::{Clock, Pause};

/// The shortest time without progress that costs a leader its office.
pub(crate) const STALL_LIMIT: Duration = Duration::from_millis(1500);
const UNEXPLAINED_LIMIT: Duration = Duration::from_secs(10);
/// Well below [`StallLimits::suspect`].
const TICK_INTERVAL: Duration = Duration::from_millis(200);
pub(crate) const API_UNREACHABLE: &str = "the other members cannot connect to its API; check its firewall and its link";

/// How long work may wait without any of it completing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StallLimits {
    /// Until the leader looks for the cause and for a successor.
    pub(crate) suspect: Duration,
    /// Until it acts on a proven cause.
    pub(crate) stall: Duration,
    /// Until it acts without one. A busy thread or a narrow link is slow rather than broken, and gets this much time.
    pub(crate) unexplained: Duration,
}

impl StallLimits {
    pub(crate) fn new(stall: Duration) -> Self {
        Self { suspect: stall / 3, stall, unexplained: UNEXPLAINED_LIMIT.max(stall * 2) }
    }

    /// A probe that begins at the first suspicion ends with the stall limit.
    pub(crate) fn probe(&self) -> Duration {
        self.stall.saturating_sub(self.suspect)
    }
}

/// A fault within one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    Log,
    Apply,
    DiskReads,
    Runtime,
    FileDescriptors,
}

impl Stall {
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Log => "writes to its Raft log hang; check its disk",
            Self::Apply => "it does not apply committed entries; check its disk, or restart it",
            Self::DiskReads => "reads of its state hang; check its disk",
            Self::Runtime => "its request threads are blocked; restart it",
            Self::FileDescriptors => "it has no free file descriptors; raise its limit of open files",
        }
    }
}

/// What the watchdog saw last. Each duration is a time without progress.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Findings {
    /// A fault that has outlasted its limit.
    pub(crate) stall: Option<Stall>,
    /// The longest wait within this member, below the limit too.
    pub(crate) local: Duration,
    /// Of writes through this member, whichever member leads.
    pub(crate) writes: Duration,
    pub(crate) log_is_suspect: bool,
    /// Work within this member is waiting, or was a moment ago.
    pub(crate) is_suspect: bool,
    /// This member works, but its reads or writes get no answer from the leader.
    pub(crate) is_unserved: bool,
    /// It has failed lately or its clock is wrong, and it leads only if no other member can.
    pub(crate) is_avoided: bool,
}

/// Calls of one kind to the leader. Those that fail or are abandoned count as waiting until another one is answered.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    unanswered: AtomicBool,
    answered: AtomicU64,
}

impl Calls {
    pub(crate) fn begin(&self) {
        self.unanswered.store(true, Ordering::Relaxed);
    }

    pub(crate) fn complete(&self) {
        self.unanswered.store(false, Ordering::Relaxed);
        self.answered.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.unanswered.load(Ordering::Relaxed)
    }

    pub(crate) fn completed(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) reads: Calls,
    pub(crate) writes: Calls,
    pub(crate) findings: Mutex<Findings>,
    /// Why the store's user wants another member to lead.
    pub(crate) declined: Mutex<Option<String>>,
    /// Why the store's user wants clients to prefer another member.
    pub(crate) reported: Mutex<BTreeSet<&'static str>>,
    pub(crate) is_api_unreachable: AtomicBool,
    /// Lets a simulation block the proposer.
    pub(crate) runtime_pause: Pause,
    ticks: AtomicU64,
    runtime_threads: OnceLock<String>,
    failed: AtomicBool,
}

impl Progress {
    pub(crate) fn findings(&self) -> Findings {
        *self.findings.lock()
    }

    /// Why this member could commit, but would serve clients badly as the leader.
    pub(crate) fn reason_to_decline(&self) -> Option<String> {
        let api = || self.is_api_unreachable.load(Ordering::Relaxed).then(|| API_UNREACHABLE.to_owned());
        let declined = self.declined.lock().clone();
        declined.or_else(api).or_else(|| self.reported_problem().map(str::to_owned))
    }

    pub(crate) fn reported_problem(&self) -> Option<&'static str> {
        self.reported.lock().first().copied()
    }

    /// Shows that the calling task is polled. Never returns.
    pub(crate) async fn tick(&self, clock: &Clock) {
        self.runtime_threads.get_or_init(|| std::thread::current().name().unwrap_or_default().to_owned());
        loop {
            self.ticks.fetch_add(1, Ordering::Relaxed);
            clock.sleep(TICK_INTERVAL).await;
        }
    }

    pub(crate) fn ticks(&self) -> u64 {
        self.ticks.load(Ordering::Relaxed)
    }

    pub(crate) fn runtime_threads(&self) -> Option<&str> {
        self.runtime_threads.get().map(String::as_str)
    }

    /// Starts the period in which this member is avoided as leader.
    pub(crate) fn note_failure(&self) {
        self.failed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_failure(&self) -> bool {
        self.failed.swap(false, Ordering::Relaxed)
    }
}
