//! The leader proposes to delete keys whose time has come; apply judges by the clock that the entry carries.

use std::time::Duration;

use quorate_env::clock::Instant;
use tokio::sync::watch;

use crate::cluster::leader::LeaderLink;
use crate::cluster::propose::Proposer;
use crate::state::apply::Scalars;
use crate::state::entry;
use crate::state::read::Reader;

/// One entry deletes at most so many keys.
const EXPIRE_KEYS: usize = 256;

/// While the state's clock is further ahead of the wall clock than this, it is advanced in steps of this size.
const STEP_MS: u64 = 30_000;

/// The state's clock never goes back. After a wall clock that was ahead it would stand still, and no key would expire, so
/// the leader carries it on by monotonic time.
#[derive(Default)]
struct Carried(Option<(u64, Instant)>);

impl Carried {
    fn now_ms(&mut self, state_ms: u64, wall_ms: u64, now: Instant) -> u64 {
        if state_ms <= wall_ms.saturating_add(STEP_MS) {
            self.0 = None;
            return wall_ms;
        }
        let (_, since) = *self.0.insert(self.0.filter(|(ms, _)| *ms == state_ms).unwrap_or((state_ms, now)));
        state_ms.saturating_add(u64::try_from(now.saturating_duration_since(since).as_millis()).unwrap_or(0))
    }
}

pub(crate) async fn run_as_leader(
    leader: LeaderLink,
    proposer: Proposer,
    reader: Reader,
    scalars: watch::Receiver<Scalars>,
    every: Duration,
) {
    let (clock, mut carried) = (leader.clock().clone(), Carried::default());
    loop {
        clock.sleep(every).await;
        while leader.is_self() {
            let state_ms = scalars.borrow().clock;
            let now = carried.now_ms(state_ms, proposer.wall_ms(), clock.now());
            let due = match reader.due(now, EXPIRE_KEYS).await {
                Ok(due) => due,
                Err(error) => {
                    tracing::warn!(%error, "cannot look for expired keys");
                    break;
                }
            };
            let is_step = carried.0.is_some() && now >= state_ms.saturating_add(STEP_MS);
            if (due.is_empty() && !is_step) || proposer.propose(entry::encode_expire(now, &due)).await.is_err() {
                break;
            }
            if due.len() < EXPIRE_KEYS {
                break;
            }
        }
    }
}
