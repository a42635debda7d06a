//! A control plane does not blame nodes for its own delays.

use std::time::Duration;

use serde_json::Value;

use crate::history::{Change, Cluster, History, LEASES, NODES, Time};
use crate::object::{condition, items, text};
use crate::plan::NODE_GRACE;

/// An agent renews its Lease every 10 s, so an outage that is over this soon after a renewal has delayed none.
const RENEWAL_DUE: Duration = Duration::from_secs(9);
/// A renewal that is committed this shortly before the mark may have crossed it.
const CROSSING: Duration = Duration::from_secs(2);
const UNREADY_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

pub(super) fn wrongly_marked(history: &History) -> Vec<String> {
    let wrong = marks(history).filter(|(_, cluster, change)| !is_deserved(history, cluster, change));
    let describe = |(name, _, change): (&str, _, &Change)| {
        let Change { key, revision, at, .. } = change;
        format!("in {name}, {key} is marked NotReady at {revision} ({at:.1?}), but its agent was alive and connected")
    };
    wrong.map(describe).collect()
}

/// Changes that take a node's Ready condition away, or taint a node that has it.
fn marks(history: &History) -> impl Iterator<Item = (&'static str, &Cluster, &Change)> {
    let is_tainted =
        |node: &Value| items(&node["spec"]["taints"]).iter().any(|taint| UNREADY_TAINTS.contains(&text(&taint["key"])));
    let is_mark = move |change: &&Change| {
        let (Some(old), Some(new)) = (change.old.as_deref(), change.new.as_deref()) else { return false };
        condition(old, "Ready").is_some() && (condition(new, "Ready").is_none() || is_tainted(new) && !is_tainted(old))
    };
    history.member_clusters().flat_map(move |(name, cluster)| {
        cluster.changes_of(NODES).filter(is_mark).map(move |change| (name, cluster, change))
    })
}

/// Whether the node was out when its next renewal was due, or later. An agent that reports its own node as not ready
/// may do so for a grace period after an outage.
fn is_deserved(history: &History, cluster: &Cluster, mark: &Change) -> bool {
    let conditions = mark.new.as_deref().map_or(&[][..], |node| items(&node["status"]["conditions"]));
    let is_own_report = conditions.iter().any(|it| text(&it["type"]) == "Ready" && text(&it["status"]) == "False");
    let lease = format!("kube-node-lease/{}", mark.key);
    let writes = cluster.changes_of(LEASES).filter(|change| change.key == lease && change.at + CROSSING < mark.at);
    let due = writes.filter(|change| is_renewal(change)).last().map_or(Time::ZERO, |renewal| renewal.at + RENEWAL_DUE);
    was_out(history, &mark.key, if is_own_report { mark.at.saturating_sub(NODE_GRACE) } else { due }, mark.at)
}

/// A hub writes to a node's Lease too, when it answers an at-most-one request.
fn is_renewal(change: &Change) -> bool {
    let [old, new] = [&change.old, &change.new].map(|lease| lease.as_ref().map(|lease| &lease["spec"]["renewTime"]));
    old != new
}

fn was_out(history: &History, node: &str, from: Time, until: Time) -> bool {
    history.outages.get(node).is_some_and(|samples| samples.iter().any(|at| (from..=until).contains(at)))
}

pub(super) fn rightly_marked(history: &History) -> usize {
    marks(history).filter(|(_, cluster, change)| is_deserved(history, cluster, change)).count()
}

/// Nodes that had no outage of their own while a stall of their cluster outlasted their grace period.
pub(super) fn live_through_stalls(history: &History) -> usize {
    let mut count = 0;
    for stall in history.faults.iter().filter(|fault| fault.kind.is_stall()) {
        let is_hit = |name: &str| stall.evidence.as_ref().is_some_and(|evidence| evidence.contains(name));
        for (_, cluster) in history.member_clusters().filter(|(name, _)| is_hit(name)) {
            let nodes = cluster.changes_of(NODES).filter(|change| change.old.is_none());
            count += nodes.filter(|node| !was_out(history, &node.key, stall.from, stall.until)).count();
        }
    }
    count
}
