//! Nodes that fall silent: their conditions become Unknown, taints say so, and their pods no longer count as ready.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_env::Env;
use quorate_env::clock::Instant;

use crate::control_loop::{Controller, Pass, PassError};
use crate::grace::Grace;
use crate::informer::{Cache, Change, Delta};
use crate::kind::Kind;
use crate::objects::{Lease, Node, Pod, Projected, condition};
use crate::plan::{Plan, Target};

mod plan;
#[cfg(test)]
mod tests;
mod zones;

use plan::plan;
use zones::{Eviction, Zones};

/// Where nodes keep their heartbeats.
const LEASES: &str = "kube-node-lease";
/// A node that has never reported gets longer than one that has.
const STARTUP_GRACE: Duration = Duration::from_secs(60);
/// Keeps a node from being checked in a tight loop while grace periods are paused.
const RECHECK_MIN: Duration = Duration::from_secs(1);
/// The key whose pass finds the nodes that have stopped renewing. No node has this name.
const SWEEP: &str = "";
/// The sweep is coarse, so it hands a node to a timer of its own this early.
const SWEEP_LEAD: Duration = Duration::from_secs(2);
/// How often a node's pods are looked at while it is not ready.
const NOT_READY_PERIOD: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
struct Observed {
    node: Arc<Node>,
    /// The node's pods.
    pods: Vec<Arc<Pod>>,
    /// How long its grace lasts yet; `None` once it is over.
    grace_left: Option<Duration>,
    /// Its pods may be evicted, if it is not ready.
    evict: bool,
    /// When that may be so, if it is a matter of time.
    evict_after: Option<Duration>,
}

/// A node's last sign of life. Only that it changed counts, not the time in it: clocks differ.
#[derive(Clone, Debug, PartialEq)]
struct Pulse {
    renewed: Option<Timestamp>,
    heartbeat: Option<Timestamp>,
    reported: Option<String>,
}

#[derive(Debug)]
struct Health {
    pulse: Pulse,
    /// A reading of [`NodeLifecycle::elapsed`].
    since: Duration,
    /// While the node is ready and renews in time, it has no timer and a renewal needs no pass: the sweep wakes it after this.
    calm_until: Option<Duration>,
}

/// Keys are nodes.
#[derive(Debug)]
pub(crate) struct NodeLifecycle {
    grace: Duration,
    env: Env,
    started: Instant,
    /// Each heartbeat looks here, and a search through a tree would miss the cache at every step.
    health: Mutex<HashMap<String, Health>>,
    zones: Mutex<Zones>,
    /// That of the passes.
    time: OnceLock<Grace>,
    overdue: Mutex<Vec<ObjectKey>>,
}

