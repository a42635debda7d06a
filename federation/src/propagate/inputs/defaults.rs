//! Finds the fields of a template that only the hub's defaulting has set, so that a copy can leave them to its member.
//!
//! Field ownership alone cannot tell: a client that creates or updates an object also owns its defaults. So a field counts
//! if it has its default value, unless a server-side apply or `kubectl apply` is known to have sent it.
//!
//! Only defaults that depend on no other field are listed. A member keeps the defaults that it has set, so an update
//! strategy or an image pull policy that was left to it would be stale, or invalid, after a later edit.

use std::sync::{Arc, LazyLock};

use serde_json::{Value, json};

use super::kinds::{self, Kind};
use super::ownership;
use super::template::POD_SECURITY;
use crate::client::items;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// A newline, which charts write where a controller in the cluster is to inject a CA.
const CA_PLACEHOLDER: &str = "Cg==";

/// Each a JSON pointer, in which `*` stands for every item of a list, and its default.
pub(crate) type Table = Vec<(String, Value)>;
/// JSON pointers into one template.
pub(crate) type Defaulted = Arc<[Box<str>]>;

static BY_KIND: LazyLock<Value> = LazyLock::new(|| {
    let webhooks = json!({"webhooks": {"*": {
        "failurePolicy": "Fail", "matchPolicy": "Equivalent", "timeoutSeconds": 10, "reinvocationPolicy": "Never",
        "namespaceSelector": {}, "objectSelector": {}, "clientConfig": {"caBundle": CA_PLACEHOLDER},
    }}});
    json!({
        "deployment.apps": {"spec": {"revisionHistoryLimit": 10, "progressDeadlineSeconds": 600}},
        "statefulset.apps": {"spec": {"revisionHistoryLimit": 10, "podManagementPolicy": "OrderedReady"}},
        "daemonset.apps": {"spec": {"revisionHistoryLimit": 10}},
        "job.batch": {"spec": {
            "suspend": false, "parallelism": 1, "backoffLimit": 6, "completionMode": "NonIndexed",
            "manualSelector": false, "podReplacementPolicy": "TerminatingOrFailed",
        }},
        "cronjob.batch": {"spec": {
            "suspend": false, "concurrencyPolicy": "Allow", "successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1,
        }},
        "pod": {"spec": {"enableServiceLinks": true}},
        "service": {"spec": {
            "type": "ClusterIP", "sessionAffinity": "None", "externalTrafficPolicy": "Cluster",
            "internalTrafficPolicy": "Cluster", "allocateLoadBalancerNodePorts": true,
        }},
        "persistentvolumeclaim": {"spec": {"volumeMode": "Filesystem"}},
        "horizontalpodautoscaler.autoscaling": {"spec": {"minReplicas": 1}},
        "storageclass.storage.k8s.io": {"volumeBindingMode": "Immediate"},
        "csidriver.storage.k8s.io": {"spec": {
            "attachRequired": true, "podInfoOnMount": false, "storageCapacity": false, "requiresRepublish": false,
            "seLinuxMount": false, "preventPodSchedulingIfMissing": false, "fsGroupPolicy": "ReadWriteOnceWithFSType",
        }},
        kinds::DEFINITION: {"spec": {"conversion": {"webhook": {"clientConfig": {"caBundle": CA_PLACEHOLDER}}}}},
        kinds::MUTATING_WEBHOOKS: webhooks,
        kinds::VALIDATING_WEBHOOKS: webhooks,
    })
});

