//! Follows the registry of members: starts and stops their workers, and keeps the fleet current.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::Scope;
use quorate_env::clock::Instant;
use tokio::sync::watch;

use super::Planner;
use crate::client::api_client;
use crate::cluster::COPIES_FINALIZER;
use crate::members::capacity::Strain;
use crate::members::timers::Timers;
use crate::members::{MemberCluster, Reach};
use crate::placement::fleet::{Candidate, Change, Fleet, Health, STABLE_AFTER, brakes};
use crate::propagate::inputs::kinds::within;
use crate::propagate::link::Link;
use crate::propagate::writes::worker;

pub(super) struct Peer {
    pub link: Arc<Link>,
    pub member: MemberCluster,
    pub strain: Arc<Strain>,
    /// When it last gained its first ready node, or lost its last.
    nodes_changed: Instant,
    reachable: watch::Sender<bool>,
    complete: bool,
    is_read: bool,
    scope: Scope,
}

#[derive(Default)]
pub(super) struct Fleets {
    pub all: Fleet,
    /// The same clusters, but those without ready nodes are lost too.
    pub serving: Fleet,
}

impl Peer {
    /// Whether a status can be written without waiting for this member.
    pub(super) fn is_known(&self) -> bool {
        self.member.reach == Reach::Unreachable || self.link.copies.lock().is_complete()
    }

    /// The member is leaving, and has asked for its copies to be deleted.
    pub(super) fn is_purging(&self) -> bool {
        is_purging(&self.member)
    }

    /// A user who removes the cluster with its copies overrides the pause.
    pub(super) fn is_paused(&self) -> bool {
        self.member.cluster.spec.paused && !self.is_purging()
    }

    pub(super) fn is_writable(&self) -> bool {
        self.member.is_reachable() && !self.is_paused()
    }

    /// Passes a pause or its end on to the worker. Returns whether it is news.
    fn follow_pause(&self) -> bool {
        let copies = &mut *self.link.copies.lock();
        copies.is_leaving = self.member.cluster.is_leaving();
        if std::mem::replace(&mut copies.is_paused, self.is_paused()) == self.is_paused() {
            return false;
        }

        for (key, entry) in copies.entries.iter_mut() {
            entry.failures = entry.failures.min(1);
            copies.queue.insert(key.clone());
        }
        self.link.wake.notify_one();
        true
    }

    /// Whether the namespace's copies and claims in this member are known.
    pub(super) fn has_read(&self, namespace: &str) -> bool {
        let copies = self.link.copies.lock();
        copies.is_read() && copies.claims.of(namespace).is_some()
    }

    pub(super) fn is_vacated(&self, namespace: &str, decision: &str) -> bool {
        self.member.is_reachable() && self.link.copies.lock().is_vacated(namespace, decision)
    }
}

fn is_purging(member: &MemberCluster) -> bool {
    member.cluster.is_leaving() && member.cluster.metadata.finalizers.iter().any(|name| name == COPIES_FINALIZER)
}

/// `thresholds` are the failover times in use. Rounding down to one keeps the fleet the same from tick to tick.
fn health(member: &MemberCluster, timers: Timers, thresholds: &BTreeSet<Duration>) -> Health {
    let was_ready = member.cluster.condition("Ready").is_some_and(|ready| ready.status == "True");
    match member.reach {
        Reach::Reachable if timers.steady >= STABLE_AFTER => Health::Stable,
        Reach::Reachable => Health::Reachable,
        // A new leader trusts its predecessor until its own first probe.
        Reach::Unknown if was_ready => Health::Reachable,
        Reach::Unknown => Health::Lost(None),
        Reach::Unreachable => Health::Lost(timers.silent.and_then(|it| thresholds.range(..=it).next_back().copied())),
    }
}

/// The health of a cluster for the policies that count ready nodes. `lasted` is how long it has had some, or none.
fn serving_health(health: Health, lacks_nodes: bool, lasted: Duration, thresholds: &BTreeSet<Duration>) -> Health {
    let overdue = thresholds.range(..=lasted).next_back().copied().filter(|_| lacks_nodes);
    match health {
        Health::Lost(silent) => Health::Lost(silent.max(overdue)),
        _ if lacks_nodes => Health::Lost(overdue),
        Health::Stable if lasted >= STABLE_AFTER => Health::Stable,
        _ => Health::Reachable,
    }
}

