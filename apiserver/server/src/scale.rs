//! The Scale of an object, and the object that a Scale asks for.

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::name::GroupKind;
use quorate_api::object::{Object, StringMap};
use quorate_api::selector::{LabelSelector, SelectorError};
use quorate_api::status::Status;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::custom::ScalePaths;
use quorate_apiserver_registry::display::{number_at, text_at};
use serde_json::{Map, Value, json};

pub(crate) const REPLICAS: &str = "/spec/replicas";

pub(crate) fn paths(row: &Row) -> Option<&ScalePaths> {
    row.custom.as_ref()?.spec.scale.as_ref()
}

pub(crate) fn replicas_pointer(row: &Row) -> String {
    paths(row).map_or_else(|| REPLICAS.to_owned(), |paths| ScalePaths::pointer(&paths.spec_replicas_path))
}

/// The object with the replicas that the scale asks for.
pub(crate) fn scaled(row: &Row, old: &Object, scale: &Object) -> Result<Object, Status> {
    let replicas = scale.get_i64(REPLICAS).ok().flatten().unwrap_or(0);
    // A custom object is validated where it has its replicas.
    if replicas < 0 && row.custom.is_none() {
        let path = FieldPath::new("spec").child("replicas");
        let error = FieldError::invalid(&path, replicas, "must be greater than or equal to 0");
        return Err(Status::invalid(&GroupKind::new("autoscaling", "Scale"), scale.name(), &[error]));
    }
    let mut new = old.clone();
    new.set(&replicas_pointer(row), replicas).map_err(Status::internal)?;
    // A scale that names a version is judged by it, as any update.
    new.set_resource_version(scale.resource_version().or(old.resource_version()));
    if scale.uid().is_some() {
        new.set_uid(scale.uid());
    }
    Ok(new)
}

pub(crate) fn scale_of(row: &Row, object: &Object) -> Result<Value, Status> {
    let mut metadata = Map::new();
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = object.metadata().and_then(|metadata| metadata.get(field)) {
            metadata.insert(field.to_owned(), value.clone());
        }
    }
    let wanted = number_at(object, &replicas_pointer(row));
    let current = number_at(
        object,
        &ScalePaths::pointer(paths(row).map_or(".status.replicas", |paths| &paths.status_replicas_path)),
    );
    let mut spec = Map::new();
    if wanted != 0 {
        spec.insert("replicas".to_owned(), wanted.into());
    }
    let mut status = json!({"replicas": current});
    let selector = match paths(row) {
        Some(paths) => Ok(text_at(object, &ScalePaths::pointer(&paths.label_selector_path)).to_owned()),
        None => selector_text(object.get("/spec/selector")),
    };
    let unread =
        |error: SelectorError| Status::internal(format!("the selector of {} cannot be read: {error}", object.name()));
    let selector = selector.map_err(unread)?;
    if !selector.is_empty() {
        status["selector"] = selector.into();
    }
    Ok(json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": metadata, "spec": spec, "status": status}))
}

/// A label selector in text form; a replication controller's is a plain map.
fn selector_text(selector: Option<&Value>) -> Result<String, SelectorError> {
    let Some(Value::Object(map)) = selector else { return Ok(String::new()) };
    let has = |part: &str| map.get(part).is_some_and(|part| !part.is_string());
    if has("matchLabels") || has("matchExpressions") {
        return LabelSelector::from_json(selector).map(|selector| selector.to_string());
    }
    Ok(LabelSelector::from_map(StringMap::of(map)).to_string())
}
