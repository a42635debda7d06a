//! A member refuses an invalid write of each object that configures Quorate, and accepts the valid one.

use http::Request;
use serde_json::{Value, json};

use crate::api::{client, create};
use crate::process::{Running, free_address, quorate, said};
use crate::simulated_nodes::await_items;

const POOLS: &str = "/apis/scheduling.quorate.io/v1alpha1/quotapools";
const POLICIES: &str = "/apis/scheduling.quorate.io/v1alpha1/reschedulepolicies";
const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
const DRIVERS: &str = "/apis/storage.k8s.io/v1/csidrivers";

/// The collection, the part of the metadata, the key, a valid value and an invalid one.
const ENTRIES: &[(&str, &str, &str, &str, &str)] = &[
    (NODES, "labels", "quorate.io/vxlan", "no-fallback", "allways"),
    (NODES, "labels", "quorate.io/vxlan-port", "4789", "53"),
    (NODES, "annotations", "federation.quorate.io/address", "192.0.2.1", "node.example"),
    (SERVICES, "annotations", "quorate.io/node-port-source-ranges", "", "192.0.2.1"),
    (PODS, "annotations", "scheduling.quorate.io/reschedule", "false", "no"),
    (PODS, "annotations", "simulated.quorate.io/run-seconds", "forever", "5s"),
    (PODS, "annotations", "simulated.quorate.io/exit-code-by-index", "2=42", "42"),
    (PODS, "annotations", "c.simulated.quorate.io/exit-code", "1,0", "one"),
    (PODS, "annotations", "c.simulated.quorate.io/memory", "64Mi", "64MB"),
    (CLAIMS, "annotations", "volumes.quorate.io/backup", "false", "False"),
    (CLASSES, "annotations", "volumes.quorate.io/backup-interval", "1h", "hourly"),
    (CLASSES, "annotations", "volumes.quorate.io/trash-retention", "7d", "a week"),
    (DRIVERS, "annotations", "quorate.io/allow-unmounted-volumes", "true", "yes"),
];

fn minimal(collection: &str) -> Value {
    match collection {
        PODS => json!({"spec": {"containers": [{"name": "c", "image": "i"}]}}),
        SERVICES => json!({"spec": {"ports": [{"port": 80}]}}),
        CLAIMS => json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}),
        CLASSES => json!({"provisioner": "quorate.io/local"}),
        _ => json!({"spec": {}}),
    }
}

/// The message with which a dry run of the create is refused.
async fn refusal(client: &kube::Client, collection: &str, object: &Value) -> Option<String> {
    let request = Request::post(format!("{collection}?dryRun=All")).header("content-type", "application/json");

    match client.request::<Value>(request.body(object.to_string().into_bytes()).unwrap()).await {
        Ok(_) => None,
        Err(kube::Error::Api(status)) if status.code == 422 => Some(status.message.clone()),
        Err(error) => panic!("{object}: {error}"),
    }
}

fn custom(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "scheduling.quorate.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn pool(name: &str, namespace: &str, guarantee: u32) -> Value {
    let tenant = json!({"namespace": namespace, "guarantee": {"cpu": guarantee}});
    custom("QuotaPool", name, &json!({"capacity": {"cpu": 2}, "tenants": [tenant]}))
}

#[tokio::test]
async fn an_invalid_setting_is_refused_when_it_is_written() {
    let home = tempfile::tempdir().unwrap();
    let [data, kubeconfig] = ["data", "kubeconfig"].map(|name| home.path().join(name));
    let mut up = quorate("up --runtime none --cluster-domain corp.test --name a --listen");
    up.arg(free_address()).arg("--data-dir").arg(&data).arg("--kubeconfig").arg(&kubeconfig);
    let server = Running::start(up);
    server.says(": ready");

    let client = client(&kubeconfig).await;
    for feature in ["quota-pools", "rescheduler"] {
        said(quorate(&format!("install {feature} --kubeconfig {}", kubeconfig.display())));
    }
    await_items(&client, "/api/v1/namespaces/default/serviceaccounts", |accounts| !accounts.is_empty()).await;
    create(&client, POOLS, &pool("first", "a", 1)).await;

    for &(collection, part, key, valid, invalid) in ENTRIES {
        let with = |value: &str| {
            let mut object = minimal(collection);
            object["metadata"] = json!({"name": "x", part: {key: value}});
            object
        };
        assert_eq!(refusal(&client, collection, &with(valid)).await, None);

        let message = refusal(&client, collection, &with(invalid)).await.unwrap_or_default();
        assert!(message.contains(&format!("metadata.{part}[{key}]: Invalid value: {invalid:?}: ")), "{key}: {message}");
    }

    let maps = "/api/v1/namespaces/kube-system/configmaps";
    let dns = |hosts: &str| json!({"metadata": {"name": "quorate-dns"}, "data": {"hosts": hosts}});
    let policy = |pod: &str| custom("ReschedulePolicy", "x", &json!({"goals": {"makeRoomFor": [pod]}}));
    for (collection, valid, invalid, cause) in [
        (maps, dns("::1 db.cluster.local"), dns("::1 db.corp.test"), "hosts, line 1: db.corp.test. is a cluster name"),
        (POOLS, pool("x", "b", 2), pool("x", "b", 3), "the guarantees of cpu add up to 3, the capacity is 2"),
        (POOLS, pool("x", "b", 1), pool("x", "a", 1), "namespace a is in QuotaPool first"),
        (POLICIES, policy("a/web"), policy("web"), "invalid pod \"web\": expected NAMESPACE/NAME"),
    ] {
        assert_eq!(refusal(&client, collection, &valid).await, None);

        let message = refusal(&client, collection, &invalid).await.unwrap_or_default();
        assert!(message.contains(cause), "{cause}: {message}");
    }
}