impl Planner {
    /// Marks what the difference from the previous fleet concerns.
    pub(super) fn update_fleets(&mut self, candidates: Vec<Candidate>, braking: bool) {
        let counting = self.inputs.policies.parsed.values().filter(|policy| policy.behaviour.lost_without_nodes);
        let (thresholds, now) =
            (counting.filter_map(|policy| policy.spec.failover_after()).collect(), self.inputs.now());
        let serving = candidates.iter().filter_map(|candidate| {
            let peer = self.inputs.peers.get(&candidate.name)?;
            let lasted = now.saturating_duration_since(peer.nodes_changed);
            let health = serving_health(candidate.health, peer.member.cluster.lacks_ready_nodes(), lasted, &thresholds);
            Some(Candidate { health, ..candidate.clone() })
        });
        let serving = Fleet::new(serving.collect(), braking);
        let all = Fleet::new(candidates, braking);

        if self.inputs.fleets.all.braking != braking || !self.inputs.fleets.all.clusters.keys().eq(all.clusters.keys())
        {
            self.dirty_all_namespaces();
        } else {
            let fleets = &self.inputs.fleets;
            let mut stable = BTreeSet::new();
            for (cluster, change) in fleets.all.changed(&all).chain(fleets.serving.changed(&serving)) {
                match change {
                    Change::Stability => drop(stable.insert(cluster)),
                    Change::Other => self.dirty.fleet = true,
                }
            }

            for (namespace, units) in self.inputs.units.iter().filter(|_| !stable.is_empty()) {
                let displaced = units.values().filter_map(|unit| unit.decision.as_ref()).flat_map(|it| &it.displaced);
                for cluster in displaced.filter(|cluster| stable.contains(cluster)) {
                    self.dirty.site(namespace, cluster);
                }
            }
        }
        self.inputs.fleets.all.update(all);
        self.inputs.fleets.serving.update(serving);
    }

    /// Any decision may turn to a changed cluster. Unless one does, only the copies there are planned.
    pub(super) fn plan_changed_clusters(&mut self) {
        let clusters = std::mem::take(&mut self.dirty.clusters);
        if !std::mem::take(&mut self.dirty.fleet) && clusters.is_empty() {
            return;
        }

        let undecided = self.inputs.units.keys().filter(|namespace| !self.dirty.namespaces.contains(*namespace));
        for namespace in undecided.cloned().collect::<Vec<_>>() {
            self.for_namespace(&namespace, |planner| {
                planner.schedule(&namespace);
                if planner.review_mistakes(&namespace) {
                    planner.dirty.namespaces.insert(Arc::clone(&namespace));
                }
            });
            self.dirty.reports.insert(namespace);
        }

        for (cluster, peer) in self.inputs.peers_among(Some(&clusters)) {
            let copies = peer.link.copies.lock();
            for key in copies.entries.keys() {
                if !self.dirty.namespaces.contains(&key.namespace) {
                    self.dirty.copy(key, cluster);
                }
            }
        }
    }

    /// As [`Self::plan_changed_clusters`], for a change within one namespace of a cluster.
    pub(super) fn plan_changed_sites(&mut self) {
        for (namespace, clusters) in std::mem::take(&mut self.dirty.sites) {
            if self.dirty.namespaces.contains(&namespace) {
                continue;
            }

            self.for_namespace(&namespace, |planner| planner.schedule(&namespace));
            for (cluster, peer) in self.inputs.peers_among(Some(&clusters)) {
                for (key, _) in within(&peer.link.copies.lock().entries, &namespace) {
                    self.dirty.copy(key, cluster);
                }
            }
            self.dirty.reports.insert(namespace);
        }
    }

    /// Budgets follow the drains of nodes.
    pub(super) fn follow_strain(&mut self, cluster: &str, strain: Arc<Strain>) {
        let Some(peer) = self.inputs.peers.get_mut(cluster) else { return };
        let changed = peer.strain.draining.symmetric_difference(&strain.draining);
        self.dirty.reports.extend(changed.map(|namespace| namespace.as_str().into()));
        peer.strain = strain;
    }

