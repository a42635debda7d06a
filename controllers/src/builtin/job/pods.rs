//! What one pod means to its Job, and how a new one looks.

use serde_json::{Value, json};

use crate::builtin::controller_reference;
use crate::kind::Kind;
use crate::objects::batch::{ExitCodes, FailureRule, Job};
use crate::objects::{ContainerStatus, Pod, Projected};
use crate::plan::Create;

/// Keeps a pod in the API until its Job has counted it.
pub(super) const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// Both a label and an annotation.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";
const COUNTED_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// The part of `generateName` that fits before the random suffix.
const PREFIX_LENGTH: usize = 58;

pub(super) fn is_tracked(pod: &Pod) -> bool {
    pod.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER)
}

pub(super) fn has_succeeded(pod: &Pod) -> bool {
    pod.status.phase == "Succeeded"
}

/// A pod that is being deleted counts as failed at once, unless the Job waits for its terminal phase.
pub(super) fn has_failed(job: &Job, pod: &Pod) -> bool {
    pod.status.phase == "Failed" || (is_terminating(pod) && !awaits_termination(job))
}

pub(super) fn is_terminating(pod: &Pod) -> bool {
    pod.is_deleting() && !pod.is_finished()
}

pub(super) fn awaits_termination(job: &Job) -> bool {
    job.spec.pod_replacement_policy == "Failed"
}

/// The completion index of a pod, if it is one that the Job has.
pub(super) fn index(job: &Job, pod: &Pod) -> Option<usize> {
    number(pod, INDEX).filter(|index| job.is_indexed() && Some(*index) < job.spec.completions)
}

fn number(pod: &Pod, annotation: &str) -> Option<usize> {
    usize::try_from(pod.annotations().get(annotation)?.parse::<i32>().ok()?).ok()
}

/// Failures of the pod's index before this pod that count against `backoffLimitPerIndex`.
pub(super) fn counted_failures(pod: &Pod) -> usize {
    number(pod, COUNTED_FAILURES).unwrap_or(0)
}

/// All failures of the pod's index before this pod.
pub(super) fn earlier_failures(pod: &Pod) -> usize {
    counted_failures(pod) + number(pod, IGNORED_FAILURES).unwrap_or(0)
}

/// The Unix second at which the pod ended, from the best evidence that it has.
pub(super) fn finished_at(pod: &Pod) -> i64 {
    let is_sidecar = |status: &&ContainerStatus| pod.spec.long_running().any(|container| container.name == status.name);
    let statuses =
        pod.status.container_statuses.iter().chain(pod.status.init_container_statuses.iter().filter(is_sidecar));
    let ends: Option<Vec<i64>> =
        statuses.map(|status| Some(status.state.terminated.as_ref()?.finished_at.as_ref()?.0.as_second())).collect();
    let unready = pod.ready_condition().filter(|ready| ready.status == "False");
    let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
    ends.and_then(|ends| ends.into_iter().max())
        .or_else(|| Some(unready?.last_transition_time.as_ref()?.0.as_second()))
        .or_else(|| Some(pod.metadata.deletion_timestamp.as_ref()?.0.as_second().saturating_sub(grace)))
        .unwrap_or_else(|| pod.created().as_second())
}

/// What `podFailurePolicy` says of a failed pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Count,
    Ignore,
    FailIndex,
    /// With the message of the Job's condition.
    FailJob(String),
}

/// The first rule that matches decides.
pub(super) fn verdict(job: &Job, pod: &Pod) -> Verdict {
    let judge = |(position, rule): (usize, &FailureRule)| {
        let cause = cause(rule, pod)?;
        match rule.action.as_str() {
            "Count" => Some(Verdict::Count),
            "Ignore" => Some(Verdict::Ignore),
            "FailIndex" => Some(Verdict::FailIndex),
            "FailJob" => Some(Verdict::FailJob(format!("{cause} matching FailJob rule at index {position}"))),
            _ => None,
        }
    };
    job.spec.pod_failure_policy.rules.iter().enumerate().find_map(judge).unwrap_or(Verdict::Count)
}

