//! TCP probes of remote endpoints, run by the importing cluster and by the name server of global zones.
//!
//! An endpoint that stops answering is down after at most `INTERVAL + 2 × TIMEOUT + RETRY`, which is 1.7 seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::{Env, Scope};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::worker::Queue;
use crate::watcher::Key;

const INTERVAL: Duration = Duration::from_millis(450);
const TIMEOUT: Duration = Duration::from_millis(600);
/// The pause before a failed attempt is repeated.
const RETRY: Duration = Duration::from_millis(50);
/// Consecutive failures that take an endpoint out of rotation.
const FAILURES: usize = 2;
/// Consecutive successes that bring it back.
const SUCCESSES: usize = 3;
/// Targets that one cluster probes, divided evenly among the namespaces that want more. Other targets share the result
/// of probes to the same address.
const MAX_PROBES: usize = 1024;
/// Ports of one endpoint that a probe tries.
pub(super) const MAX_PROBED_PORTS: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub address: IpAddr,
    /// The endpoint is up if any of these accepts a connection. Never empty.
    pub ports: Vec<u16>,
    /// False for a headless service and one without TCP ports, where a refused connection shows that the host is up.
    pub listens: bool,
    /// It is expected to fail, which says nothing about its host, and is up only by a probe of its own.
    pub is_standby: bool,
}

/// Whether a target is up; `None` until its first probes have ended.
pub(super) type Health = Option<bool>;

/// The probes of one service.
#[derive(Debug, Default)]
struct Probes {
    namespace: String,
    /// A probe's task ends when its receiver is dropped.
    running: BTreeMap<Target, watch::Receiver<Health>>,
}

#[derive(Debug)]
pub(super) struct Prober {
    services: BTreeMap<Key, Probes>,
    /// The number of probes, by namespace.
    usage: BTreeMap<String, usize>,
    /// Services with targets beyond [`MAX_PROBES`].
    unprobed: Arc<parking_lot::Mutex<BTreeSet<Key>>>,
    queue: Arc<Queue>,
    env: Env,
    scope: Scope,
}

impl Prober {
    pub(super) fn new(queue: &Arc<Queue>, env: &Env, scope: &Scope) -> Self {
        let (queue, env, scope) = (Arc::clone(queue), env.clone(), scope.clone());
        Self { services: BTreeMap::new(), usage: BTreeMap::new(), unprobed: Arc::default(), queue, env, scope }
    }

    /// Probes exactly these targets for a service, which is queued whenever a result changes.
    pub(super) fn set(&mut self, key: &Key, namespace: &str, targets: Vec<Target>) -> BTreeMap<Target, Health> {
        let Probes { namespace: former_namespace, mut running } = self.services.remove(key).unwrap_or_default();
        let count_before = running.len();
        *self.usage.entry(former_namespace).or_default() -= count_before;
        running.retain(|target, _| targets.contains(target));
        *self.usage.entry(namespace.to_owned()).or_default() += running.len();

        let mut results = BTreeMap::new();
        for target in targets {
            if !running.contains_key(&target) && self.reserve(namespace) {
                running.insert(target.clone(), self.spawn(key, &target));
            }
            let health = match running.get(&target) {
                Some(probe) => *probe.borrow(),
                None => Some(!target.is_standby && self.is_host_up(target.address)),
            };
            results.insert(target, health);
        }

        self.note_unprobed(key, namespace, results.len() - running.len());
        if running.len() < count_before {
            self.unprobed.lock().iter().for_each(|key| self.queue.push(key));
        }
        if !running.is_empty() {
            self.services.insert(key.clone(), Probes { namespace: namespace.to_owned(), running });
        }
        self.usage.retain(|_, count| *count > 0);
        results
    }

    /// Counts a further probe for the namespace, if one is free or can be taken from another.
    fn reserve(&mut self, namespace: &str) -> bool {
        let is_granted = self.usage.values().sum::<usize>() < MAX_PROBES || self.preempt_for(namespace).is_some();
        if is_granted {
            *self.usage.entry(namespace.to_owned()).or_default() += 1;
        }
        is_granted
    }

    /// Ends a probe of the namespace with the most. That one must be two ahead, or it would take the probe back.
    fn preempt_for(&mut self, namespace: &str) -> Option<()> {
        let own = self.usage.get(namespace).copied().unwrap_or_default();
        let ahead = self.usage.iter_mut().filter(|(_, count)| **count > own + 1);
        let (largest, count) = ahead.max_by_key(|(_, count)| **count)?;

        // An unprobed target counts as up, so one that is down keeps its probe the longest.
        let services = self.services.iter().filter(|(_, probes)| probes.namespace == *largest);
        let probes = services.flat_map(|(key, probes)| probes.running.iter().map(move |probe| (key, probe)));
        let (key, (target, _)) = probes.max_by_key(|(_, (_, health))| *health.borrow() != Some(false))?;
        let key = key.clone();
        let target = target.clone();

        self.services.get_mut(&key)?.running.remove(&target);
        *count -= 1;
        self.queue.push(&key);
        Some(())
    }

