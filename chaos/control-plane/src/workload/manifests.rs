//! The objects of the workloads. A simulated node has 64 CPUs.

use quorate_federation::cluster::{API_VERSION as FEDERATION, KUBECONFIG_KEY, NAMESPACE as FEDERATION_NAMESPACE};
use serde_json::{Value, json};

use super::{AT_MOST_ONE, DIVIDED, LIMITED, NAMESPACE, SECOND_SCHEDULER};
use crate::object::{self, text};

pub(super) const GANG_SIZE: u32 = 3;
/// On a Cluster: the simulated cluster behind it, whatever name it has joined under.
pub(super) const SITE_LABEL: &str = "site";

/// The path under which the object is created.
pub(super) fn collection(object: &Value) -> String {
    let root = match text(&object["apiVersion"]) {
        "v1" => "/api/v1".to_owned(),
        grouped => format!("/apis/{grouped}"),
    };
    let kind = text(&object["kind"]).to_lowercase();
    let plural = format!("{kind}{}", if kind.ends_with('s') { "es" } else { "s" });
    match object::namespace(object) {
        "" => format!("{root}/{plural}"),
        namespace => format!("{root}/namespaces/{namespace}/{plural}"),
    }
}

pub(super) fn object(api_version: &str, kind: &str, namespace: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}});
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = json!(namespace);
    }
    if !spec.is_null() {
        object["spec"] = spec;
    }
    object
}

pub(super) fn selector(app: &str) -> Value {
    json!({"matchLabels": {"app": app}})
}

pub(super) fn template(app: &str) -> Value {
    json!({"metadata": {"labels": {"app": app}}, "spec": {
        "automountServiceAccountToken": false, "enableServiceLinks": false, "terminationGracePeriodSeconds": 2,
        "containers": [{"name": "main", "image": "app:1"}],
    }})
}

/// Its pods are evicted from an unreachable node within a run; by default they stay for five minutes.
pub(super) fn evictable(mut template: Value) -> Value {
    template["spec"]["tolerations"] = json!([
        {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 2},
    ]);
    template
}

pub(super) fn batch_template(app: &str, cpus: u32, seconds: u32) -> Value {
    let mut template = evictable(template(app));
    template["spec"]["restartPolicy"] = json!("Never");
    template["spec"]["containers"][0]["command"] = json!(["sleep", seconds.to_string()]);
    template["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": cpus.to_string()}});
    template
}

pub(super) fn pod(namespace: &str, name: &str, template: Value) -> Value {
    let mut pod = object("v1", "Pod", namespace, name, template["spec"].clone());
    pod["metadata"]["labels"] = template["metadata"]["labels"].clone();
    pod
}

pub(super) fn deployment(namespace: &str, app: &str, replicas: u32) -> Value {
    let spec = json!({"replicas": replicas, "selector": selector(app), "template": template(app)});
    object("apps/v1", "Deployment", namespace, app, spec)
}

pub(super) fn namespace(name: &str) -> Value {
    object("v1", "Namespace", "", name, Value::Null)
}

pub(super) fn config_map(name: &str, owner: Option<&Value>) -> Value {
    let mut map = object("v1", "ConfigMap", NAMESPACE, name, Value::Null);
    map["metadata"]["labels"] = json!({"app": name});
    if let Some(owner) = owner {
        map["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "v1", "kind": "ConfigMap", "name": object::name(owner), "uid": object::uid(owner),
            "blockOwnerDeletion": true,
        }]);
    }
    map
}

pub(super) fn service(app: &str) -> Value {
    object("v1", "Service", NAMESPACE, app, json!({"selector": {"app": app}, "ports": [{"port": 80}]}))
}

pub(super) fn web() -> Value {
    let mut web = deployment(NAMESPACE, "web", 3);
    web["spec"]["strategy"] = json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}});
    web
}

pub(super) fn guarded() -> Value {
    deployment(NAMESPACE, "guarded", 3)
}

