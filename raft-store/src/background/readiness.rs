//! Whether this member may answer: its state has passed a confirmation by the quorum since it started, is at [`LOWEST_LEVEL`]
//! or above, and the quorum goes on confirming.
//!
//! Who leads says less: a member that is cut off holds on to the leader that it knew.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;

use crate::LOWEST_LEVEL;
use crate::cluster::lineage::Lineage;
use crate::cluster::progress::Progress;
use crate::cluster::read_index::ReadIndexer;
use crate::error::ReadError;
use crate::raft::machine::StateMachine;
use crate::raft::timing::Timing;

/// One try of a confirmation.
const CONFIRM_LIMIT: Duration = Duration::from_secs(2);
const CONFIRM_EVERY: Duration = Duration::from_secs(1);
/// A member that the quorum has not confirmed for so long is not ready.
const UNCONFIRMED_LIMIT: Duration = Duration::from_secs(5);
/// However far apart and slow the members are: clients are to go elsewhere within 10 s.
const LONGEST_UNCONFIRMED: Duration = Duration::from_secs(8);

/// When things held last; before the first time, the start.
struct Last {
    /// The quorum confirmed.
    confirmed: Instant,
    /// What it confirmed was applied here.
    applied: Instant,
}

/// See the module.
pub(crate) struct Readiness {
    /// The last entry that the log had at the start. A later one was applied before it only if the disk lagged behind the quorum's.
    had: u64,
    machine: StateMachine,
    confirmed: tokio::sync::watch::Sender<bool>,
    last: Mutex<Last>,
    timing: Arc<Timing>,
    progress: Arc<Progress>,
    clock: Clock,
}

impl Readiness {
    pub(crate) fn new(
        clock: Clock,
        machine: StateMachine,
        had: u64,
        timing: Arc<Timing>,
        progress: Arc<Progress>,
    ) -> Arc<Self> {
        let last = Mutex::new(Last { confirmed: clock.now(), applied: clock.now() });
        Arc::new(Self {
            had,
            machine,
            confirmed: tokio::sync::watch::Sender::new(false),
            last,
            timing,
            progress,
            clock,
        })
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.confirmed.borrow() && !self.is_stuck()
    }

    /// Why clients should prefer another member. One whose writes fail goes on serving the reads that a quorum confirms.
    pub(crate) fn problem(&self) -> Option<&'static str> {
        let findings = self.progress.findings();
        let limit = self.limit();

        if let Some(stall) = findings.stall.filter(|_| findings.local >= limit) {
            Some(stall.describe())
        } else if !self.has_quorum() {
            Some("it reaches no leader with a quorum")
        } else if self.is_stuck() {
            Some("it is behind the leader")
        } else if (1..LOWEST_LEVEL).contains(&self.machine.scalars().feature_level) {
            Some("the leader holds the feature level below 9; upgrade the leader too")
        } else if findings.writes >= limit {
            Some("writes wait, and none completes")
        } else {
            self.progress.reported_problem()
        }
    }

    /// For seconds, or for as long since its start, this member has applied nothing that a quorum confirmed.
    fn is_stuck(&self) -> bool {
        !self.is_recent(self.last.lock().applied)
    }

    /// A quorum answered a moment ago, or there was no time for it yet.
    pub(crate) fn has_quorum(&self) -> bool {
        self.is_recent(self.last.lock().confirmed)
    }

    /// Wait until this member has again what it may have answered with before it was started: else a client that stays with it
    /// would be led back.
    pub(crate) async fn regained(&self, limit: Duration) -> Result<(), ReadError> {
        if self.machine.applied_index() >= self.had || *self.confirmed.borrow() {
            return Ok(());
        }
        let (mut applied, mut confirmed) = (self.machine.subscribe_applied(), self.subscribe());
        let regained = async {
            tokio::select! {
                reached = applied.wait_for(|applied| *applied >= self.had) => reached.is_ok(),
                reached = confirmed.wait_for(|confirmed| *confirmed) => reached.is_ok(),
            }
        };
        match self.clock.timeout(limit, regained).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(ReadError::Unavailable("the store is closing".to_owned())),
            Err(_elapsed) => {
                Err(ReadError::Unavailable("this member was started and has not caught up yet".to_owned()))
            }
        }
    }

    fn is_recent(&self, at: Instant) -> bool {
        self.clock.now().saturating_duration_since(at) < self.limit()
    }

    fn limit(&self) -> Duration {
        self.timing.stretch(UNCONFIRMED_LIMIT).min(LONGEST_UNCONFIRMED)
    }

    pub(crate) fn subscribe(&self) -> tokio::sync::watch::Receiver<bool> {
        self.confirmed.subscribe()
    }

    /// Confirm again and again.
    pub(crate) async fn run(self: Arc<Self>, read_indexer: ReadIndexer, lineage: Arc<Lineage>) {
        loop {
            let limit = self.timing.stretch(CONFIRM_LIMIT);
            let index = match read_indexer.confirm(&self.clock, limit).await {
                Ok(index) => index,
                Err(ReadError::Timeout(_)) => continue,
                // Answered at once from now on: trying again would never let go of the thread.
                Err(_closing) => return,
            };
            self.last.lock().confirmed = self.clock.now();
            lineage.note_confirmed();
            let mut applied = self.machine.subscribe_applied();
            let reached = applied.wait_for(|applied| *applied >= index);
            match self.clock.timeout(limit, reached).await {
                Ok(Ok(_)) => {}
                Ok(Err(_closed)) => return,
                Err(_behind) => continue,
            }
            self.last.lock().applied = self.clock.now();
            if self.clock.timeout(CONFIRM_EVERY, self.machine.reaches_lowest_level()).await.is_err() {
                continue;
            }
            self.confirmed.send_if_modified(|confirmed| !std::mem::replace(confirmed, true));
            self.clock.sleep(CONFIRM_EVERY).await;
        }
    }
}
