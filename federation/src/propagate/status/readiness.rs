//! Whether a copy does its work. Moves, rollouts and status all ask [`assess`].
//!
//! Readiness needs evidence. A custom resource that no operator has reported on, or whose status follows no known
//! convention, is unknown, and so is a load balancer without an address.

use serde_json::{Value, json};

use super::merge::{Part, count};
use crate::client::{items, text};
pub(crate) use crate::placement::health_rule::Readiness;
use crate::propagate::link::Entry;

const NEXT_STEP: &str = "check its controller there, or give its kind a rule in spec.healthCheckExprs";

pub(crate) fn has_status(status: &Value) -> bool {
    status.as_object().is_some_and(|fields| !fields.is_empty())
}

pub(crate) fn has_address(status: &Value) -> bool {
    !items(status, "/loadBalancer/ingress").is_empty()
}

/// `part` describes the applied copy of `entry`. `is_reported` says that the object has a status in some cluster.
pub(crate) fn assess(entry: &Entry, part: &Part<'_>, is_reported: bool) -> Readiness {
    let Some(target) = entry.target() else { return Readiness::NotReady("not written".to_owned()) };
    let template = &*target.template;
    let rule = target.adaptation.health_rule.as_ref();
    let verdict = |is_ready: bool| match target.replicas {
        _ if is_ready => Readiness::Ready,
        Some(_) => Readiness::NotReady(format!("{} of {} ready", count(part.status, "readyReplicas"), part.replicas)),
        None => Readiness::NotReady("not ready".to_owned()),
    };
    // What has run to its end is not started in another cluster.
    if template.finished && entry.copy.is_none() {
        return Readiness::Ready;
    }
    if !part.current && (template.can_be_pinned() || rule.is_some()) {
        return verdict(false);
    }

    if let Some(rule) = rule {
        let mut body = json!({"metadata": template.body["metadata"], "spec": template.body["spec"]});
        body["metadata"]["generation"] = json!(entry.copy.as_ref().map(|copy| copy.generation));
        if let Some(replicas) = template.kind.replicas.as_ref().and_then(|pointer| body.pointer_mut(pointer)) {
            *replicas = json!(part.replicas);
        }
        let empty = json!({});
        return rule.evaluate(
            &body["metadata"],
            &body["spec"],
            if part.status.is_null() { &empty } else { part.status },
        );
    }

    let is_balanced = entry.copy.as_ref().is_some_and(|copy| copy.marks.is_load_balancer);
    if is_balanced && !has_address(part.status) {
        return Readiness::Unknown(format!("it has no address; {NEXT_STEP}"));
    }
    if template.kind.definition.is_none() {
        return verdict(is_built_in_ready(&template.kind.id, part));
    }

    // Without the subresource, each write of the status raises the generation.
    let generation = entry.copy.as_ref().filter(|_| template.kind.merges_status).map(|copy| copy.generation);
    match by_convention(part.status, generation, target.replicas.map(|_| part.replicas)) {
        Some(is_ready) => verdict(is_ready),
        None if has_status(part.status) => {
            Readiness::Unknown(format!("its status has no Ready condition; {NEXT_STEP}"))
        }
        None if is_reported || target.adaptation.declares_status => {
            Readiness::Unknown(format!("it has no status; {NEXT_STEP}"))
        }
        None => Readiness::Ready,
    }
}

fn is_built_in_ready(kind: &str, part: &Part<'_>) -> bool {
    let has = |field, wanted| count(part.status, field) >= wanted;
    let is_true = |wanted: &str| {
        items(part.status, "/conditions").iter().any(|it| it["type"] == wanted && it["status"] == "True")
    };
    match kind {
        "deployment.apps" => has("availableReplicas", part.replicas) && has("updatedReplicas", part.replicas),
        "statefulset.apps" | "replicaset.apps" | "replicationcontroller" => has("readyReplicas", part.replicas),
        "daemonset.apps" => has("numberAvailable", count(part.status, "desiredNumberScheduled")),
        "pod" => part.status["phase"] == "Succeeded" || is_true("Ready"),
        "job.batch" => !is_true("Failed") && (has("ready", 1) || is_true("Complete") || is_true("Suspended")),
        "persistentvolumeclaim" => part.status["phase"] != "Lost",
        _ => true,
    }
}

/// Whether all signs of readiness in a custom resource's status agree that it is ready. `None` if it has none.
fn by_convention(status: &Value, generation: Option<i64>, replicas: Option<u64>) -> Option<bool> {
    let generation = status["observedGeneration"].as_i64().or(generation);
    let conditions = items(status, "/conditions").iter().filter_map(|condition| {
        let is_true = condition["status"] == "True";
        let generations = condition["observedGeneration"].as_i64().filter(|own| *own > 0).zip(generation);
        match text(condition, "/type") {
            "Ready" | "Available" | "Healthy" => Some(is_true && generations.is_none_or(|(own, all)| own >= all)),
            "Stalled" | "Reconciling" | "Degraded" | "Failed" if is_true => Some(false),
            _ => None,
        }
    });

    let is_complete = |field: &str| status[field].as_u64().zip(replicas).map(|(count, wanted)| count >= wanted);
    let others = [
        is_complete("readyReplicas"),
        is_complete("updatedReplicas").filter(|is_updated| !is_updated),
        (replicas == Some(0)).then_some(true),
        matches!(text(status, "/phase"), "Degraded" | "Failed" | "Error").then_some(false),
    ];
    conditions.chain(others.into_iter().flatten()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sign_of_failure_outweighs_the_others_and_no_sign_is_no_evidence() {
        let available = json!([{"type": "Available", "status": "True"}]);
        for (status, expected) in [
            (json!({"conditions": available}), Some(true)),
            (json!({"readyReplicas": 2}), Some(true)),
            (json!({"conditions": available, "readyReplicas": 2, "updatedReplicas": 0}), Some(false)),
            (json!({"conditions": available, "phase": "Degraded"}), Some(false)),
            (json!({"state": "RUNNING", "updatedReplicas": 2}), None),
            (json!({"conditions": [{"type": "Ready", "status": "True", "observedGeneration": 2}]}), Some(false)),
            (json!({"conditions": [{"type": "Ready", "status": "True", "observedGeneration": 3}]}), Some(true)),
            (Value::Null, None),
        ] {
            assert_eq!(by_convention(&status, Some(3), Some(2)), expected, "{status}");
        }
    }
}
