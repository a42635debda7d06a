//! Fields of Kubernetes objects as JSON. An absent field reads as empty, 0 or false.

use serde_json::Value;

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn number(value: &Value) -> usize {
    value.as_u64().and_then(|number| usize::try_from(number).ok()).unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(crate) fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

pub(crate) fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

/// `NAMESPACE/NAME`, or `NAME` of a cluster-scoped object.
pub(crate) fn key(object: &Value) -> String {
    match namespace(object) {
        "" => name(object).to_owned(),
        namespace => format!("{namespace}/{}", name(object)),
    }
}

pub(crate) fn resource_version(object: &Value) -> u64 {
    text(&object["metadata"]["resourceVersion"]).parse().unwrap_or_default()
}

pub(crate) fn owners(object: &Value) -> impl Iterator<Item = &str> {
    items(&object["metadata"]["ownerReferences"]).iter().map(|owner| text(&owner["uid"]))
}

pub(crate) fn is_owned_by(object: &Value, owner: &Value) -> bool {
    owners(object).any(|own| own == uid(owner))
}

/// Whether the object is in the namespace of `selecting` and has all of `labels`, which must not be empty.
pub(crate) fn is_selected(object: &Value, selecting: &Value, labels: &Value) -> bool {
    let has = |(key, value): (&String, &Value)| object["metadata"]["labels"][key] == *value;
    namespace(object) == namespace(selecting) && labels.as_object().is_some_and(|labels| labels.iter().all(has))
}

/// The condition of this type, if its status is True.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    let is_it = |condition: &&Value| text(&condition["type"]) == kind && text(&condition["status"]) == "True";
    items(&object["status"]["conditions"]).iter().find(is_it)
}

pub(crate) fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

pub(crate) fn node_name(pod: &Value) -> &str {
    text(&pod["spec"]["nodeName"])
}

pub(crate) fn phase(pod: &Value) -> &str {
    text(&pod["status"]["phase"])
}

pub(crate) fn is_finished(pod: &Value) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

pub(crate) fn is_active(pod: &Value) -> bool {
    !is_deleting(pod) && !is_finished(pod)
}

pub(crate) fn is_available(pod: &Value) -> bool {
    is_active(pod) && condition(pod, "Ready").is_some()
}
