//! Looks up the addresses of load balancers that have only a host name.
//!
//! A CNAME could be neither probed, nor mixed with other clusters' addresses, nor used for the zone's own name. The
//! lookups run on a timer, so no query waits for one or causes one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::{Env, Scope};
use tokio::sync::{Semaphore, watch};

use super::name::Target;
use crate::services::offer::usable_addresses;
use crate::services::worker::Queue;
use crate::watcher::Key;

const INTERVAL: Duration = Duration::from_secs(5);
/// The failed lookups in a row that addresses outlast, which take an hour or more. A cloud reassigns released addresses.
const FAILURES_MAX: u32 = 720;
/// Each lookup in flight holds a thread.
const LOOKUPS_MAX: usize = 16;

type Addresses = BTreeSet<IpAddr>;

#[derive(Debug)]
pub(super) struct Balancers {
    /// By global name and host name. A task ends when its receiver is dropped.
    followed: BTreeMap<Key, BTreeMap<String, watch::Receiver<Addresses>>>,
    lookups: Arc<Semaphore>,
    queue: Arc<Queue>,
    env: Env,
    scope: Scope,
}

impl Balancers {
    pub(super) fn new(queue: &Arc<Queue>, env: &Env, scope: &Scope) -> Self {
        Self {
            followed: BTreeMap::new(),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            queue: Arc::clone(queue),
            env: env.clone(),
            scope: scope.clone(),
        }
    }

    /// Adds the known addresses of their host names to the targets of a global name, which is queued when these change.
    pub(super) fn resolve(&mut self, key: &Key, targets: &mut [Target]) {
        let mut followed = self.followed.remove(key).unwrap_or_default();
        followed.retain(|hostname, _| targets.iter().any(|target| target.entry.hostnames.contains(hostname)));

        for Target { entry, .. } in targets {
            for hostname in entry.hostnames.clone() {
                let known = followed.entry(hostname).or_insert_with_key(|hostname| self.spawn(key, hostname));
                entry.add_addresses(known.borrow().iter().copied());
            }
        }
        if !followed.is_empty() {
            self.followed.insert(key.clone(), followed);
        }
    }

    fn spawn(&self, key: &Key, hostname: &str) -> watch::Receiver<Addresses> {
        let sender = watch::Sender::new(Addresses::new());
        let receiver = sender.subscribe();
        let key = key.clone();
        let hostname = hostname.to_owned();
        let lookups = Arc::clone(&self.lookups);
        let queue = Arc::clone(&self.queue);
        let clock = self.env.clock.clone();

        self.scope.spawn_until_cancelled("lookup", async move {
            let mut history = History::default();
            while !sender.is_closed() {
                let answer = look_up(&hostname, &lookups).await;
                if let Some(error) = answer.as_ref().err().filter(|_| history.failures == 0) {
                    tracing::warn!(%error, hostname, "cannot resolve a load balancer; check this machine's resolver");
                }

                let addresses = history.record(answer.ok());
                if sender.send_replace(addresses.clone()) != addresses {
                    queue.push(&key);
                }
                clock.sleep(INTERVAL).await;
            }
        });
        receiver
    }
}

async fn look_up(hostname: &str, lookups: &Semaphore) -> std::io::Result<Addresses> {
    let _permit = lookups.acquire().await;

    // The final dot keeps a pod's search domains out of the lookup.
    let found = tokio::net::lookup_host((format!("{hostname}."), 0)).await?;
    let usable: Addresses = usable_addresses(found.map(|socket| socket.ip())).into_iter().collect();
    if usable.is_empty() {
        return Err(std::io::Error::other("it has no address that other machines can reach"));
    }
    Ok(usable)
}

#[derive(Debug, Default)]
struct History {
    last_answer: Addresses,
    failures: u32,
}

impl History {
    /// Returns the addresses to use. Replaced ones stay for one more round, in which the new ones pass their probes.
    fn record(&mut self, answer: Option<Addresses>) -> Addresses {
        if let Some(answer) = answer {
            self.failures = 0;
            let previous = std::mem::replace(&mut self.last_answer, answer);
            return &previous | &self.last_answer;
        }

        self.failures = self.failures.saturating_add(1);
        if self.failures > FAILURES_MAX {
            self.last_answer.clear();
        }
        self.last_answer.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_overlap_when_they_change_and_outlast_a_bounded_outage_of_the_resolver() {
        let set = |hosts: &[u8]| hosts.iter().map(|host| IpAddr::from([192, 0, 2, *host])).collect::<Addresses>();
        let mut history = History::default();
        assert_eq!([1, 2, 2].map(|host| history.record(Some(set(&[host])))), [set(&[1]), set(&[1, 2]), set(&[2])]);

        assert!((0..FAILURES_MAX).all(|_| history.record(None) == set(&[2])));
        assert_eq!(history.record(None), set(&[]));
    }
}
