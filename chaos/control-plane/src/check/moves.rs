//! A move between clusters never causes an outage.
//!
//! No user scales, updates or evicts the Deployment that this reads, so the hub has caused each deletion of its pods.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::history::{Change, DEPLOYMENTS, History, PLACEMENTS, PODS, Time};
use crate::object::{is_active, is_available, is_deleting, items, number, text, uid};
use crate::workload::SHOP;
use crate::workload::moves::{FRONT, FRONT_REPLICAS, SETTINGS_KIND};

/// A write of the hub may not know what happened this long before it was committed: the member's status was stale, or
/// the write waited out a partition.
const UNNOTICED: Duration = Duration::from_secs(36);

/// The deletion of a ready pod.
struct Removal<'a> {
    cluster: &'a str,
    change: &'a Change,
    /// Ready pods that remain in all clusters, with those whose failure the hub could not know of.
    left: usize,
}

/// When the Deployment in one cluster was created, and when the hub last scaled it down or deleted it.
#[derive(Clone, Copy, Default)]
struct Writes {
    created: Time,
    reduced: Time,
}

pub(super) fn shortfalls(history: &History) -> Vec<String> {
    let short = removals(history).into_iter().filter(|removal| removal.left < FRONT_REPLICAS as usize);
    let describe = |Removal { cluster, change, left }| {
        let Change { key, revision, .. } = change;
        format!("in {cluster}, removing {key} at {revision} leaves {left} of {FRONT_REPLICAS} replicas ready")
    };
    short.map(describe).collect()
}

pub(super) fn moved(history: &History) -> usize {
    removals(history).len()
}

/// Leaves out those that follow from a user's having withdrawn the Deployment.
fn removals(history: &History) -> Vec<Removal<'_>> {
    let (deployment, pod_prefix) = (format!("{SHOP}/{FRONT}"), format!("{SHOP}/{FRONT}-"));
    let mut changes = Vec::new();
    for (name, cluster) in history.member_clusters() {
        let copies = cluster.changes_of(DEPLOYMENTS).filter(|change| change.key == deployment);
        let pods = cluster.changes_of(PODS).filter(|change| change.key.starts_with(&pod_prefix));
        changes.extend(copies.chain(pods).map(|change| (name, change)));
    }
    changes.sort_by_key(|(_, change)| (change.at, change.revision));
    // Each pod that has been ready and is not deleted, with the last time that it was ready.
    let (mut ready_until, mut removals) = (BTreeMap::<&str, Time>::new(), Vec::new());
    let (mut writes, mut copy_created) = (BTreeMap::<&str, Writes>::new(), BTreeMap::<&str, Time>::new());
    for (cluster, change) in changes {
        let (old, new, writes) = (change.old.as_deref(), change.new.as_deref(), writes.entry(cluster).or_default());
        let replicas = |copy: Option<&Value>| copy.map_or(0, |copy| number(&copy["spec"]["replicas"]));
        if change.resource == DEPLOYMENTS {
            if old.is_none() {
                writes.created = change.at;
            } else if change.deleted().is_some() || replicas(new) < replicas(old) {
                writes.reduced = change.at;
            }
            continue;
        }
        let Some(pod) = new.or(old).map(uid) else { continue };
        let created = *copy_created.entry(pod).or_insert(writes.created);
        let was_ready = old.is_some_and(is_available);
        if new.is_some_and(is_available) {
            ready_until.insert(pod, Time::MAX);
        } else if new.is_none_or(|pod| !is_active(pod)) {
            ready_until.remove(pod);
        } else if was_ready {
            ready_until.insert(pod, change.at);
        }
        let known = writes.reduced.saturating_sub(UNNOTICED);
        if was_ready && change.deleted().is_some() && !is_withdrawn(history, created.max(known), change.at) {
            removals.push(Removal { cluster, change, left: ready_until.values().filter(|at| **at >= known).count() });
        }
    }
    removals
}

/// Whether at some time between the two there was no Placement, or a valid one that did not select the Deployment.
fn is_withdrawn(history: &History, from: Time, until: Time) -> bool {
    let key = format!("{SHOP}/{SHOP}");
    let changes = history.hub_changes().filter(|change| change.resource == PLACEMENTS && change.key == key);
    let places = |placement: &Value| {
        !is_deleting(placement)
            && !items(&placement["spec"]["resources"]).iter().any(|it| text(&it["kind"]) == SETTINGS_KIND)
    };
    // A restore removes the Placement, and brings back that of its backup at the same instant.
    let mut timeline: BTreeMap<Time, bool> = BTreeMap::new();
    timeline.extend(history.restore.iter().map(|restore| (restore.at, false)));
    timeline.extend(changes.map(|change| (change.at, change.new.as_deref().is_some_and(places))));
    let at_first = timeline.range(..=from).next_back().is_some_and(|(_, is_placed)| *is_placed);
    !at_first || timeline.range(from..=until).any(|(_, is_placed)| !is_placed)
}
