//! The bodies of the measured requests. A change here needs a new baseline.

use serde_json::{Value, json};

pub(crate) const NODE: &str = "node-1";
const TIME: &str = "2026-01-01T00:00:00Z";

pub(crate) fn pod_name(number: usize) -> String {
    format!("web-7c5ddbdf54-{number:06}")
}

/// The pod of `quorate-bench pods`.
pub(crate) fn pod(number: usize) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": pod_name(number),
            "labels": {"app": "web", "pod-template-hash": "7c5ddbdf54", "tier": format!("t{}", number % 10)},
            "annotations": {"example.com/checksum": format!("{number:064x}")},
        },
        "spec": pod_spec(number),
    })
}

fn pod_spec(number: usize) -> Value {
    json!({
        "automountServiceAccountToken": false,
        "containers": [{
            "name": "web",
            "image": "registry.example.com/web:1.25.3",
            "ports": [{"name": "http", "containerPort": 80}],
            "env": [{"name": "MODE", "value": "production"}, {"name": "NUMBER", "value": number.to_string()}],
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
            "readinessProbe": {"httpGet": {"path": "/healthz", "port": 80}, "periodSeconds": 5},
            "volumeMounts": [{"name": "cache", "mountPath": "/var/cache/web"}],
        }],
        "volumes": [{"name": "cache", "emptyDir": {}}],
    })
}

pub(crate) fn deployment(version: usize) -> Value {
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web"},
        "spec": {
            "replicas": 3,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod_spec(version)},
        },
    })
}

pub(crate) fn node() -> Value {
    let resources = json!({"cpu": "1000", "memory": "1000Gi", "pods": "1000"});
    json!({"metadata": {"name": NODE}, "status": {"capacity": resources, "allocatable": resources}})
}

pub(crate) fn binding(number: usize) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": pod_name(number)},
        "target": {"kind": "Node", "name": NODE},
    })
}

/// The strategic merge patch with which a node reports that a pod runs.
pub(crate) fn running(number: usize) -> Value {
    let condition =
        |kind| json!({"type": kind, "status": "True", "lastTransitionTime": TIME, "reason": null, "message": null});
    let conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"];
    let address = format!("10.42.0.{}", number % 250 + 2);

    json!({
        "status": {
            "phase": "Running",
            "conditions": conditions.map(condition),
            "startTime": TIME,
            "hostIP": "192.0.2.1",
            "hostIPs": [{"ip": "192.0.2.1"}, {"$patch": "replace"}],
            "podIP": address,
            "podIPs": [{"ip": address}, {"$patch": "replace"}],
            "containerStatuses": [{
                "name": "web",
                "image": "registry.example.com/web:1.25.3",
                "imageID": format!("registry.example.com/web@sha256:{:064x}", 1),
                "containerID": format!("containerd://{number:064x}"),
                "ready": true,
                "started": true,
                "restartCount": 0,
                "state": {"running": {"startedAt": TIME}},
            }],
        },
    })
}

pub(crate) fn lease() -> Value {
    let spec = json!({"holderIdentity": NODE, "leaseDurationSeconds": 40, "renewTime": renew_time(0)});
    json!({"metadata": {"name": NODE}, "spec": spec})
}

pub(crate) fn renewal(number: usize) -> Value {
    json!({"spec": {"renewTime": renew_time(number + 1)}})
}

fn renew_time(microsecond: usize) -> String {
    format!("2026-01-01T00:00:00.{microsecond:06}Z")
}
