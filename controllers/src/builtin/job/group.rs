//! The Workload and the PodGroup of a Job with `spec.scheduling`. They exist before its first pod, and end with the Job.
//!
//! Their name follows from the Job's, so they are read when they are needed and need no cache.

use quorate_reflector::client::{Client, text};
use serde_json::{Value, json};

use super::pods;
use super::tally::Tally;
use crate::builtin::{controller_reference, reference};
use crate::control_loop::PassError;
use crate::kind::{Kind, ResourceType};
use crate::objects::Projected;
use crate::objects::batch::Job;
use crate::plan::{Action, Create, Event, Target};

const TEMPLATE: &str = "job";
/// The characters of the Job's UID that tell its group from that of an earlier Job of the same name.
const UID_LENGTH: usize = 8;

/// None if the Job asks for no group, or its template names one.
pub(super) fn name(job: &Job) -> Option<String> {
    let is_wanted = job.spec.scheduling.is_object() && job.spec.template["spec"]["schedulingGroup"].is_null();
    is_wanted.then(|| format!("{}-{}", job.name(), job.uid().chars().take(UID_LENGTH).collect::<String>()))
}

/// None without a gang. The scheduler counts the succeeded pods that exist, so a gang never waits for more than those and
/// the pods that are still to run.
pub(super) fn min_count(tally: &Tally<'_>) -> Option<usize> {
    let spec = &tally.job.spec;
    let gang = spec.scheduling.pointer("/schedulingPolicy/gang")?;
    let asked = gang["minCount"].as_u64().and_then(|count| usize::try_from(count).ok()).or(spec.parallelism);
    let left = match spec.completions {
        Some(completions) => completions.saturating_sub(tally.succeeded + tally.failed_indexes.count()),
        None if tally.succeeded > 0 => tally.active.len(),
        None => usize::MAX,
    };
    let succeeded = tally.pods.iter().filter(|pod| pods::has_succeeded(pod)).count();
    Some(asked.unwrap_or(1).min(left.saturating_add(succeeded)).max(1))
}

fn resource(plural: &'static str, kind: &'static str) -> ResourceType {
    let (group, version) = ("scheduling.k8s.io".into(), "v1beta1".into());
    ResourceType { group, version, plural: plural.into(), kind: kind.into(), namespaced: true }
}

/// What it takes to make both objects as the Job wants them. What is missing is made only if the Job `creates` pods, so that
/// a refusal never keeps it from ending.
pub(super) async fn sync(
    client: &Client,
    job: &Job,
    min_count: Option<usize>,
    creates: bool,
) -> Result<Vec<Action>, PassError> {
    let Some(name) = name(job) else { return Ok(Vec::new()) };
    let mut actions = Vec::new();
    for (resource, spec) in wanted(job, &name, min_count) {
        let path = format!("{}/{name}", resource.path(Some(job.namespace())));
        let found = client.get(&path).await.map_err(PassError::new)?;
        if creates || found.is_some() {
            actions.extend(step(job, &name, resource, spec, found.as_ref()));
        }
    }
    Ok(actions)
}

/// The specs of the Workload and the PodGroup.
fn wanted(job: &Job, name: &str, min_count: Option<usize>) -> [(ResourceType, Value); 2] {
    let policy = min_count.map_or_else(|| json!({"basic": {}}), |count| json!({"gang": {"minCount": count}}));
    let mut group = json!({"schedulingPolicy": policy});
    let (asked, pod) = (&job.spec.scheduling, &job.spec.template["spec"]);
    for (field, from) in [("schedulingConstraints", asked), ("disruptionMode", asked), ("priorityClassName", pod)] {
        if let Some(value) = from.get(field) {
            group[field] = value.clone();
        }
    }
    let mut template = group.clone();
    template["name"] = TEMPLATE.into();
    group["workloadRef"] = json!({"workloadName": name, "templateName": TEMPLATE});
    let controller = json!({"apiGroup": "batch", "kind": "Job", "name": job.name()});
    let workload = json!({"controllerRef": controller, "podGroupTemplates": [template]});
    [(resource("workloads", "Workload"), workload), (resource("podgroups", "PodGroup"), group)]
}

fn step(job: &Job, name: &str, resource: ResourceType, spec: Value, found: Option<&Value>) -> Option<Action> {
    let about = reference(Kind::Job, job);
    let warning = Event::warning(about, "FailedCreate", format!("Error writing {} {name}", resource.kind));
    let Some(found) = found else {
        let metadata = json!({"name": name, "ownerReferences": [controller_reference(Kind::Job, job)]});
        let mut body = json!({"apiVersion": resource.api_version(), "kind": resource.kind, "metadata": metadata});
        body["spec"] = spec;
        let create = Create { resource, namespace: Some(job.namespace().to_owned()), body };
        return Some(Action::Create(create).warn_on_refusal(warning));
    };
    let counts = ["/schedulingPolicy/gang/minCount", "/podGroupTemplates/0/schedulingPolicy/gang/minCount"];
    counts.iter().any(|at| found["spec"].pointer(at) != spec.pointer(at)).then(|| {
        let patch = json!({"metadata": {"uid": text(found, "/metadata/uid")}, "spec": spec});
        Action::merge(Target::namespaced(resource, job.namespace(), name), patch).warn_on_refusal(warning)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gang_never_waits_for_pods_that_will_not_come() {
        for (gang, completions, succeeded, wanted) in [
            (json!({}), 6, 0, 4),
            (json!({"minCount": 2}), 6, 0, 2),
            (json!({}), 3, 0, 3),
            // The four that have succeeded were deleted.
            (json!({}), 6, 4, 2),
        ] {
            let spec = json!({"parallelism": 4, "completions": completions, "scheduling": {"schedulingPolicy": {"gang": gang}}});
            let job: Job = serde_json::from_value(json!({"spec": spec, "status": {"succeeded": succeeded}})).unwrap();
            assert_eq!(min_count(&Tally::of(&job, &[])), Some(wanted), "{spec}");
        }
    }
}
