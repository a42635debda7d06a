//! Pod: what may be created, what may change afterwards, and its row in a table.

mod claims;
mod ephemeral;
mod label_keys;
mod resize;
mod row;
pub mod static_pod;
mod status;
#[cfg(test)]
mod tests;
mod update;

use quorate_api::condition;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use serde_json::{Value, json};

use super::super::defaulting::{default_value, ensure, text};
use super::super::legacy::annotations;
use super::super::rules::{At, Errors};
use super::super::strategy::{Generation, Strategy};
use super::pod_spec::{self, Owner, defaults, pod_resources, profiles, qos, template, warnings};

pub(crate) use ephemeral::validate_update as validate_ephemeral_containers;
pub use resize::narrow as narrow_resize;
pub(crate) use resize::validate as validate_resize;

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    default,
    prepare_create,
    prepare_update,
    validate_create,
    validate_update: update::validate,
    warnings: |new, old| {
        let mut all = warnings::pod(new, old);
        if old.is_none() {
            all.extend(annotations::warnings(new.as_map().get("metadata"), "metadata"));
        }
        all
    },
    prepare_status: status::prepare,
    validate_status: status::validate,
    status_warnings: status::warnings,
    columns: row::COLUMNS,
    cells: row::cells,
    row_condition: row::condition,
    field_labels,
    generation: Generation::OnSpecChange,
    guards: Some(crate::ledger::guards),
    guards_only_read: true,
    graceful_delete: Some(grace_seconds),
    return_deleted_object: true,
    ..Strategy::DEFAULT
};

fn default(pod: &mut Object) {
    let spec = ensure(pod.as_map_mut(), "spec");
    defaults::spec(spec);
    defaults::pod_only(spec);
    status::default(pod);
}

fn prepare_create(pod: &mut Object) {
    label_keys::merge(pod);
    let now = pod.get("/metadata/creationTimestamp").cloned();
    let spec = ensure(pod.as_map_mut(), "spec");
    defaults::service_account(spec);
    pod_resources::complete(spec);
    let class = qos::class(spec);
    let gated = spec.get("schedulingGates").and_then(Value::as_array).is_some_and(|gates| !gates.is_empty());
    let mut status = json!({"phase": "Pending", "qosClass": class});
    if gated {
        let message = "Scheduling is blocked due to non-empty scheduling gates";
        status["conditions"] = json!([condition::new("PodScheduled", "False", "SchedulingGated", message, now)]);
    }
    pod.as_map_mut().insert("status".to_owned(), status);
}

fn prepare_update(new: &mut Object, old: &Object) {
    let spec = ensure(new.as_map_mut(), "spec");
    defaults::service_account(spec);
    // A client that does not know the pod's own resources leaves them out, and does not mean to take them away.
    if let Some(resources) = old.get("/spec/resources") {
        default_value(spec, "resources", resources.clone());
    }
}

fn validate_create(pod: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    whole(pod, &mut errors);
    let spec = At::top(pod, "spec");
    if !spec.field("ephemeralContainers").is_empty() {
        errors.forbidden(&spec.field("ephemeralContainers"), "cannot be set on create");
    }
    if !spec.field("nodeName").is_empty() && !spec.field("schedulingGates").is_empty() {
        errors.forbidden(&spec.field("nodeName"), "cannot be set until all schedulingGates have been cleared");
    }
    profiles::match_fields(&At::top(pod, "metadata").field("annotations"), &spec, &mut errors);
    errors.into_vec()
}

fn known_annotations(pod: &Object, errors: &mut Errors) {
    template::pod_annotations(&At::top(pod, "metadata").field("annotations"), &At::top(pod, "spec"), errors);
}

/// What every stored pod satisfies.
fn whole(pod: &Object, errors: &mut Errors) {
    let spec = At::top(pod, "spec");
    known_annotations(pod, errors);
    let owner = Owner::Pod { name: pod.name(), mirror: pod.annotation(template::MIRROR).is_some() };
    pod_spec::validate(&spec, owner, errors);
    tokens_have_an_account(&spec, errors);
    for container in spec.field("containers").items().chain(spec.field("initContainers").items()) {
        pod_spec::image_whitespace(&container, errors);
    }
}

fn tokens_have_an_account(spec: &At<'_>, errors: &mut Errors) {
    if !spec.field("serviceAccountName").is_empty() {
        return;
    }
    for volume in spec.field("volumes").items() {
        for source in volume.field("projected").field("sources").items() {
            let token = source.field("serviceAccountToken");
            if token.is_set() {
                errors.forbidden(&token, "must not be specified when serviceAccountName is not set");
            }
        }
    }
}

fn field_labels(pod: &Object) -> Vec<(&'static str, String)> {
    let empty = Value::Null;
    let (spec, status) = (pod.get("/spec").unwrap_or(&empty), pod.get("/status").unwrap_or(&empty));
    let host_network = spec.get("hostNetwork").and_then(Value::as_bool).unwrap_or_default();
    let ip = text(status, "podIP");
    vec![
        ("spec.nodeName", text(spec, "nodeName").to_owned()),
        ("spec.host", text(spec, "nodeName").to_owned()),
        ("spec.restartPolicy", text(spec, "restartPolicy").to_owned()),
        ("spec.schedulerName", text(spec, "schedulerName").to_owned()),
        ("spec.serviceAccountName", text(spec, "serviceAccountName").to_owned()),
        ("spec.hostNetwork", host_network.to_string()),
        ("status.phase", text(status, "phase").to_owned()),
        ("status.podIP", ip.to_owned()),
        // Upstream accepts this selector and gives it no value.
        ("status.podIPs", String::new()),
        ("status.nominatedNodeName", text(status, "nominatedNodeName").to_owned()),
    ]
}

/// How long the node may take to end the pod; nothing to wait for where nothing runs.
fn grace_seconds(pod: &Object, wish: Option<i64>) -> i64 {
    let phase = pod.get("/status/phase").and_then(Value::as_str).unwrap_or_default();
    let assigned = pod.get("/spec/nodeName").and_then(Value::as_str).is_some_and(|node| !node.is_empty());
    if !assigned || matches!(phase, "Failed" | "Succeeded") {
        return 0;
    }
    let own = pod.get("/spec/terminationGracePeriodSeconds").and_then(Value::as_i64);
    let seconds = wish.or(own).unwrap_or_default();
    if seconds < 0 { 1 } else { seconds }
}
