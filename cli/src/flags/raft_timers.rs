//! How fast members notice that their leader is gone: etcd's flags, checked as etcd checks them.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use quorate_raft_store::Timers;

/// So many heartbeats may be lost before an election, at least.
const LEAST_HEARTBEATS: u64 = 5;
const USUAL_HEARTBEATS: u64 = 10;
const LONGEST_ELECTION_MS: u64 = 50_000;

/// The same on all members.
#[derive(Debug, Clone, Args)]
pub(crate) struct Pace {
    /// The interval of the leader's heartbeats, in milliseconds; another value fixes the timers.
    #[arg(long, value_name = "MS", default_value_t = 30)]
    pub heartbeat_interval: u64,
    /// Milliseconds without a heartbeat after which a member starts an election [default: ten heartbeats, plus measured delays].
    #[arg(long, value_name = "MS")]
    pub election_timeout: Option<u64>,
}

impl Pace {
    pub(crate) fn timers(&self) -> anyhow::Result<Timers> {
        let heartbeat = self.heartbeat_interval;
        let election = self.election_timeout.unwrap_or(heartbeat.saturating_mul(USUAL_HEARTBEATS));
        if heartbeat == 0 {
            bail!("--heartbeat-interval must be >0 (set to 0ms)");
        }
        if election < heartbeat.saturating_mul(LEAST_HEARTBEATS) {
            bail!(
                "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
            );
        }
        if election > LONGEST_ELECTION_MS {
            bail!("--election-timeout[{election}ms] is too long, and should be set less than {LONGEST_ELECTION_MS}ms");
        }
        Ok(Timers::paced(Duration::from_millis(heartbeat), Duration::from_millis(election)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(heartbeat_interval: u64, election_timeout: Option<u64>) -> Result<[u128; 3], String> {
        let timers = Pace { heartbeat_interval, election_timeout }.timers().map_err(|error| error.to_string())?;
        Ok([timers.heartbeat, timers.election_min, timers.election_max].map(|time| time.as_millis()))
    }

    #[test]
    fn elections_leave_room_for_lost_heartbeats() {
        assert_eq!(told(30, None), Ok([30, 100, 200]));
        assert_eq!(told(100, None), Ok([100, 333, 666]));
        assert_eq!(told(20, Some(200)), Ok([20, 66, 133]));
        for (heartbeat, election, refused) in [
            (0, Some(1000), "--heartbeat-interval must be >0 (set to 0ms)"),
            (100, Some(499), "--election-timeout[499ms] should be at least as 5 times as --heartbeat-interval[100ms]"),
            (6000, None, "--election-timeout[60000ms] is too long, and should be set less than 50000ms"),
        ] {
            assert_eq!(told(heartbeat, election), Err(refused.to_owned()));
        }
    }
}
