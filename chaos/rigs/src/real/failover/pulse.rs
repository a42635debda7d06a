//! Writes that never stop, and the longest time without an acknowledgement.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::clock::Instant;
use quorate_env::{Clock, Scope};
use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use quorate_raft_store::etcd::proto::etcdserverpb::kv_client::KvClient;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::real::contact::Contact;

/// Between two writes through one member.
const INTERVAL: Duration = Duration::from_millis(5);
/// As long as clients of Kubernetes' API server wait; it also bounds how many writes are under way.
const PATIENCE: Duration = Duration::from_secs(5);
/// Writes go round these many keys of each member, so that the store stays small.
const KEYS: u64 = 1000;

/// Counts acknowledgements. Clones are the same.
#[derive(Clone, Debug)]
pub(super) struct Pulse {
    clock: Clock,
    beats: Arc<Mutex<Beats>>,
    count: watch::Sender<u64>,
}

#[derive(Debug)]
struct Beats {
    last: Instant,
    longest: Duration,
}

impl Pulse {
    pub(super) fn new(clock: Clock) -> Self {
        let beats = Beats { last: clock.now(), longest: Duration::ZERO };
        Self { clock, beats: Arc::new(Mutex::new(beats)), count: watch::Sender::new(0) }
    }

    fn beat(&self) {
        let mut beats = self.beats.lock();
        // Read under the lock, so that no later one comes first.
        let now = self.clock.now();
        beats.longest = beats.longest.max(now.saturating_duration_since(beats.last));
        beats.last = now;
        drop(beats);
        self.count.send_modify(|count| *count += 1);
    }

    /// From now on the longest silence is looked for; one that has begun already counts from its beginning.
    pub(super) fn mark(&self) {
        self.beats.lock().longest = Duration::ZERO;
    }

    /// Since the mark, one that lasts still included.
    pub(super) fn longest(&self) -> Duration {
        let beats = self.beats.lock();
        beats.longest.max(self.clock.now().saturating_duration_since(beats.last))
    }

    /// Resolves after `more` acknowledgements.
    pub(super) async fn reached(&self, more: u64) {
        let wanted = *self.count.borrow() + more;
        // It is never closed: this holds the sender.
        self.count.subscribe().wait_for(|count| *count >= wanted).await.ok();
    }
}

/// A client beside one member.
pub(super) struct Writers {
    pub(super) contact: Contact,
    pub(super) pulse: Pulse,
    pub(super) clock: Clock,
}

impl Writers {
    pub(super) fn start(self, scope: &Scope) {
        self.start_padded(scope, "");
    }

    pub(super) fn start_padded(self, scope: &Scope, padding: &str) {
        scope.spawn_until_cancelled("writer", self.write(format!("value{padding}")));
    }

    async fn write(self, value: String) {
        let mut ticks = self.clock.interval(INTERVAL);
        let mut under_way = JoinSet::new();
        for number in 0_u64.. {
            ticks.tick().await;
            while under_way.try_join_next().is_some() {}
            let (mut client, pulse, clock) =
                (KvClient::new(self.contact.channel.clone()), self.pulse.clone(), self.clock.clone());
            let key = format!("{}-{}", self.contact.name, number % KEYS);
            let value = value.clone();
            under_way.spawn(async move {
                let request = pb::PutRequest { key: key.into(), value: value.into(), ..pb::PutRequest::default() };
                if matches!(clock.timeout(PATIENCE, client.put(request)).await, Ok(Ok(_))) {
                    pulse.beat();
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_longest_silence_is_found_wherever_it_stands() {
        let clock = Clock::real();
        let pulse = Pulse::new(clock.clone());
        for silence in [5, 300, 20] {
            clock.sleep(Duration::from_millis(silence)).await;
            pulse.beat();
        }
        assert_eq!(pulse.longest(), Duration::from_millis(300));
        pulse.mark();
        clock.sleep(Duration::from_millis(40)).await;
        assert_eq!(pulse.longest(), Duration::from_millis(40), "it lasts still");
        pulse.beat();
        clock.sleep(Duration::from_millis(10)).await;
        assert_eq!(pulse.longest(), Duration::from_millis(40));
    }
}