pub(super) fn budget() -> Value {
    let spec = json!({"minAvailable": 2, "selector": selector("guarded")});
    object("policy/v1", "PodDisruptionBudget", NAMESPACE, "guarded", spec)
}

pub(super) fn stateful_set() -> Value {
    let template = evictable(template("db"));
    let spec = json!({"replicas": 3, "serviceName": "db", "selector": selector("db"), "template": template});
    object("apps/v1", "StatefulSet", NAMESPACE, "db", spec)
}

pub(super) fn daemon_set() -> Value {
    let spec = json!({"selector": selector("agent"), "template": template("agent")});
    object("apps/v1", "DaemonSet", NAMESPACE, "agent", spec)
}

pub(super) fn large_pod(round: u32, number: u32) -> Value {
    let mut pod = pod(NAMESPACE, &format!("large-{round}-{number}"), batch_template("large", 40, 3));
    if number % 2 == 1 {
        pod["spec"]["schedulerName"] = json!(SECOND_SCHEDULER);
    }
    pod
}

pub(super) fn pod_group(round: u32) -> Value {
    let spec = json!({"schedulingPolicy": {"gang": {"minCount": GANG_SIZE}}});
    object("scheduling.k8s.io/v1beta1", "PodGroup", NAMESPACE, &format!("gang-{round}"), spec)
}

pub(super) fn gang_pod(round: u32, number: u32) -> Value {
    let mut pod = pod(NAMESPACE, &format!("gang-{round}-{number}"), batch_template("gang", 30, 4));
    pod["spec"]["schedulingGroup"] = json!({"podGroupName": format!("gang-{round}")});
    pod
}

pub(super) fn job(round: u32) -> Value {
    let spec = json!({
        "completionMode": if round == 0 { "NonIndexed" } else { "Indexed" },
        "completions": 4, "parallelism": 2, "backoffLimit": 20, "template": batch_template("job", 1, 3),
    });
    object("batch/v1", "Job", NAMESPACE, &format!("job-{round}"), spec)
}

/// It keeps no finished Job, whose name would hide a second creation for the same slot.
pub(super) fn cron_job() -> Value {
    let job = json!({"spec": {"backoffLimit": 20, "template": batch_template("cron", 1, 1)}});
    let spec = json!({"schedule": "* * * * *", "successfulJobsHistoryLimit": 0, "jobTemplate": job});
    object("batch/v1", "CronJob", NAMESPACE, "cron", spec)
}

pub(super) fn quota() -> Value {
    object("v1", "ResourceQuota", LIMITED, "pods", json!({"hard": {"pods": "2"}}))
}

pub(super) fn limited_pod(round: u32, number: usize) -> Value {
    pod(LIMITED, &format!("limited-{round}-{number}"), template(LIMITED))
}

/// Its Secret and its Cluster.
pub(super) fn member_cluster(name: &str, site: &str) -> [Value; 2] {
    let mut secret = object("v1", "Secret", FEDERATION_NAMESPACE, name, Value::Null);
    secret["stringData"] = json!({KUBECONFIG_KEY: site});

    let mut cluster = object(FEDERATION, "Cluster", "", name, json!({"mode": "Direct", "secretRef": {"name": name}}));
    cluster["metadata"]["labels"] = json!({SITE_LABEL: site});
    [secret, cluster]
}

/// The hub fails over long before the Lease ends, so only the Lease keeps the new copy waiting.
pub(super) fn placements() -> [Value; 2] {
    let single = json!({"atMostOne": {"leaseSeconds": 20}, "failover": {"after": "2s"}});
    let divided = json!({"strategy": "Divide", "failover": {"after": "5s", "failback": "Automatic"}});
    [(AT_MOST_ONE, single), (DIVIDED, divided)].map(|(name, spec)| object(FEDERATION, "Placement", name, name, spec))
}

pub(super) fn singleton() -> Value {
    deployment(AT_MOST_ONE, "singleton", 1)
}

pub(super) fn divided() -> Value {
    deployment(DIVIDED, "web", 2)
}
