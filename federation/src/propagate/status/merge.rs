//! Merges the status of an object's copies into one that clients of a single cluster understand.
//!
//! Clients compare the counts with `spec.replicas`. Where the members together want another number (duplicates,
//! overrides, autoscalers), the counts are scaled to it, so that they are complete exactly when every member is.

use serde_json::{Value, json};

use crate::client::{items, text};
use crate::propagate::inputs::template::{Template, is_finished, remove};

const REPLICA_COUNTS: [&str; 5] =
    ["updatedReplicas", "readyReplicas", "availableReplicas", "currentReplicas", "fullyLabeledReplicas"];
const DAEMON_COUNTS: [&str; 7] = [
    "currentNumberScheduled",
    "desiredNumberScheduled",
    "numberAvailable",
    "numberMisscheduled",
    "numberReady",
    "numberUnavailable",
    "updatedNumberScheduled",
];
/// Conditions that report a problem when they are true.
const NEGATIVE: [&str; 6] = ["ReplicaFailure", "Failed", "Degraded", "Stalled", "Reconciling", "ScalingLimited"];

/// One cluster's part of an object.
#[derive(Debug)]
pub(crate) struct Part<'a> {
    pub cluster: &'a str,
    /// The status describes the template's present generation.
    pub current: bool,
    pub replicas: u64,
    /// Set only for a merge, which prefers the status of a copy that is not.
    pub is_ready: bool,
    /// Null if there is no copy, or the cluster is unreachable.
    pub status: &'a Value,
}

pub(crate) fn count(status: &Value, field: &str) -> u64 {
    status[field].as_u64().unwrap_or_default()
}

/// A divided workload's claim binds only where its pods run, so the unused copies say nothing about it.
pub(crate) fn drop_unused_claims(parts: &mut Vec<Part<'_>>) {
    if parts.iter().any(|part| part.status["phase"] == "Bound") {
        parts.retain(|part| matches!(text(part.status, "/phase"), "Bound" | "Lost"));
    }
}

