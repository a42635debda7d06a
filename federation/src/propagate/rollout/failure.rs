//! Shows a failed rollout in the status of the objects that it changed. Pure.
//!
//! kubectl, Flux and Argo CD read a status only once its generation is observed. After a rollback the copies are
//! healthy, so a status that claims the failed generation must also deny success in every field that these tools read.

use quorate_api::condition;
use serde_json::{Value, json};

use crate::client::{items, text};
use crate::propagate::inputs::kinds;
use crate::propagate::inputs::template::{Template, remove};

/// Starts the message of each condition that is written here.
const PREFIX: &str = "staged rollout: ";

fn is_own(condition: &Value) -> bool {
    text(condition, "/message").starts_with(PREFIX)
}

/// The hub's status without the failure that it shows, if it shows one. A retry of the same generation then counts as
/// observed only when all clusters have it.
pub(in crate::propagate) fn without_failure(template: &Template, status: &Value) -> Option<Value> {
    let conditions = items(status, "/conditions");
    let mut earlier = conditions.iter().any(is_own).then(|| status.clone())?;

    earlier["conditions"] = conditions.iter().filter(|condition| !is_own(condition)).cloned().collect();
    if conditions.iter().all(is_own) {
        remove(&mut earlier, "/conditions");
    }
    set_generation(&mut earlier, (template.generation - 1).max(0));
    Some(earlier)
}

/// `failure` is a message and a time.
pub(in crate::propagate) fn show_failure(template: &Template, status: &mut Value, failure: Option<(String, String)>) {
    let Some((message, time)) = failure.filter(|_| status.is_object()) else { return };
    let message = format!("{PREFIX}{message}");
    let condition = |kind: &str, value: &str| condition::new(kind, value, "ProgressDeadlineExceeded", &message, &*time);

    let mut failed = condition("Stalled", "True");
    match &*template.kind.id {
        "deployment.apps" => {
            failed = condition("Progressing", "False");
            failed["lastUpdateTime"] = json!(time);
        }
        kinds::STATEFUL_SET => {
            remove(status, "/updatedReplicas");
            status["updateRevision"] = json!(format!("{}-failed", template.key.name));
        }
        "daemonset.apps" => remove(status, "/updatedNumberScheduled"),
        "replicaset.apps" | "replicationcontroller" => set_condition(status, condition("ReplicaFailure", "True")),
        _ if template.kind.definition.is_some() => return show_on_custom(status, template.generation, &condition),
        _ => return,
    }
    set_condition(status, failed);
    status["observedGeneration"] = json!(template.generation);
}

/// Uses only the fields that the operator writes, since the schema may have no others.
fn show_on_custom(status: &mut Value, generation: i64, condition: &dyn Fn(&str, &str) -> Value) {
    let conditions = items(status, "/conditions").to_vec();
    let Some(model) = conditions.first() else { return };
    let like_the_operators = |kind: &str, value: &str| {
        let mut own = condition(kind, value);
        for field in ["lastUpdateTime", "observedGeneration"].into_iter().filter(|field| !model[*field].is_null()) {
            own[field] = model[field].clone();
        }
        set_generation(&mut own, generation);
        own
    };

    set_condition(status, like_the_operators("Stalled", "True"));
    if conditions.iter().any(|condition| condition["type"] == "Ready") {
        set_condition(status, like_the_operators("Ready", "False"));
        set_generation(status, generation);
    }
    // The phases of Argo Rollouts.
    if matches!(text(status, "/phase"), "Healthy" | "Degraded") {
        status["phase"] = json!("Degraded");
        set_generation(status, generation);
    }
}

/// Puts it first, since Flux stops at the first condition that it knows.
fn set_condition(status: &mut Value, condition: Value) {
    let mut conditions = items(status, "/conditions").to_vec();
    conditions.retain(|other| other["type"] != condition["type"]);
    conditions.insert(0, condition);
    status["conditions"] = Value::Array(conditions);
}

/// Keeps the field absent, or a string, as the operator has it.
fn set_generation(holder: &mut Value, generation: i64) {
    if let Some(field) = holder.get_mut("observedGeneration") {
        *field = if field.is_string() { json!(generation.to_string()) } else { json!(generation) };
    }
}
