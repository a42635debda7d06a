//! A new pod gets the overhead and the placement of its runtime class: upstream's `RuntimeClass`.

use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_api::status::Status;
use quorate_apiserver_registry::core::pod_spec::resources::amount;
use quorate_apiserver_registry::display::{field, items_at};
use quorate_apiserver_storage::{Home, Storage};
use serde_json::{Map, Value};

use super::{AdmissionRequest, Operation, forbidden, put};

/// Merging compares each toleration with each other; a longer list keeps those that add nothing.
const MAX_MERGED: usize = 1024;

async fn class_of(request: &AdmissionRequest<'_>, pod: &Object, storage: &Storage) -> Result<Option<Object>, Status> {
    let Some(name) = pod.get("/spec/runtimeClassName").and_then(Value::as_str) else { return Ok(None) };
    if let Some(why) = super::unaddressable(name) {
        return Err(quorate_api::status::without_reason(why));
    }
    let class = super::find(storage, &Home::new("node.k8s.io", "runtimeclasses"), name).await?;
    class
        .map(Some)
        .ok_or_else(|| forbidden(request, Some(pod), &format!("pod rejected: RuntimeClass {} not found", quote(name))))
}

fn map_at(object: &Object, pointer: &str) -> Map<String, Value> {
    object.get(pointer).and_then(Value::as_object).cloned().unwrap_or_default()
}

pub(super) async fn mutate(request: &AdmissionRequest<'_>, pod: &mut Object, storage: &Storage) -> Result<(), Status> {
    let Some(class) = class_of(request, pod, storage).await? else { return Ok(()) };
    if class.get("/overhead").is_some() {
        let (given, fixed) = (map_at(pod, "/spec/overhead"), map_at(&class, "/overhead/podFixed"));
        let same = given.keys().eq(fixed.keys()) && given.values().map(amount).eq(fixed.values().map(amount));
        if !given.is_empty() && !same {
            let why = "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead";
            return Err(forbidden(request, Some(pod), why));
        }
        put(pod, "/spec/overhead", fixed)?;
    }
    if class.get("/scheduling").is_none() {
        return Ok(());
    }
    let mut selector = map_at(pod, "/spec/nodeSelector");
    for (key, value) in map_at(&class, "/scheduling/nodeSelector") {
        if let Some(own) = selector.insert(key.clone(), value.clone()).filter(|own| *own != value) {
            let [value, own] = [&value, &own].map(|text| text.as_str().unwrap_or_default());
            let why = format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {own}"
            );
            return Err(forbidden(request, Some(pod), &why));
        }
    }
    put(pod, "/spec/nodeSelector", selector)?;
    let all = [items_at(pod, "/spec/tolerations"), items_at(&class, "/scheduling/tolerations")].concat();
    put(pod, "/spec/tolerations", if all.len() > MAX_MERGED { all } else { widest(&all) })
}

/// The tolerations that no other one covers; of equal ones the first.
fn widest(all: &[Value]) -> Vec<Value> {
    let mut kept: Vec<Value> = Vec::new();
    for (index, one) in all.iter().enumerate() {
        let later = all[index..].iter().filter(|other| *other != one);
        if !kept.iter().chain(later).any(|other| other == one || covers(other, one)) {
            kept.push(one.clone());
        }
    }
    kept
}

fn covers(wide: &Value, narrow: &Value) -> bool {
    let same = |name: &str| field(wide, name) == field(narrow, name);
    let open = |name: &str| same(name) || field(wide, name).is_empty();
    let seconds = |of: &Value| of["tolerationSeconds"].as_i64().unwrap_or(i64::MAX);
    let taints = match field(wide, "operator") {
        "Exists" => open("key"),
        "" | "Equal" => same("key") && same("value") && field(narrow, "operator") == "Equal",
        _ => false,
    };
    taints && open("effect") && (field(wide, "effect") != "NoExecute" || seconds(narrow) <= seconds(wide))
}

/// Overhead comes from a class only.
pub(super) async fn validate(request: &AdmissionRequest<'_>, pod: &Object, storage: &Storage) -> Result<(), Status> {
    let has_overhead =
        request.operation == Operation::Create && request.is("", "pods") && pod.get("/spec/overhead").is_some();
    if has_overhead && class_of(request, pod, storage).await?.is_none_or(|class| class.get("/overhead").is_none()) {
        let why = "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead";
        return Err(forbidden(request, Some(pod), why));
    }
    Ok(())
}
