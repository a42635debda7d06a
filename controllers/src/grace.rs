//! Time as the controllers may use it for a verdict against a node or a pod.
//!
//! A grace period counts only time in which this leader ran and a heartbeat would have got through. A new term starts at zero,
//! and a late tick reveals a stall. A running process may still be unable to commit or to deliver a write, so while any grace
//! period is close to mattering, each tick must be confirmed by the [`probe`]. Before acting on an expired grace period, a
//! controller reads the evidence again from the API with [`Grace::read`]. Tolerations outlast terms through the [`ledger`].

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::clock::Instant;
use quorate_env::{Clock, GraceClock, Scope};
use serde::de::DeserializeOwned;

use self::ledger::Ledger;
use self::skipped::Skipped;
use crate::executor::object_path;
use crate::informer::Cache;
use crate::plan::{Plan, Target};

mod ledger;
mod probe;
mod skipped;

/// The service account that probes and reads.
pub(crate) const ACCOUNT: &str = "node-controller";
const TICK: Duration = Duration::from_secs(1);
/// A read that takes longer has failed. Nodes give up on a renewal after 5 s.
const ANSWER_LIMIT: Duration = Duration::from_secs(4);
/// Ticks that are further apart had a stall between them.
const GAP_MAX: Duration = TICK.saturating_add(ANSWER_LIMIT);
/// A waiting controller renews its request for probes at least this often.
const RECHECK_MAX: Duration = Duration::from_secs(20);

/// The default counts nothing, and trusts the clock and the cache. It is for a loop that has no grace periods.
#[derive(Clone, Default)]
pub(crate) struct Grace(Option<Arc<Shared>>);

struct Shared {
    clock: Clock,
    client: kube::Client,
    state: Mutex<State>,
}

struct State {
    counted: GraceClock,
    last_tick: Instant,
    /// Whether the last probe succeeded, or none was needed.
    is_listening: bool,
    probe_until: Instant,
    skipped: Skipped,
    /// Read from the cache at its first use.
    ledger: Option<Ledger>,
}

/// The API did not answer a read in time.
#[derive(Debug)]
pub(crate) struct Unanswered;

impl std::fmt::Debug for Grace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Grace")
    }
}

impl Grace {
    pub(crate) fn new(client: kube::Client, clock: Clock) -> Self {
        let now = clock.now();
        let state = State {
            counted: GraceClock::new(now, GAP_MAX),
            last_tick: now,
            is_listening: true,
            probe_until: now,
            skipped: Skipped::new(now, clock.wall()),
            ledger: None,
        };
        Self(Some(Arc::new(Shared { clock, client, state: Mutex::new(state) })))
    }

    /// Starts the task that counts.
    pub(crate) fn start(&self, cache: &Arc<Cache>, scope: &Scope) {
        if let Some(shared) = &self.0 {
            scope.spawn_lasting_until_cancelled("grace-clock", Arc::clone(shared).count(Arc::clone(cache)));
        }
    }

    fn shared(&self) -> Option<&Shared> {
        self.0.as_deref().filter(|_| !quorate_env::bugs::happens("stall-counts-against-nodes"))
    }

    /// The time counted in this term. It may go back by a few seconds, when a tick turns out not to count.
    pub(crate) fn elapsed(&self) -> Option<Duration> {
        let shared = self.shared()?;
        let state = shared.state();
        let since_tick = shared.clock.now().saturating_duration_since(state.last_tick);
        let counts = state.is_listening && since_tick <= GAP_MAX;
        Some(state.counted.elapsed() + if counts { since_tick } else { Duration::ZERO })
    }

    /// [`Self::elapsed`] as a timestamp, which is comparable only to others from here.
    pub(crate) fn now(&self, wall: Timestamp) -> Timestamp {
        self.elapsed().and_then(|elapsed| Timestamp::UNIX_EPOCH.checked_add(elapsed).ok()).unwrap_or(wall)
    }