/// Why the rule matches the pod, if it does.
fn cause(rule: &FailureRule, pod: &Pod) -> Option<String> {
    if let Some(codes) = &rule.on_exit_codes {
        let mut statuses = pod.status.container_statuses.iter().chain(&pod.status.init_container_statuses);
        let (container, code) = statuses.find_map(|status| Some((&status.name, matching_code(codes, status)?)))?;
        return Some(format!(
            "Container {container} for pod {}/{} failed with exit code {code}",
            pod.namespace(),
            pod.name()
        ));
    }
    let patterns = rule.on_pod_conditions.as_deref()?;
    let mut conditions = pod.status.conditions.iter();
    let found =
        conditions.find(|own| patterns.iter().any(|wanted| wanted.kind == own.kind && wanted.status == own.status))?;
    Some(format!("Pod {}/{} has condition {}", pod.namespace(), pod.name(), found.kind))
}

fn matching_code(codes: &ExitCodes, status: &ContainerStatus) -> Option<i32> {
    let code = status.state.terminated.as_ref()?.exit_code;
    let applies = code != 0 && codes.container_name.as_ref().is_none_or(|name| *name == status.name);
    (applies && codes.values.contains(&code) == (codes.operator == "In")).then_some(code)
}

pub(super) fn from_template(job: &Job) -> Create {
    let template = &job.spec.template;
    let mut finalizers = template["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        finalizers.push(json!(FINALIZER));
    }
    let map = |field: &str| template["metadata"][field].as_object().cloned().unwrap_or_default();
    let mut body = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "generateName": format!("{}-", job.name()),
            "labels": map("labels"),
            "annotations": map("annotations"),
            "finalizers": finalizers,
            "ownerReferences": [controller_reference(Kind::Job, job)],
        },
        "spec": template["spec"].as_object().cloned().unwrap_or_default(),
    });
    if let Some(name) = super::group::name(job) {
        body["spec"]["schedulingGroup"] = json!({"podGroupName": name});
    }
    Create { resource: Kind::Pod.resource(), namespace: Some(job.namespace().to_owned()), body }
}

/// The pod of one index. It inherits the failure counts of the pod that it replaces.
pub(super) fn for_index(job: &Job, index: usize, replaced: Option<&Pod>) -> Create {
    let mut pod = from_template(job);
    let suffix = format!("-{index}-");
    let prefix: String = job.name().chars().take(PREFIX_LENGTH - suffix.len()).collect();
    let metadata = &mut pod.body["metadata"];
    metadata["generateName"] = json!(format!("{prefix}{suffix}"));
    metadata["labels"][INDEX] = json!(index.to_string());
    metadata["annotations"][INDEX] = json!(index.to_string());
    if job.spec.backoff_limit_per_index.is_some() {
        let (counted, all) = replaced.map_or((0, 0), |old| {
            (counted_failures(old) + usize::from(verdict(job, old) != Verdict::Ignore), earlier_failures(old) + 1)
        });
        metadata["annotations"][COUNTED_FAILURES] = json!(counted.to_string());
        if all > counted {
            metadata["annotations"][IGNORED_FAILURES] = json!((all - counted).to_string());
        }
    }
    let spec = &mut pod.body["spec"];
    spec["hostname"] = json!(format!("{}-{index}", job.name()));
    for list in ["initContainers", "containers"] {
        spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().for_each(add_index_variable);
    }
    pod
}

fn add_index_variable(container: &mut Value) {
    let mut env = container["env"].as_array().cloned().unwrap_or_default();
    if !env.iter().any(|variable| variable["name"] == INDEX_VARIABLE) {
        let path = format!("metadata.labels['{INDEX}']");
        env.push(json!({"name": INDEX_VARIABLE, "valueFrom": {"fieldRef": {"fieldPath": path}}}));
        container["env"] = Value::Array(env);
    }
}
