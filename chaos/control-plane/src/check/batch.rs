//! Gangs, Jobs and CronJobs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::history::{Change, Cluster, History, JOBS, PODS};
use crate::object::{condition, is_owned_by, key, namespace, node_name, number, owners, phase, text, uid};

const POD_GROUPS: &str = "scheduling.k8s.io/podgroups";

/// The bindings of one transaction have consecutive revisions and are logged at one instant.
pub(super) fn gangs(cluster: &Cluster) -> Vec<String> {
    let mut bindings: BTreeMap<String, Vec<&Change>> = BTreeMap::new();
    for change in cluster.changes_of(PODS) {
        if let (Some(old), Some(new)) = (&change.old, &change.new)
            && let Some(group) = new["spec"]["schedulingGroup"]["podGroupName"].as_str()
            && node_name(old) != node_name(new)
        {
            bindings.entry(format!("{}/{group}", namespace(new))).or_default().push(change);
        }
    }
    let partial = |(group, bindings): (&String, &Vec<&Change>)| {
        let Some(object) = cluster.state.get(POD_GROUPS, group) else {
            return Some(format!("pods of {group} are bound, but there is no such PodGroup"));
        };
        let needed = number(&object["spec"]["schedulingPolicy"]["gang"]["minCount"]);
        let first = bindings.first()?;
        let bound = bindings.iter().filter(|binding| binding.at == first.at).count();
        (bound < needed).then(|| format!("{bound} of the {needed} pods of {group} are bound at {}", first.revision))
    };
    bindings.iter().filter_map(partial).collect()
}

/// When a Job completes, it has counted every pod once, and no success that the runtimes have not seen.
pub(super) fn job_counts(history: &History) -> Vec<String> {
    let succeeded = history.containers.values().filter(|container| container.has_succeeded);
    let succeeded: BTreeSet<&str> = succeeded.map(|container| container.uid.as_str()).collect();
    let is_complete = |job: &&Value| condition(job, "Complete").is_some();
    let mut found = Vec::new();
    for (_, cluster) in history.member_clusters() {
        let versions = cluster.changes_of(JOBS).filter_map(|change| change.new.as_deref());
        let complete: BTreeMap<&str, &Value> = versions.filter(is_complete).map(|job| (uid(job), job)).collect();
        for job in complete.into_values() {
            let versions = cluster.changes_of(PODS).filter_map(|change| change.new.as_deref());
            let pods: BTreeMap<&str, &Value> =
                versions.filter(|pod| is_owned_by(pod, job)).map(|pod| (uid(pod), pod)).collect();
            let ran = pods.iter().filter(|(uid, pod)| succeeded.contains(*uid) && phase(pod) == "Succeeded").count();
            let [good, bad] = ["succeeded", "failed"].map(|count| number(&job["status"][count]));
            let wanted = number(&job["spec"]["completions"]).max(1);
            if good != wanted || good > ran || good + bad != pods.len() {
                found.push(format!(
                    "{} wants {wanted} and counts {good} succeeded and {bad} failed; of its {} pods {ran} succeeded",
                    key(job),
                    pods.len()
                ));
            }
        }
    }
    found
}

pub(super) fn cron_slots(cluster: &Cluster) -> Vec<String> {
    let (mut slots, mut found) = (BTreeSet::new(), Vec::new());
    for job in cluster.log.iter().filter_map(|change| change.created(JOBS)) {
        let slot = text(&job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"]);
        if owners(job).any(|cron_job| !slots.insert((cron_job, slot))) {
            found.push(format!("{} is the second Job for {slot}", key(job)));
        }
    }
    found
}