fn pod_defaults() -> Value {
    let probe = json!({"timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3});
    let containers = json!({"*": {
        "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File", "resources": {},
        "livenessProbe": probe, "readinessProbe": probe, "startupProbe": probe,
    }});
    json!({
        "dnsPolicy": "ClusterFirst", "restartPolicy": "Always", "schedulerName": "default-scheduler",
        "terminationGracePeriodSeconds": 30, "securityContext": {}, "containers": containers, "initContainers": containers,
    })
}

/// `definitions` has the schema of a custom kind.
pub(crate) fn table(kind: &Kind, definitions: &[Arc<Value>]) -> Table {
    let mut table = Table::new();
    if let Some(name) = &kind.definition {
        let version = kind.resource.api_version.rsplit('/').next().unwrap_or_default();
        let own = definitions.iter().filter(|definition| definition["metadata"]["name"] == **name);
        for served in own.flat_map(|definition| items(definition, "/spec/versions")).filter(|it| it["name"] == version)
        {
            add_schema(&mut table, "/spec", &served["schema"]["openAPIV3Schema"]["properties"]["spec"]);
        }
    } else if let Some(defaults) = BY_KIND.get(&*kind.id) {
        add_leaves(&mut table, "", defaults);
    }
    if let Some(pointer) = kinds::pod_spec(&kind.id) {
        add_leaves(&mut table, pointer, &pod_defaults());
    }
    table.retain(|(pointer, _)| Some(pointer) != kind.replicas.as_ref());
    table
}

fn add_leaves(table: &mut Table, pointer: &str, defaults: &Value) {
    match defaults.as_object().filter(|fields| !fields.is_empty()) {
        Some(fields) => fields.iter().for_each(|(name, value)| add_leaves(table, &format!("{pointer}/{name}"), value)),
        None => table.push((pointer.to_owned(), defaults.clone())),
    }
}

fn add_schema(table: &mut Table, pointer: &str, schema: &Value) {
    if matches!(schema["default"], Value::Bool(_) | Value::Number(_) | Value::String(_)) {
        table.push((pointer.to_owned(), schema["default"].clone()));
    }
    let properties = schema["properties"].as_object().into_iter().flatten();
    for (name, property) in properties.filter(|(name, _)| !name.contains(['/', '~', '*'])) {
        add_schema(table, &format!("{pointer}/{name}"), property);
    }
    // Any other list is owned as a whole, and an item needs its keys.
    if schema["x-kubernetes-list-type"] == "map" {
        add_schema(table, &format!("{pointer}/*"), &schema["items"]);
        for key in items(schema, "/x-kubernetes-list-map-keys").iter().filter_map(Value::as_str) {
            table.retain(|(known, _)| *known != format!("{pointer}/*/{key}"));
        }
    }
}

/// `object` is the hub's own, with its `managedFields`.
pub(crate) fn find(table: &Table, kind: &str, object: &Value) -> Defaulted {
    if kind == kinds::NAMESPACE && object["metadata"]["labels"][POD_SECURITY].is_null() {
        return [format!("/metadata/labels/{}", POD_SECURITY.replace('/', "~1")).into()].into();
    }

    let mut found = Vec::new();
    for (pattern, default) in table {
        expand(object, pattern, String::new(), default, &mut found);
    }
    if found.is_empty() {
        return Defaulted::default();
    }
    let last_applied = object["metadata"]["annotations"][LAST_APPLIED].as_str().unwrap_or_default();
    let last_applied: Value = serde_json::from_str(last_applied).unwrap_or_default();
    let applies = items(object, "/metadata/managedFields").iter().filter(|entry| entry["operation"] == "Apply");
    let spec = &object["spec"];
    found.retain(|pointer| {
        // A Job without these fields would get other defaults.
        let is_needed = kind == "job.batch"
            && (pointer == "/spec/parallelism" && spec["completions"].is_null()
                || pointer == "/spec/backoffLimit" && !spec["backoffLimitPerIndex"].is_null());
        let is_applied = applies.clone().any(|entry| ownership::owns(&entry["fieldsV1"], object, pointer));
        pointer.ends_with("/caBundle") || !is_needed && !is_applied && last_applied.pointer(pointer).is_none()
    });
    found.into_iter().map(Box::from).collect()
}

fn expand(object: &Value, pattern: &str, prefix: String, default: &Value, found: &mut Vec<String>) {
    match pattern.split_once("/*") {
        Some((list, rest)) => {
            for (index, item) in items(object, list).iter().enumerate() {
                expand(item, rest, format!("{prefix}{list}/{index}"), default, found);
            }
        }
        None => found.extend((object.pointer(pattern) == Some(default)).then(|| prefix + pattern)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaulted(id: &str, object: &Value) -> Vec<String> {
        let kind = Kind::built_in().into_iter().find(|kind| &*kind.id == id).unwrap();
        let mut found: Vec<_> = find(&table(&kind, &[]), id, object).iter().map(ToString::to_string).collect();
        found.sort();
        found
    }

    #[test]
    fn a_field_with_its_default_is_the_hubs_unless_a_user_is_known_to_have_written_it() {
        let container = |name| json!({"name": name, "terminationMessagePolicy": "File", "imagePullPolicy": "Always"});
        let pod = json!({"spec": {"dnsPolicy": "None", "containers": [container("a"), container("b")]}});
        let mut job = json!({"spec": {"suspend": false, "parallelism": 1, "completions": 1, "template": pod}});
        let policy = |index| format!("/spec/template/spec/containers/{index}/terminationMessagePolicy");
        assert_eq!(defaulted("job.batch", &job), ["/spec/parallelism", "/spec/suspend", &policy(0), &policy(1)]);

        let containers = json!({r#"k:{"name":"b"}"#: {"f:terminationMessagePolicy": {}}});
        let applied = json!({"f:spec": {"f:template": {"f:spec": {"f:containers": containers}}}});
        let created = json!({"f:spec": {"f:parallelism": {}}});
        job["metadata"] = json!({
            "annotations": {LAST_APPLIED: r#"{"spec": {"suspend": false}}"#},
            "managedFields": [{"operation": "Apply", "fieldsV1": applied}, {"operation": "Update", "fieldsV1": created}],
        });
        assert_eq!(defaulted("job.batch", &job), ["/spec/parallelism", &policy(0)]);
        job["spec"]["completions"] = Value::Null;
        assert_eq!(defaulted("job.batch", &job), [policy(0)], "a work queue must stay one");
    }

    #[test]
    fn a_custom_resource_has_the_defaults_of_its_schema_but_keeps_its_replicas_and_list_keys() {
        let port = json!({"properties": {"protocol": {"default": "TCP"}, "tls": {"default": false}}});
        let ports = json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["protocol"], "items": port});
        let spec = json!({"properties": {"size": {"default": 1}, "paused": {"default": false}, "ports": ports}});
        let version = json!({
            "name": "v1", "served": true, "schema": {"openAPIV3Schema": {"properties": {"spec": spec}}},
            "subresources": {"scale": {"specReplicasPath": ".spec.size"}},
        });
        let definition = Arc::new(json!({
            "metadata": {"name": "caches.example.com"}, "spec": {"group": "example.com", "versions": [version]},
            "status": {"conditions": [{"type": "Established", "status": "True"}]},
        }));
        let mut table = table(&Kind::custom(&definition).unwrap(), &[Arc::clone(&definition)]);
        table.sort_by(|left, right| left.0.cmp(&right.0));
        assert_eq!(table, [("/spec/paused".to_owned(), json!(false)), ("/spec/ports/*/tls".to_owned(), json!(false))]);
    }
}
