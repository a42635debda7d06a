//! From client-side to server-side apply: what kubectl noted in an annotation is its own to apply.

use serde_json::{Map, Value};

use super::check::check;
use super::collect::paths_of;
use super::compare::Difference;
use super::{Applied, FieldSet, Shape};
use crate::codec::json::escaped_as_go;
use crate::validate::ANNOTATIONS_MAX_BYTES;

/// The only manager that the annotation speaks for.
pub(super) const KUBECTL: &str = "kubectl";
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

fn annotation(object: &Map<String, Value>) -> Option<&str> {
    object.get("metadata")?.get("annotations")?.get(ANNOTATION)?.as_str().filter(|text| !text.is_empty())
}

/// The fields of the configuration that was applied last, as far as the live object still has them so. `None` without
/// such a configuration in this version.
pub(super) fn allowed(live: &Map<String, Value>, shape: Shape<'_>, api_version: &str) -> Option<FieldSet> {
    let last: Value = serde_json::from_str(annotation(live)?).ok()?;
    if last.get("apiVersion").and_then(Value::as_str) != Some(api_version) {
        return None;
    }
    check(&last, shape).ok()?;
    let difference = Difference::between(last.as_object()?, live, shape);
    let applied = paths_of(&last, shape);
    Some(applied.difference(&difference.written()).difference(&difference.removed))
}

/// Keeps the annotation true, for clients that go on applying by it.
pub(super) fn renew(applied: &mut Applied, live: &Map<String, Value>, config: &Value) {
    let current = applied.object.as_ref().unwrap_or(live);
    if annotation(current).is_none() {
        return;
    }
    let mut object = current.clone();
    let annotations = object.get_mut("metadata").and_then(|metadata| metadata.get_mut("annotations"));
    let Some(Value::Object(annotations)) = annotations else { return };
    let mut config = config.clone();
    if let Some(Value::Object(given)) = config.pointer_mut("/metadata/annotations") {
        given.remove(ANNOTATION);
    }
    annotations.insert(ANNOTATION.to_owned(), Value::from(escaped_as_go(&config.to_string()) + "\n"));
    if bytes(annotations) > ANNOTATIONS_MAX_BYTES {
        annotations.remove(ANNOTATION);
    }
    if object != *current {
        applied.object = Some(object);
    }
}

fn bytes(annotations: &Map<String, Value>) -> usize {
    annotations.iter().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum()
}
