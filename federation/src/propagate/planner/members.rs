//! Follows the registry of members: starts and stops their workers, and keeps the fleet current.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use quorate_env::Scope;
use serde_json::json;
use tokio::sync::watch;

use super::Planner;
use crate::client::api_client;
use crate::cluster::{CLUSTERS, COPIES_FINALIZER};
use crate::members::timers::Timers;
use crate::members::{Member, Reach};
use crate::placement::fleet::{Candidate, Fleet, Health, STABLE_AFTER, brakes};
use crate::propagate::link::Link;
use crate::propagate::outbox::{Slot, Written};
use crate::propagate::worker;

pub(super) struct Peer {
    pub link: Arc<Link>,
    pub member: Member,
    reachable: watch::Sender<bool>,
    complete: bool,
    is_read: bool,
    scope: Scope,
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

    /// Whether the namespace's copies and claims in this member are known.
    pub(super) fn has_read(&self, namespace: &str) -> bool {
        let copies = self.link.copies.lock();
        copies.is_read() && copies.claims.of(namespace).is_some()
    }

    pub(super) fn is_vacated(&self, namespace: &str, decision: &str) -> bool {
        self.member.is_reachable() && self.link.copies.lock().is_vacated(namespace, decision)
    }
}

fn is_purging(member: &Member) -> bool {
    member.cluster.is_leaving() && member.cluster.metadata.finalizers.iter().any(|name| name == COPIES_FINALIZER)
}

/// `thresholds` are the failover times in use. Rounding down to one keeps the fleet the same from tick to tick.
fn health(member: &Member, timers: Timers, thresholds: &BTreeSet<Duration>) -> Health {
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

impl Planner {
    pub(super) fn read_members(&mut self) {
        let members = self.members.snapshot();
        let known = self.peers.len();
        self.peers.retain(|name, peer| {
            let stays =
                members.get(name).is_some_and(|member| member.cluster.metadata.uid == peer.member.cluster.metadata.uid);
            if !stays {
                peer.scope.cancel();
            }
            stays
        });
        let mut changed = self.peers.len() != known || known != members.len();
        for (name, member) in members.iter() {
            changed |= self.follow_member(name, member);
        }
        let thresholds = self.policies.values().filter_map(|policy| policy.spec.failover_after()).collect();
        let staying = members.values().filter(|member| !member.cluster.is_leaving());
        let candidates: Vec<_> = staying
            .map(|member| Candidate::new(&member.cluster, health(member, self.members.timers(member), &thresholds)))
            .collect();
        // A drained cluster is down by the administrator's word, and one that never connected was not lost.
        let counted =
            candidates.iter().filter(|candidate| !candidate.is_drained()).map(|candidate| &members[&candidate.name]);
        let counted: Vec<_> = counted.filter(|member| !member.cluster.status.cluster_id.is_empty()).collect();
        let lost: Vec<_> = counted.iter().filter_map(|member| self.members.timers(member).lost).collect();
        if self.fleet.update(Fleet::new(candidates, brakes(&lost, counted.len()))) || changed {
            self.dirty_all_namespaces();
        }
    }

    /// Returns whether the member has begun or ceased to purge.
    pub(super) fn follow_member(&mut self, name: &str, member: &Member) -> bool {
        if !self.peers.contains_key(name) {
            let peer = self.start_worker(name, member);
            self.peers.insert(name.to_owned(), peer);
        }
        let Some(peer) = self.peers.get_mut(name) else { return false };
        let complete = peer.link.copies.lock().is_complete();
        let is_read = peer.link.copies.lock().is_read();
        let old = std::mem::replace(&mut peer.member, member.clone());
        let was_complete = std::mem::replace(&mut peer.complete, complete);
        if was_complete != complete || old.reach != member.reach {
            self.dirty.reports.extend(self.units.keys().cloned());
        }
        if std::mem::replace(&mut peer.is_read, is_read) != is_read {
            self.hub.mark(|dirty| dirty.claims = true);
            self.dirty.reports.extend(self.units.keys().cloned());
        }
        peer.reachable.send_if_modified(|was| std::mem::replace(was, member.is_reachable()) != *was);
        if is_purging(&old) && member.is_reachable() && complete && peer.link.copies.lock().entries.is_empty() {
            self.release(member);
        }
        is_purging(&old) != is_purging(member)
    }

    fn start_worker(&self, name: &str, member: &Member) -> Peer {
        let rest = api_client(member.client.clone(), self.hub.rest.env().clone());
        let link = Arc::new(Link::new(name, &member.cluster.metadata.uid, rest, &self.hub));
        let ((reachable, receiver), scope) = (watch::channel(false), self.scope.child(name));
        scope.spawn_until_cancelled("propagate", worker::run(Arc::clone(&link), receiver));
        Peer { link, member: member.clone(), reachable, complete: false, is_read: false, scope }
    }

    /// Lets the deletion of a Cluster finish. A failure is retried at the next tick.
    fn release(&mut self, member: &Member) {
        let metadata = &member.cluster.metadata;
        let others: Vec<_> = metadata.finalizers.iter().filter(|name| *name != COPIES_FINALIZER).collect();
        let patch = json!({ "metadata": { "resourceVersion": metadata.resource_version, "finalizers": others } });
        let (rest, path) = (self.hub.rest.clone(), CLUSTERS.path("", &metadata.name));
        let write = async move { rest.patch(&path, &patch).await.map_or_else(Written::Failed, |_| Written::Done) };
        self.outbox.push(Slot::Cluster(metadata.name.clone()), write.boxed());
    }
}
