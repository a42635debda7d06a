//! `pods/binding`: a pod gets its node, in one transaction with the node's ledger and the binding guards.

mod claims;
mod commit;
pub(crate) mod gang;

use std::sync::Arc;

use http::Response;
use quorate_api::condition;
use quorate_api::field::{FieldError, FieldPath, aggregate};
use quorate_api::name::{GroupResource, Gvk};
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_api::validate;
use quorate_apiserver_admission::{Plugin, topology_labels};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_registry::Row;
use serde_json::Value;

use crate::call::Call;
use crate::verb::options::WriteOptions;
use crate::verb::write::Door;
use crate::{decode, respond};

/// What the binding changes has been checked here. The pod's place is no wish of its owner's, so its generation stays.
const BOUND: Door = Door { narrow: |_, _| {}, validate: |_, _| Vec::new(), counts_as_change: false };

/// `row` is that of pods, or of the old door: a binding posted by itself, naming its pod.
pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    let options = WriteOptions::parse(&call.query, "CreateOptions")?;
    let body = call.read_body().await?;
    let binding = decode::object(call, &body, &Gvk::new("", "v1", "Binding"), options.field_validation)?;
    let binding = admitted(call, row, binding, options.dry_run).await?;
    commit::bind(call, &[binding], &[], options.dry_run).await?;
    Ok(respond::status(&Status::success(201)))
}

async fn admitted(call: &Call, row: &Row, mut binding: Object, dry_run: bool) -> Result<Object, Status> {
    let name = if call.info.name.is_empty() { binding.name().to_owned() } else { call.info.name.clone() };
    super::check_namespace(call, &binding)?;
    if binding.name() != name {
        return Err(Status::bad_request("name in URL does not match name in Binding object"));
    }
    if text(&binding, "/target/kind") == "Node" {
        let node = text(&binding, "/target/name").to_owned();
        if call.server.settings().plugins.is_on(Plugin::PodTopologyLabels) {
            topology_labels::label(&mut binding, &node, call.server.storage()).await?;
        }
    }
    super::admit::posted(call, row, &mut binding, dry_run).await?;
    check(&binding)?;
    if name.is_empty() {
        return Err(Status::bad_request("Name parameter required."));
    }
    // A mutator may not turn it to another pod.
    binding.set_name(&name);
    Ok(binding)
}

fn check(binding: &Object) -> Result<(), Status> {
    let target = FieldPath::new("target");
    let mut errors = Vec::new();
    let kind = text(binding, "/target/kind");
    if !matches!(kind, "" | "Node") {
        errors.push(FieldError::not_supported(&target.child("kind"), kind, &["Node", "<empty>"]));
    }
    if text(binding, "/target/name").is_empty() {
        errors.push(FieldError::required(&target.child("name"), ""));
    } else if errors.is_empty() {
        let node = text(binding, "/target/name");
        errors = validate::invalid_each(&target.child("name"), node, validate::dns1123_subdomain(node));
    }
    aggregate(&errors).map_or(Ok(()), |message| Err(quorate_api::status::without_reason(message)))
}

/// The pod on its node.
fn bound(old: &Object, binding: &Object, now: Time) -> Result<Object, Status> {
    let door = GroupResource::new("", "pods/binding");
    let conflict = |why: String| Err(Status::conflict(&door, old.name(), why));
    let name = old.name();
    if let Some(uid) = binding.uid().filter(|uid| Some(*uid) != old.uid()) {
        let own = old.uid().unwrap_or_default();
        return Err(unmet(old, "UID", uid, own));
    }
    let [wanted, own] = [binding, old].map(|object| text(object, "/metadata/resourceVersion"));
    if !wanted.is_empty() && wanted != own {
        return Err(unmet(old, "ResourceVersion", wanted, own));
    }
    if old.is_deleting() {
        return conflict(format!("pod {name} is being deleted, cannot be assigned to a host"));
    }
    let node = text(old, "/spec/nodeName");
    if !node.is_empty() {
        return conflict(format!("pod {name} is already assigned to node {node:?}"));
    }
    if old.get("/spec/schedulingGates").and_then(Value::as_array).is_some_and(|gates| !gates.is_empty()) {
        return conflict(format!("pod {name} has non-empty .spec.schedulingGates"));
    }
    let mut new = old.clone();
    new.set("/spec/nodeName", text(binding, "/target/name")).map_err(Status::internal)?;
    for (key, value) in binding.annotations().iter() {
        new.set_annotation(key, value);
    }
    for (key, value) in binding.labels().iter() {
        new.set_label(key, value);
    }
    // Whatever node was meant for it before: readers must not take that for a plan still.
    new.remove("/status/nominatedNodeName");
    set_condition(&mut new, condition::bare("PodScheduled", "True", now))?;

    Ok(new)
}

fn unmet(pod: &Object, what: &str, wanted: &str, own: &str) -> Status {
    let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name());
    let why = format!(
        "StorageError: invalid object, Code: 4, Key: /registry/pods/{namespace}/{name}, ResourceVersion: 0, \
         AdditionalErrorMsg: Precondition failed: {what} in precondition: {wanted}, {what} in object meta: {own}"
    );
    Status::conflict(&GroupResource::new("", "pods"), name, why)
}

pub(super) fn set_condition(pod: &mut Object, new: Value) -> Result<(), Status> {
    let mut conditions = pod.get("/status/conditions").and_then(Value::as_array).cloned().unwrap_or_default();
    condition::set(&mut conditions, new);
    pod.set("/status/conditions", conditions).map_err(Status::internal)
}

fn text<'a>(object: &'a Object, place: &str) -> &'a str {
    object.get(place).and_then(Value::as_str).unwrap_or_default()
}