    /// The time that this leader and earlier ones have counted since the store was at `revision`, or less.
    pub(crate) fn counted_since(&self, cache: &Cache, revision: u64) -> Duration {
        let Some(shared) = self.shared() else { return Duration::ZERO };
        let mut state = shared.state();
        let now = state.counted.elapsed();
        state.ledger(cache).counted_since(revision, now)
    }

    /// Declares that the plan's next pass is the end of a grace period, so that the time until then is probed.
    pub(crate) fn awaited(&self, mut plan: Plan) -> Plan {
        let (Some(shared), Some(left)) = (self.shared(), plan.look_again) else { return plan };
        let mut state = shared.state();
        let delay = left.clamp(if state.is_listening { Duration::ZERO } else { TICK }, RECHECK_MAX);
        state.probe_until = state.probe_until.max(shared.clock.now() + delay + TICK);
        plan.look_again = Some(delay);
        plan
    }

    /// The plan for a verdict that could not be confirmed.
    pub(crate) fn postponed(&self) -> Plan {
        self.awaited(Plan::waiting(TICK))
    }

    /// The object as the API has it now. The default returns `cached`.
    pub(crate) async fn read<K: DeserializeOwned>(
        &self,
        target: &Target,
        cached: Option<Arc<K>>,
    ) -> Result<Option<Arc<K>>, Unanswered> {
        let Some(shared) = self.shared() else { return Ok(cached) };
        let request = http::Request::get(object_path(target, None)).body(Vec::new()).map_err(|_invalid| Unanswered)?;
        match shared.clock.timeout(ANSWER_LIMIT, shared.client.request::<K>(request)).await {
            Ok(Ok(object)) => Ok(Some(Arc::new(object))),
            Ok(Err(kube::Error::Api(status))) if status.is_not_found() => Ok(None),
            Ok(Err(error)) if probe::is_refusal(&error) => {
                tracing::warn!(%error, name = target.name, "cannot confirm a verdict; trusting the cache");
                Ok(cached)
            }
            Ok(Err(_)) | Err(_) => Err(Unanswered),
        }
    }

    /// The seconds that the wall clock has jumped over since it showed `since`. They do not count towards a deadline.
    pub(crate) fn skipped_seconds(&self, since: Timestamp) -> i64 {
        let Some(shared) = &self.0 else { return 0 };
        let mut state = shared.state();
        state.skipped.observe(shared.clock.now(), shared.clock.wall());
        state.skipped.seconds_since(since)
    }
}

impl State {
    fn ledger(&mut self, cache: &Cache) -> &mut Ledger {
        self.ledger.get_or_insert_with(|| probe::ledger(cache))
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn probe(&self, cache: &Cache, late: Duration) -> Result<Option<u64>, String> {
        let marks = {
            let mut state = self.state();
            if state.probe_until <= self.clock.now() {
                return Ok(None);
            }
            let now = state.counted.elapsed();
            state.ledger(cache).annotation(now)
        };
        probe::run(&self.client, cache, &self.clock, &marks, probe::limit(late)).await
    }

    async fn count(self: Arc<Self>, cache: Arc<Cache>) {
        loop {
            let due = self.clock.now() + TICK;
            self.clock.sleep(TICK).await;
            let probed = self.probe(&cache, self.clock.now().saturating_duration_since(due)).await;
            let (now, mut state) = (self.clock.now(), self.state());
            match (&probed, state.is_listening) {
                (Err(why), true) => tracing::warn!(why, "grace periods are paused: heartbeats may not get through"),
                (Ok(_), false) => tracing::info!("grace periods are running again"),
                _ => {}
            }
            let was_listening = std::mem::replace(&mut state.is_listening, probed.is_ok());
            state.counted.tick(now, was_listening && probed.is_ok());
            state.last_tick = now;
            if let Ok(Some(revision)) = probed {
                let counted = state.counted.elapsed();
                state.ledger(&cache).reached(revision, counted);
            }
            state.skipped.observe(now, self.clock.wall());
        }
    }
}