/// Undoes the scaling of the counts where it shows pods that do not exist.
pub(crate) fn limit_to_existing(status: &mut Value, parts: &[Part<'_>]) {
    for field in ["readyReplicas", "availableReplicas"] {
        let existing = parts.iter().map(|part| count(part.status, field)).fold(0, u64::saturating_add);
        if count(status, field) > existing {
            status[field] = json!(existing);
        }
    }
}

/// The status that the template should have. `unplaced` counts replicas that no cluster takes.
pub(crate) fn merge(template: &Template, previous: &Value, parts: &[Part<'_>], unplaced: u64) -> Value {
    let kind = &*template.kind.id;
    let reporting: Vec<&Part<'_>> =
        parts.iter().filter(|part| part.status.as_object().is_some_and(|status| !status.is_empty())).collect();
    let counted = template.replicas().filter(|_| template.kind.definition.is_none() || !reporting.is_empty());
    if template.finished || reporting.is_empty() && counted.is_none() {
        return previous.clone();
    }
    // Whatever cannot be added up is taken from the cluster that is furthest behind.
    let Some(behind) = reporting.iter().min_by_key(|part| progress(kind, part)) else {
        let mut status = if previous.is_object() { previous.clone() } else { json!({}) };
        for field in REPLICA_COUNTS.into_iter().chain(["replicas"]) {
            set_count(&mut status, field, 0);
        }
        return status;
    };
    let mut status = behind.status.clone();
    if matches!(kind, "job.batch" | "pod") {
        let failed = progress(kind, behind).0 == 0;
        if is_finished(kind, &status) && !failed && reporting.len() < parts.len() {
            return previous.clone();
        }
        keep_monotonic(previous, &mut status, template.body["spec"]["suspend"] == true);
    } else if !items(&status, "/conditions").is_empty() {
        status["conditions"] = conditions(&reporting);
    }
    let mut current = parts.iter().all(|part| part.current);
    if let Some(total) = counted {
        add_replicas(&mut status, parts, total.into(), unplaced, template.kind.observed_replicas.as_deref());
    } else if kind == "daemonset.apps" {
        current &= reporting.len() == parts.len();
        for field in DAEMON_COUNTS {
            let total = parts.iter().map(|part| count(part.status, field)).fold(0, u64::saturating_add);
            set_count(&mut status, field, total);
        }
    }
    // The API server refuses to lower it.
    if !previous["collisionCount"].is_null() {
        status["collisionCount"] = json!(count(&status, "collisionCount").max(count(previous, "collisionCount")));
    }
    let addresses: Vec<_> = reporting.iter().flat_map(|part| items(part.status, "/loadBalancer/ingress")).collect();
    if !addresses.is_empty() {
        status["loadBalancer"] = json!({ "ingress": addresses });
    }
    let observed = if current { json!(template.generation) } else { previous["observedGeneration"].clone() };
    translate_generation(&mut status, &observed);
    if let Some(Value::Array(conditions)) = status.get_mut("conditions") {
        for condition in conditions {
            translate_generation(condition, &observed);
        }
    }
    status
}

/// Orders the parts from the one that needs the most attention to the one that needs the least.
fn progress(kind: &str, part: &Part<'_>) -> (u8, bool, bool) {
    let status = part.status;
    let is_failure = |condition: &Value| condition["type"] == "Failed" && condition["status"] == "True";
    let failed = status["phase"] == "Failed" || items(status, "/conditions").iter().any(is_failure);
    let stage = if failed { 0 } else { 1 + u8::from(is_finished(kind, status) || status["phase"] == "Bound") };
    (stage, part.is_ready, status["currentRevision"] == status["updateRevision"])
}

/// The API server refuses a Job status that goes back, which a change of the reporting cluster could cause, or a member
/// that suspends its copy.
fn keep_monotonic(previous: &Value, status: &mut Value, is_suspended: bool) {
    for field in ["succeeded", "failed"] {
        set_count(status, field, count(status, field).max(count(previous, field)));
    }
    if previous["startTime"].is_string() && (status["startTime"].is_string() || !is_suspended) {
        status["startTime"] = previous["startTime"].clone();
    }
}

/// A member's generations mean nothing on the hub.
fn translate_generation(holder: &mut Value, observed: &Value) {
    if observed.is_null() {
        remove(holder, "/observedGeneration");
    } else if let Some(field) = holder.get_mut("observedGeneration") {
        // Some operators declare it as a string.
        *field = if field.is_string() && observed.is_number() { json!(observed.to_string()) } else { observed.clone() };
    }
}

/// A zero is written only over an existing field, as most counts are omitted when they are zero.
fn set_count(status: &mut Value, field: &str, value: u64) {
    if value > 0 || status.get(field).is_some() {
        status[field] = json!(value);
    }
}

/// `observed` is the pointer of a custom resource's own count, which then stands for `replicas`.
fn add_replicas(status: &mut Value, parts: &[Part<'_>], total: u64, unplaced: u64, observed: Option<&str>) {
    let count = |status: &Value, field: &str| match observed.filter(|_| field == "replicas") {
        Some(pointer) => status.pointer(pointer).and_then(Value::as_u64).unwrap_or_default(),
        None => count(status, field),
    };
    let wanted = u128::from(parts.iter().map(|part| part.replicas).sum::<u64>() + unplaced);
    let scaled = |field: &str| {
        let counting = parts.iter().filter(|part| part.current || field != "updatedReplicas");
        let sum: u128 = counting.map(|part| u128::from(count(part.status, field).min(part.replicas))).sum();
        (sum * u128::from(total)).checked_div(wanted).map_or(total, |share| share.try_into().unwrap_or(total))
    };
    for field in REPLICA_COUNTS {
        if wanted == 0 || parts.iter().any(|part| part.status.get(field).is_some()) {
            set_count(status, field, scaled(field));
        }
    }
    let surplus = parts.iter().map(|part| count(part.status, "replicas").saturating_sub(part.replicas));
    let replicas = surplus.fold(scaled("replicas"), u64::saturating_add);
    match observed.map(|pointer| status.pointer_mut(pointer)) {
        Some(Some(field)) => *field = json!(replicas),
        Some(None) => {}
        None => set_count(status, "replicas", replicas),
    }
    if status.get("unavailableReplicas").is_some() {
        set_count(status, "unavailableReplicas", total - scaled("availableReplicas"));
    }
}

/// Each type once: from a cluster in which it reports a problem, if there is one.
fn conditions(parts: &[&Part<'_>]) -> Value {
    let is_bad = |condition: &Value| (condition["status"] == "True") == NEGATIVE.contains(&text(condition, "/type"));
    let mut merged: Vec<Value> = Vec::new();
    for part in parts {
        for condition in items(part.status, "/conditions").iter().filter(|condition| condition.is_object()) {
            let mut condition = condition.clone();
            if is_bad(&condition) && !text(&condition, "/message").is_empty() {
                condition["message"] = json!(format!("{}: {}", part.cluster, text(&condition, "/message")));
            }
            match merged.iter_mut().find(|known| known["type"] == condition["type"]) {
                Some(known) if is_bad(&condition) && !is_bad(known) => *known = condition,
                Some(_) => {}
                None => merged.push(condition),
            }
        }
    }
    Value::Array(merged)
}

/// Helm 3 takes a Deployment's readiness from its newest ReplicaSet, and the hub has none. This one stands for those
/// of the members. Returns it without its status, and the number of pods that are surely both updated and ready.
pub(crate) fn summary_replica_set(template: &Template, status: &Value) -> Option<(Value, u64)> {
    let (key, spec) = (&template.key, &template.body["spec"]);
    let release = &template.body["metadata"]["annotations"]["meta.helm.sh/release-name"];
    if &*key.kind != "deployment.apps" || release.is_null() {
        return None;
    }
    let mut labels = spec["template"]["metadata"]["labels"].clone();
    labels[crate::propagate::LOCAL_LABEL] = json!("true");
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": key.name, "uid": template.uid, "controller": true});
    let replica_set = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": { "name": format!("{:.240}-members", key.name), "labels": labels, "ownerReferences": [owner] },
        "spec": { "replicas": spec["replicas"], "selector": spec["selector"], "template": spec["template"] },
    });
    let old = count(status, "replicas").saturating_sub(count(status, "updatedReplicas"));
    Some((replica_set, count(status, "readyReplicas").saturating_sub(old)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::propagate::inputs::kinds::Kind;

    fn template(id: &str, spec: Value) -> Template {
        let kind = Kind::built_in().into_iter().find(|kind| &*kind.id == id).unwrap();
        let object = json!({"metadata": {"namespace": "shop", "name": "web", "generation": 7}, "spec": spec});
        Template::new(&Arc::new(kind), &object).unwrap()
    }

    /// Each member is its wanted, existing and ready replicas. Returns the existing and ready replicas on the hub.
    fn counts(total: u32, members: &[(u64, u64, u64)]) -> (u64, u64) {
        let statuses: Vec<_> = members.iter().map(|row| json!({"replicas": row.1, "readyReplicas": row.2})).collect();
        let part = |(row, status): (&(u64, u64, u64), _)| Part {
            is_ready: false,
            cluster: "eu",
            current: true,
            replicas: row.0,
            status,
        };
        let parts: Vec<_> = members.iter().zip(&statuses).map(part).collect();
        let status = merge(&template("deployment.apps", json!({"replicas": total})), &json!({}), &parts, 0);
        (count(&status, "replicas"), count(&status, "readyReplicas"))
    }

    #[test]
    fn counts_are_complete_exactly_when_every_member_is() {
        assert_eq!(counts(6, &[(4, 4, 4), (2, 2, 1)]), (6, 5));
        assert_eq!(counts(6, &[(4, 5, 5), (2, 1, 1)]), (6, 5), "a surplus makes up for nothing");
        assert_eq!(counts(3, &[(3, 3, 3), (3, 3, 2)]), (3, 2));
        assert_eq!(counts(3, &[(3, 3, 3), (3, 3, 3)]), (3, 3));
        assert_eq!(counts(3, &[(3, 4, 3), (3, 3, 3)]), (4, 3), "an old pod is still there");
        assert_eq!(counts(5, &[(2, 2, 2)]), (5, 5));
        assert_eq!(counts(0, &[(0, 1, 1)]), (1, 0));
    }

    #[test]
    fn a_generation_is_observed_when_all_members_have_and_a_problem_names_its_cluster() {
        let available = |status| json!([{"type": "Available", "status": status, "message": "pods"}]);
        let good = json!({"observedGeneration": 30, "conditions": available("True")});
        let bad = json!({"observedGeneration": 40, "conditions": available("False")});
        let merged = |current| {
            let eu = Part { is_ready: false, cluster: "eu", current: true, replicas: 1, status: &good };
            let us = Part { is_ready: false, cluster: "us", current, replicas: 1, status: &bad };
            merge(&template("deployment.apps", json!({"replicas": 2})), &json!({"observedGeneration": 6}), &[eu, us], 0)
        };
        let conditions = json!([{"type": "Available", "status": "False", "message": "us: pods"}]);
        assert_eq!(merged(false), json!({"observedGeneration": 6, "conditions": conditions}));
        assert_eq!(merged(true), json!({"observedGeneration": 7, "conditions": conditions}));
    }

    #[test]
    fn a_job_completes_with_its_last_copy_and_fails_with_its_first() {
        let ended = |how| json!({"conditions": [{"type": how, "status": "True"}]});
        let (complete, failed, active) = (ended("Complete"), ended("Failed"), json!({"active": 1}));
        let merged = |statuses: [&Value; 2]| {
            let parts =
                statuses.map(|status| Part { is_ready: false, cluster: "eu", current: true, replicas: 0, status });
            merge(&template("job.batch", json!({})), &json!({}), &parts, 0)
        };
        assert_eq!(merged([&complete, &Value::Null]), json!({}));
        assert_eq!(merged([&complete, &active]), active);
        assert_eq!(merged([&complete, &complete]), complete);
        assert_eq!(merged([&active, &failed]), failed);
    }
}
