//! Annotations that have become fields of the pod spec. A field that is set wins.
//!
//! They are one of the old APIs, and no part of defaulting: without those APIs, a pod has only what its spec lists.

use quorate_api::object::Object;
use quorate_api::validate::ANNOTATIONS_MAX_BYTES;
use serde_json::Value;

use super::super::defaulting::{ensure, set, text};

const INIT_CONTAINERS: [&str; 2] =
    ["pod.beta.kubernetes.io/init-containers", "pod.alpha.kubernetes.io/init-containers"];
const INIT_CONTAINER_STATUSES: [&str; 2] =
    ["pod.beta.kubernetes.io/init-container-statuses", "pod.alpha.kubernetes.io/init-container-statuses"];
pub const SCHEDULER: &str = "scheduler.alpha.kubernetes.io/name";

/// Fills the fields of a pod that is being created, before it is defaulted and admitted.
pub fn fill_pod(pod: &mut Object) {
    // A controller copies its template's annotations, and the policies on its workload have seen only the fields.
    if pod.get("/metadata/ownerReferences/0").is_some() || pod.get("/metadata/annotations").is_none() {
        return;
    }

    let metadata = pod.get("/metadata").cloned();
    to_fields(metadata.as_ref(), ensure(pod.as_map_mut(), "spec"));
}

/// Removes the annotations about init containers from a pod, as upstream does, and returns a warning for each.
///
/// Templates keep theirs, which have no effect: a ReplicaSet that lost one would never match its stored Deployment.
pub fn drop_from_pod(pod: &mut Object) -> Vec<String> {
    let Some(notes) = pod.get_mut("/metadata/annotations").and_then(Value::as_object_mut) else { return Vec::new() };
    let dropped = INIT_CONTAINERS.into_iter().chain(INIT_CONTAINER_STATUSES).filter(|key| notes.remove(*key).is_some());

    dropped.map(|key| format!("metadata.annotations[{key}]: dropped, because of --legacy-apis=false")).collect()
}

/// Fills fields of `spec` from the annotations in `metadata`. Text that is no list of containers is left alone: it
/// meant nothing to old servers either.
pub(crate) fn to_fields(metadata: Option<&Value>, spec: &mut Value) {
    let Some(notes) = metadata.and_then(|metadata| metadata.get("annotations")) else { return };
    if text(spec, "schedulerName").is_empty() && !text(notes, SCHEDULER).is_empty() {
        set(spec, "schedulerName", text(notes, SCHEDULER).to_owned());
    }
    let unset = spec.get("initContainers").and_then(Value::as_array).is_none_or(Vec::is_empty);
    if !unset {
        return;
    }
    // Validation refuses a longer text, which could hold more containers than a body may.
    let texts = INIT_CONTAINERS.iter().map(|key| text(notes, key));
    let listed = texts
        .filter(|note| note.len() <= ANNOTATIONS_MAX_BYTES)
        .find_map(|note| serde_json::from_str::<Vec<Value>>(note).ok());
    if let Some(containers) = listed.filter(|list| !list.is_empty() && list.iter().all(Value::is_object)) {
        set(spec, "initContainers", containers);
    }
}

/// What a writer of such an annotation is told.
pub(crate) fn warnings(metadata: Option<&Value>, path: &str) -> Vec<String> {
    let Some(notes) = metadata.and_then(|metadata| metadata.get("annotations")) else { return Vec::new() };
    let fields = INIT_CONTAINERS.iter().map(|key| (*key, "initContainers")).chain([(SCHEDULER, "schedulerName")]);
    fields
        .filter(|(key, _)| !text(notes, key).is_empty())
        .map(|(key, field)| format!("{path}.annotations[{key}]: deprecated; use the \"{field}\" field instead"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn annotations_fill_unset_fields() {
        let metadata = json!({"annotations": {
            "pod.alpha.kubernetes.io/init-containers": "[{\"name\":\"first\",\"image\":\"busybox:1\"}]",
            "scheduler.alpha.kubernetes.io/name": "my-scheduler",
        }});
        let mut spec = json!({});
        to_fields(Some(&metadata), &mut spec);
        let filled =
            json!({"initContainers": [{"name": "first", "image": "busybox:1"}], "schedulerName": "my-scheduler"});
        assert_eq!(spec, filled);

        let mut set = json!({"initContainers": [{"name": "own"}], "schedulerName": "own"});
        to_fields(Some(&metadata), &mut set);
        assert_eq!(set, json!({"initContainers": [{"name": "own"}], "schedulerName": "own"}));

        assert_eq!(
            warnings(Some(&metadata), "metadata"),
            [
                "metadata.annotations[pod.alpha.kubernetes.io/init-containers]: deprecated; use the \"initContainers\" field instead",
                "metadata.annotations[scheduler.alpha.kubernetes.io/name]: deprecated; use the \"schedulerName\" field instead",
            ]
        );
    }

    #[test]
    fn the_annotations_of_a_template_name_no_containers() {
        let containers = |owners: Value| {
            let note = json!({"pod.beta.kubernetes.io/init-containers": r#"[{"name":"first"}]"#});
            let mut pod =
                Object::from_value(json!({"metadata": {"annotations": note, "ownerReferences": owners}})).unwrap();
            fill_pod(&mut pod);
            pod.get("/spec/initContainers").cloned()
        };

        assert_eq!(containers(json!([])), Some(json!([{"name": "first"}])));
        assert_eq!(containers(json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "u"}])), None);
    }

    #[test]
    fn text_that_lists_no_containers_is_left_alone() {
        let metadata = json!({"annotations": {"pod.beta.kubernetes.io/init-containers": "[1]"}});
        let mut spec = json!({});
        to_fields(Some(&metadata), &mut spec);
        assert_eq!(spec, json!({}));
    }

    #[test]
    fn an_overlong_annotation_is_not_read() {
        let note = format!("[{{}}]{}", " ".repeat(ANNOTATIONS_MAX_BYTES));
        let mut spec = json!({});
        to_fields(Some(&json!({"annotations": {"pod.beta.kubernetes.io/init-containers": note}})), &mut spec);
        assert_eq!(spec, json!({}));
    }
}
