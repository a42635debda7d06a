//! Counts the cases that the checks judge. A batch of seeds in which one never occurs has checked nothing.

use std::collections::BTreeSet;

use quorate_api::quorate::fencing::WORKLOAD_ANNOTATION;
use serde_json::Value;

use super::{claims, data, devices, fleet, liveness, moves, nodes, reclaims, restore, stages};
use crate::history::{
    CLUSTERS, Cluster, DEVICE_CLAIMS, History, JOBS, LEASES, NAMESPACES, NODES, Outcome, PLACEMENTS, PODS, REPLICA_SETS,
};
use crate::object::{condition, name, namespace, node_name, owners, phase, resource_version};

type Count = fn(&Cluster) -> usize;
type CountOfTheWhole = fn(&History) -> usize;

const CASES: [(&str, Count); 19] = [
    ("NodeDeleted", |it| it.changes_of(NODES).filter_map(|change| change.deleted()).count()),
    ("NamespaceDeleted", |it| it.changes_of(NAMESPACES).filter_map(|change| change.deleted()).count()),
    ("ClusterPaused", |it| became(it, CLUSTERS, |cluster| cluster["spec"]["paused"] == true)),
    ("UndoBesideNewerClaims", |it| {
        let created = it.log.iter().filter_map(|change| change.created(crate::history::STATEFUL_SETS));
        let is_guarded = |policy: &Value| policy["whenDeleted"] == "Delete" && policy["whenScaled"] == "Retain";
        created.filter(|set| is_guarded(&set["spec"]["persistentVolumeClaimRetentionPolicy"])).count()
    }),
    ("BatchedRenewal", |it| {
        let renewed: BTreeSet<u64> = it.renewals.iter().map(resource_version).collect();
        let changes: Vec<_> = it.changes_of(LEASES).filter(|change| renewed.contains(&change.revision)).collect();
        changes.windows(2).filter(|pair| pair[0].revision + 1 == pair[1].revision && pair[0].at == pair[1].at).count()
    }),
    ("CompareAndSwap", |it| swaps(it, |outcome| matches!(outcome, Outcome::Answered { .. }))),
    ("RefusedSwap", |it| swaps(it, |outcome| *outcome == Outcome::Conflict)),
    ("ResumedWatch", |it| {
        it.watches.iter().filter(|watch| it.lists.iter().all(|list| list.revision != watch.from)).count()
    }),
    ("OrdinalReplaced", |it| became(it, PODS, |pod| name(pod).starts_with("db-") && is_disrupted(pod))),
    ("Eviction", |it| became(it, PODS, |pod| name(pod).starts_with("guarded-") && is_disrupted(pod))),
    ("Rollout", |it| became(it, REPLICA_SETS, |set| set["spec"]["template"]["metadata"]["annotations"].is_object())),
    ("GangBinding", |it| {
        became(it, PODS, |pod| pod["spec"]["schedulingGroup"].is_object() && !node_name(pod).is_empty())
    }),
    ("Reclaim", |it| became(it, PODS, reclaims::is_reclaimed)),
    ("DeviceAllocated", |it| became(it, DEVICE_CLAIMS, |claim| !devices::of(claim).is_empty())),
    ("CompleteJob", |it| became(it, JOBS, |job| condition(job, "Complete").is_some())),
    ("CronSlot", |it| became(it, JOBS, |job| owners(job).next().is_some())),
    ("PodUnderQuota", |it| became(it, PODS, |pod| namespace(pod) == crate::workload::LIMITED)),
    ("AtMostOnePod", |it| {
        became(it, PODS, |pod| {
            pod["metadata"]["annotations"][WORKLOAD_ANNOTATION].is_string() && phase(pod) == "Running"
        })
    }),
    ("PlacementDeleted", |it| it.changes_of(PLACEMENTS).filter_map(|change| change.deleted()).count()),
];

const CASES_OF_THE_WHOLE: [(&str, CountOfTheWhole); 15] = [
    ("JobFromTheHub", fleet::jobs_run),
    ("PodUnderHubQuota", fleet::pods_under_quota),
    ("RightReplaced", fleet::rights_replaced),
    ("MovedWithoutData", data::allowed_starts),
    ("ClaimLeftBehind", claims::left_behind),
    ("ClaimDeleted", claims::deleted_by_users),
    ("ClaimAfterBackup", claims::newer_than_backup),
    ("ReplicaMoved", moves::moved),
    ("LiveNodeInStall", nodes::live_through_stalls),
    ("SilentNodeMarked", nodes::rightly_marked),
    ("CopyAfterBackup", restore::newer_than_backup),
    ("RestoreWaiting", |it| usize::from(restore::is_waiting(it))),
    ("RestoreConfirmed", restore::confirmed),
    ("StagePassed", stages::passed),
    ("LivenessChecked", |it| liveness::undisturbed_probes(it).count()),
];

fn swaps(cluster: &Cluster, ended: fn(&Outcome) -> bool) -> usize {
    cluster.operations.iter().filter(|operation| operation.precondition.is_some() && ended(&operation.outcome)).count()
}

/// How many changes made `holds` true.
fn became(cluster: &Cluster, resource: &str, holds: fn(&Value) -> bool) -> usize {
    let changes = cluster.changes_of(resource);
    changes
        .filter(|change| change.new.as_deref().is_some_and(holds) && !change.old.as_deref().is_some_and(holds))
        .count()
}

fn is_disrupted(pod: &Value) -> bool {
    condition(pod, "DisruptionTarget").is_some()
}

/// Each case with how often it occurred, which may be never.
pub fn coverage(history: &History) -> Vec<(&'static str, usize)> {
    let summed = CASES.map(|(case, count)| (case, history.all_clusters().map(|(_, cluster)| count(cluster)).sum()));
    summed.into_iter().chain(CASES_OF_THE_WHOLE.map(|(case, count)| (case, count(history)))).collect()
}