impl Controller for NodeLifecycle {
    fn name(&self) -> &'static str {
        "node_lifecycle_controller"
    }

    fn account(&self) -> &'static str {
        "node-controller"
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        vec![ObjectKey::cluster(SWEEP)]
    }

    fn take_due(&self) -> Vec<ObjectKey> {
        std::mem::take(&mut lock(&self.overdue))
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::Node, key)
    }

    fn wakes(&self, _: &Cache, change: &Change) -> Vec<ObjectKey> {
        match change {
            // One node's readiness may release or hold the eviction of those that are not ready.
            Change::Node(delta) => {
                let unready = lock(&self.zones).note(&delta.key.name, delta.old.as_deref(), delta.new.as_deref());
                unready.iter().map(ObjectKey::cluster).chain([delta.key.clone()]).collect()
            }
            Change::Lease(delta) if self.note_renewal(delta).is_none() => vec![ObjectKey::cluster(&delta.key.name)],
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            if key.name == SWEEP {
                return Ok(self.sweep(self.time.get_or_init(|| pass.grace.clone())));
            }
            let Some(node) = pass.cache.nodes.get(&key) else {
                lock(&self.health).remove(&key.name);
                lock(&self.zones).settle(&key.name);
                return Ok(Plan::nothing());
            };
            let lease = pass.cache.leases.find(LEASES, &key.name);
            let mut grace_left = self.grace_left(&pass.grace, &node, lease.as_deref());
            let is_unknown = condition(&node.status.conditions, "Ready").is_some_and(|own| own.status == "Unknown");
            if grace_left.is_none() && !is_unknown {
                let target = Target::namespaced(Kind::Lease.resource(), LEASES, &key.name);
                let Ok(live) = pass.grace.read(&target, lease.clone()).await else { return Ok(pass.grace.postponed()) };
                if live.is_some_and(|live| lease.as_ref().is_none_or(|cached| cached.spec != live.spec)) {
                    lock(&self.health).remove(&key.name);
                    grace_left = self.grace_left(&pass.grace, &node, lease.as_deref());
                }
            }
            let is_silent = grace_left.is_none() || is_unknown;
            let pods = if is_silent { pass.cache.pods.on_node(&key.name) } else { Vec::new() };
            let eviction = self.eviction(&node);
            let evict_after = if let Eviction::After(left) = eviction { Some(left) } else { None };
            let evict = eviction == Eviction::Allowed;
            let is_calm = node.is_ready() && self.time.get().is_some();
            let mut plan = plan(&Observed { node, pods, grace_left, evict, evict_after }, pass.now);
            // Only the second half of a grace period is probed: nodes that renew in time never reach it.
            match grace_left.filter(|_| !is_unknown).map(|left| left.saturating_sub(self.grace / 2)) {
                Some(Duration::ZERO) => plan = pass.grace.awaited(plan),
                Some(until_half) if is_calm && plan.actions.is_empty() && until_half > SWEEP_LEAD => {
                    plan.look_again = None;
                    if let Some(health) = lock(&self.health).get_mut(&key.name) {
                        health.calm_until = Some(self.elapsed(&pass.grace) + until_half);
                    }
                }
                Some(until_half) => plan.look_again_in(until_half.max(RECHECK_MIN)),
                None => {}
            }
            Ok(plan)
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl NodeLifecycle {
    pub(crate) fn new(grace: Duration, fails_over: bool, env: Env) -> Self {
        let started = env.clock.now();
        let zones = Mutex::new(Zones::new(fails_over));
        let (health, time, overdue) = Default::default();
        Self { grace, env, started, health, zones, time, overdue }
    }

    /// `None` unless the node is calm and this is a renewal.
    fn note_renewal(&self, lease: &Delta<Lease>) -> Option<()> {
        let (now, renewed) = (self.elapsed(self.time.get()?), lease.new.as_ref()?.spec.renew_time.as_ref()?.0);
        let mut all = lock(&self.health);
        let health = all.get_mut(&lease.key.name).filter(|health| health.calm_until.is_some())?;
        if health.pulse.renewed.replace(renewed) != Some(renewed) {
            (health.since, health.calm_until) = (now, Some(now + self.grace / 2));
        }
        Some(())
    }

    fn sweep(&self, time: &Grace) -> Plan {
        let (now, mut next) = (self.elapsed(time) + SWEEP_LEAD, (self.grace / 2).saturating_sub(SWEEP_LEAD));
        let mut overdue = Vec::new();
        #[expect(clippy::iter_over_hash_type, reason = "sorted below")]
        for (node, health) in lock(&self.health).iter_mut() {
            if health.calm_until.take_if(|until| *until <= now).is_some() {
                overdue.push(ObjectKey::cluster(node));
            }
            next = health.calm_until.map_or(next, |until| next.min(until.saturating_sub(now)));
        }
        overdue.sort();
        lock(&self.overdue).append(&mut overdue);
        Plan::waiting(next.max(RECHECK_MIN))
    }

    /// The time that counts against silent nodes.
    fn elapsed(&self, time: &Grace) -> Duration {
        time.elapsed().unwrap_or_else(|| self.env.clock.now() - self.started)
    }

    fn eviction(&self, node: &Node) -> Eviction {
        let mut zones = lock(&self.zones);
        if node.is_ready() {
            zones.settle(node.name());
            return Eviction::Held;
        }
        // With every node silent the trouble is more likely ours than theirs.
        if !zones.census.has_ready() {
            return Eviction::Held;
        }
        if plan::is_given_up(node) {
            zones.settle(node.name());
            return Eviction::Allowed;
        }
        zones.eviction(node, self.env.clock.now())
    }

    fn grace_left(&self, time: &Grace, node: &Node, lease: Option<&Lease>) -> Option<Duration> {
        let ready = condition(&node.status.conditions, "Ready");
        // What we wrote ourselves is no sign of life.
        let own = ready.is_some_and(|ready| ready.reason.starts_with("NodeStatus"));
        let pulse = Pulse {
            renewed: lease.and_then(|lease| lease.spec.renew_time.as_ref()).map(|time| time.0),
            heartbeat: ready.and_then(|ready| ready.last_heartbeat_time.as_ref()).map(|time| time.0),
            reported: ready.filter(|_| !own).map(|ready| ready.status.clone()),
        };
        let now = self.elapsed(time);
        let mut all = lock(&self.health);
        let first = || Health { pulse: pulse.clone(), since: now, calm_until: None };
        let health = all.entry(node.name().to_owned()).or_insert_with(first);
        health.calm_until = None;
        let revived = pulse.reported.is_some() && health.pulse.reported != pulse.reported;
        if health.pulse.renewed != pulse.renewed || health.pulse.heartbeat != pulse.heartbeat || revived {
            health.since = now;
        }
        health.pulse = pulse;
        let grace = if ready.is_none() { self.grace.max(STARTUP_GRACE) } else { self.grace };
        let left = (health.since + grace).saturating_sub(now);
        Some(left).filter(|left| !left.is_zero())
    }
}