    fn note_unprobed(&self, key: &Key, namespace: &str, unprobed: usize) {
        if unprobed == 0 {
            self.unprobed.lock().remove(key);
        } else if self.unprobed.lock().insert(key.clone()) {
            tracing::warn!(
                namespace,
                name = key.1,
                unprobed,
                "the namespace has used its share of the {MAX_PROBES} probes, so some addresses may stay in use when \
                 they fail; export its less important services with --no-probes"
            );
        }
    }

    fn is_host_up(&self, address: IpAddr) -> bool {
        let probes = self.services.values().flat_map(|probes| &probes.running);
        let same_host = probes.filter(|(it, _)| it.address == address && !it.is_standby);
        same_host.filter_map(|(_, probe)| *probe.borrow()).max().unwrap_or(true)
    }

    fn spawn(&self, key: &Key, target: &Target) -> watch::Receiver<Health> {
        let (sender, receiver) = watch::channel(None);
        let (key, target, env) = (key.clone(), target.clone(), self.env.clone());
        let (queue, unprobed) = (Arc::clone(&self.queue), Arc::clone(&self.unprobed));
        self.scope.spawn_until_cancelled("probe", async move {
            let mut history = History::default();
            while !sender.is_closed() {
                let success = attempt(&target, history.port, &env).await;
                let pause = history.record(success, target.ports.len());
                let before = sender.send_replace(history.health);
                if before != history.health {
                    if before.is_some() || !(success || target.is_standby) {
                        let (namespace, service, address) = (&key.0, &key.1, target.address);
                        tracing::info!(namespace, service, %address, up = success, "a remote endpoint changed health");
                    }
                    queue.push(&key);
                    unprobed.lock().iter().for_each(|key| queue.push(key));
                }
                env.clock.sleep(pause).await;
            }
        });
        receiver
    }
}

async fn attempt(target: &Target, port: usize, env: &Env) -> bool {
    match env.clock.timeout(TIMEOUT, TcpStream::connect((target.address, target.ports[port]))).await {
        Ok(Ok(stream)) => {
            // A reset leaves neither a socket in TIME_WAIT nor a tracked connection behind.
            drop(stream.set_zero_linger());
            true
        }
        Ok(Err(error)) => !target.listens && error.kind() == ErrorKind::ConnectionRefused,
        Err(_elapsed) => false,
    }
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub health: Health,
    /// The index of the port to try next: the last one that worked.
    port: usize,
    failures: usize,
    successes: usize,
}

impl History {
    /// Takes in the result of an attempt, and returns the pause before the next.
    pub(super) fn record(&mut self, success: bool, ports: usize) -> Duration {
        if success {
            (self.failures, self.successes) = (0, self.successes.saturating_add(1));
            if self.health.is_none() || self.successes >= SUCCESSES {
                self.health = Some(true);
            }
            return INTERVAL;
        }
        (self.failures, self.successes) = (self.failures.saturating_add(1), 0);
        self.port = (self.port + 1) % ports;
        if self.failures < FAILURES.max(ports) {
            return RETRY;
        }
        self.health = Some(false);
        INTERVAL
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    /// The test never yields, so no probe opens a connection.
    #[tokio::test]
    async fn a_namespace_that_comes_late_gets_its_share_of_the_probes() {
        let scope = Scope::root("probes");
        let mut prober = Prober::new(&Arc::default(), &Env::real(), &scope);
        let target =
            |port| Target { address: Ipv4Addr::LOCALHOST.into(), ports: vec![port], listens: true, is_standby: false };

        for (namespace, wanted, probed) in [
            ("big", 1100, 1024),
            ("shop", 2, 2),
            ("big", 1100, 1022),
            ("other", 600, 511),
            ("big", 1100, 511),
            ("shop", 2, 2),
            ("other", 0, 0),
            ("big", 1100, 1022),
        ] {
            let key = (String::new(), format!("web.{namespace}"));
            let results = prober.set(&key, namespace, (0..wanted).map(target).collect());
            assert_eq!(results.values().filter(|health| health.is_none()).count(), probed, "{namespace}");
        }
        scope.cancel();
    }
}
