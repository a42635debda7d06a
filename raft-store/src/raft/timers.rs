//! The times that a member is configured with.

use std::time::Duration;

/// Times that govern leadership, deadlines and history. At the default heartbeat and election times, the election timeout grows
/// with the measured round trip and scheduling delay; other values are used as they are.
#[derive(Clone, Debug)]
pub struct Timers {
    pub heartbeat: Duration,
    /// A member that hears no leader waits for the lease (`election_max`) and then for a random time between these.
    pub election_min: Duration,
    pub election_max: Duration,
    /// How long `commit` goes on trying.
    pub commit_deadline: Duration,
    /// How long a linearizable read waits to be confirmed.
    pub read_deadline: Duration,
    /// How often the leader compacts; zero turns it off.
    pub compact_every: Duration,
    /// How long history is kept, at least.
    pub keep_history: Duration,
    /// So many revisions are kept, whatever their age.
    pub keep_revisions: Option<u64>,
    /// How often the leader looks for keys whose time has come.
    pub expire_every: Duration,
    /// How long after one the next look at everything stored begins, to find damage.
    pub scrub_every: Duration,
}

/// Of an undisturbed network within one place.
const USUAL_HEARTBEAT: Duration = Duration::from_millis(30);
const USUAL_ELECTION: Duration = Duration::from_millis(300);

impl Timers {
    /// A member that has not heard the leader for `election` calls an election within a third of it. What waits for a
    /// leader waits for two of them.
    pub fn paced(heartbeat: Duration, election: Duration) -> Self {
        let slower = 2 * election.saturating_sub(USUAL_ELECTION);
        Self {
            heartbeat,
            election_min: election / 3,
            election_max: election * 2 / 3,
            commit_deadline: Duration::from_secs(7) + slower,
            read_deadline: Duration::from_secs(5) + slower,
            compact_every: Duration::from_mins(5),
            keep_history: Duration::from_mins(5),
            keep_revisions: None,
            expire_every: Duration::from_secs(1),
            scrub_every: Duration::from_hours(6),
        }
    }

    /// Whether the election timeout follows what is measured.
    pub(crate) fn is_adaptive(&self) -> bool {
        self.heartbeat == USUAL_HEARTBEAT && self.election() == USUAL_ELECTION
    }

    /// Without a leader for so long a member may call an election.
    pub(crate) fn election(&self) -> Duration {
        self.election_min + self.election_max
    }
}

impl Default for Timers {
    fn default() -> Self {
        Self::paced(USUAL_HEARTBEAT, USUAL_ELECTION)
    }
}