    /// Without `reads_health` the fleet stays as it is, unless a member has come or gone.
    pub(super) fn read_members(&mut self, reads_health: bool) {
        let members = self.inputs.members.snapshot();
        let known = self.inputs.peers.len();
        self.inputs.peers.retain(|name, peer| {
            let stays =
                members.get(name).is_some_and(|member| member.cluster.metadata.uid == peer.member.cluster.metadata.uid);
            if !stays {
                peer.scope.cancel();
            }
            stays
        });
        let mut changed = self.inputs.peers.len() != known || known != members.len();
        for (name, member) in members.iter() {
            changed |= self.follow_member(name, member);
            self.follow_strain(name, self.inputs.members.strain(name));
        }
        if !reads_health && !changed {
            return;
        }
        let thresholds =
            self.inputs.policies.parsed.values().filter_map(|policy| policy.spec.failover_after()).collect();
        let staying = members.values().filter(|member| !member.cluster.is_leaving());
        let candidates: Vec<_> = staying
            .map(|member| {
                Candidate::new(&member.cluster, health(member, self.inputs.members.timers(member), &thresholds))
            })
            .collect();
        // A drained cluster is down by the administrator's word, and one that never connected was not lost.
        let counted =
            candidates.iter().filter(|candidate| !candidate.is_drained()).map(|candidate| &members[&candidate.name]);
        let counted: Vec<_> = counted.filter(|member| !member.cluster.status.cluster_id.is_empty()).collect();
        let lost: Vec<_> = counted.iter().filter_map(|member| self.inputs.members.timers(member).lost).collect();
        self.update_fleets(candidates, brakes(&lost, counted.len()));
        if changed {
            self.dirty_all_namespaces();
        }
    }

    /// Returns whether the member has begun to leave, has begun or ceased to purge, or has been identified.
    pub(super) fn follow_member(&mut self, name: &str, member: &MemberCluster) -> bool {
        if !self.inputs.peers.contains_key(name) {
            let peer = self.start_worker(name, member);
            self.inputs.peers.insert(name.to_owned(), peer);
        }
        let Some(peer) = self.inputs.peers.get_mut(name) else { return false };
        let complete = peer.link.copies.lock().is_complete();
        let is_read = peer.link.copies.lock().is_read();
        let old = std::mem::replace(&mut peer.member, member.clone());
        let was_complete = std::mem::replace(&mut peer.complete, complete);
        if old.cluster.lacks_ready_nodes() != member.cluster.lacks_ready_nodes() {
            peer.nodes_changed = self.inputs.members.now();
        }
        self.dirty.all_reports |= was_complete != complete || old.reach != member.reach;
        if std::mem::replace(&mut peer.is_read, is_read) != is_read {
            self.inputs.hub.mark(|dirty| dirty.claims.extend([name.to_owned()]));
            self.dirty.all_reports = true;
        }
        let is_lost = old.is_reachable() && !member.is_reachable();
        let is_described_anew = old.cluster.metadata.labels != member.cluster.metadata.labels
            || old.cluster.spec.region != member.cluster.spec.region;
        if peer.follow_pause() || is_lost || is_described_anew {
            self.dirty.clusters.insert(name.to_owned());
        }
        peer.reachable.send_if_modified(|was| std::mem::replace(was, member.is_reachable()) != *was);
        is_purging(&old) != is_purging(member)
            || old.cluster.is_leaving() != member.cluster.is_leaving()
            || old.cluster.status.cluster_id != member.cluster.status.cluster_id
    }

    fn start_worker(&self, name: &str, member: &MemberCluster) -> Peer {
        let rest =
            api_client(member.client.clone(), self.inputs.hub.rest.env().clone()).with_cluster(member.cluster.name());
        let link = Arc::new(Link::new(name, &member.cluster.metadata.uid, rest, &self.inputs.hub));
        let ((reachable, receiver), scope) = (watch::channel(false), self.scope.child(name));
        scope.spawn_until_cancelled("propagate", worker::run(Arc::clone(&link), receiver));
        let strain = Arc::default();
        let nodes_changed = self.inputs.now();
        Peer { link, member: member.clone(), strain, nodes_changed, reachable, complete: false, is_read: false, scope }
    }
}
