//! Pods run where their data is. The simulation stores no bytes: a claim has the data of every pod that ran on it.
//!
//! This reads the namespace that is adopted. Each of its claims stands for one set of data, in whichever cluster.

use serde_json::Value;

use crate::history::{Change, Container, DEPLOYMENTS, History, JOBS, PLACEMENTS, PODS, STATEFUL_SETS, Time};
use crate::object::{items, key, namespace, text, uid};
use crate::workload::adoption::EXISTING;

/// A container that ran on a claim.
struct Mount<'a> {
    claim: &'a str,
    container: &'a Container,
    /// When its workload was last created in that cluster, or scaled up from zero. The hub decides that, but cannot
    /// keep a member from restarting the pods of a copy that it still has.
    placed: Time,
}

/// Without the ordinal, which differs between the clusters that run the one replica of the StatefulSet.
fn claim_of(pod: &Value) -> Option<&str> {
    let mut volumes = items(&pod["spec"]["volumes"]).iter().filter(|_| namespace(pod) == EXISTING);
    let name = volumes.find_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())?;
    Some(name.trim_end_matches(|last: char| last.is_ascii_digit() || last == '-'))
}

fn starts_workload(change: &Change) -> bool {
    let has_pods = |workload: Option<&Value>| workload.is_some_and(|it| it["spec"]["replicas"] != 0);
    [DEPLOYMENTS, STATEFUL_SETS, JOBS].contains(&change.resource.as_str())
        && has_pods(change.new.as_deref())
        && !has_pods(change.old.as_deref())
}

fn mounts(history: &History) -> Vec<Mount<'_>> {
    let mounts = history.containers.values().filter_map(|container| {
        let log = &history.clusters.get(container.cluster)?.log;
        let created = log.iter().position(|change| change.created(PODS).is_some_and(|it| uid(it) == container.uid))?;
        let pod = log[created].new.as_deref()?;
        let claim = claim_of(pod)?;

        let workload = format!("{EXISTING}/{}", text(&pod["metadata"]["labels"]["app"]));
        let placed = log[..created].iter().rfind(|change| change.key == workload && starts_workload(change));
        Some(Mount { claim, container, placed: placed.unwrap_or(&log[created]).at })
    });
    mounts.collect()
}

/// Whether a user had set this field of the Placement by then. No user takes one back.
fn is_allowed(history: &History, field: &str, at: Time) -> bool {
    let edits = history.hub_changes().filter(|change| change.resource == PLACEMENTS && change.at <= at);
    edits.filter_map(|change| change.new.as_deref()).any(|placement| placement["spec"][field] == true)
}

/// Each start on a claim that lacks data which another cluster has, with whether the Placement allowed it.
fn starts_without_data(history: &History) -> Vec<(String, bool)> {
    let mounts = mounts(history);
    let found = mounts.iter().filter_map(|Mount { claim, container, placed }| {
        let earlier = || {
            let users = mounts.iter().filter(|other| other.claim == *claim).map(|other| other.container);
            users.filter(|other| other.from < container.from)
        };
        let last_used = earlier().filter(|it| it.cluster == container.cluster).map(|it| it.until).max();
        let newer =
            earlier().find(|it| it.cluster != container.cluster && it.from < *placed && Some(it.until) > last_used)?;

        let [state, field] = match last_used {
            None => ["empty", "moveClaims"],
            Some(until) if until < *placed => ["outdated", "reuseClaims"],
            Some(_) => return None,
        };
        let Container { cluster, pod, from, .. } = container;
        let start = format!(
            "in {cluster}, {pod} starts at {from:?} on the {state} claim {claim}, while the data is in {}",
            newer.cluster
        );
        Some((start, is_allowed(history, field, *placed)))
    });
    found.collect()
}

pub(super) fn wrong_starts(history: &History) -> Vec<String> {
    starts_without_data(history).into_iter().filter(|(_, is_allowed)| !is_allowed).map(|(start, _)| start).collect()
}

pub(super) fn allowed_starts(history: &History) -> usize {
    starts_without_data(history).iter().filter(|(_, is_allowed)| *is_allowed).count()
}

/// Neither an adoption, a rename nor a failover deletes a pod that serves data. These tolerate a lost node for a whole run.
pub(super) fn interruptions(history: &History) -> Vec<String> {
    let mut found = Vec::new();
    for (name, cluster) in history.member_clusters() {
        for change in cluster.changes_of(PODS) {
            if let Some(pod) = change.deleted().filter(|pod| pod["spec"]["restartPolicy"] == "Always")
                && claim_of(pod).is_some()
                && !is_allowed(history, "moveClaims", change.at)
            {
                found.push(format!("in {name}, {} is deleted at {} without moveClaims", key(pod), change.revision));
            }
        }
    }
    found
}
