//! A cluster that is restored from a snapshot is the same to its clients, and none of them sees time go back.

use std::path::Path;

use http::Request;
use serde_json::{Value, json};

use crate::api::{client, create, get, revision};
use crate::process::{Running, free_address, quorate, refusal, said};

const KINDS: [&str; 6] = [
    "/api/v1/namespaces",
    "/api/v1/configmaps",
    "/api/v1/secrets",
    "/api/v1/services",
    "/apis/rbac.authorization.k8s.io/v1/clusterroles",
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
];

fn up(data: &Path, address: &str) -> Running {
    let mut command = quorate("up --name x --runtime none --without scheduler,controllers --listen");
    command.arg(address).arg("--data-dir").arg(data);
    let running = Running::start(command);
    running.says("ready: kubectl");
    running
}

fn service(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}})
}

/// All objects of [`KINDS`] without their versions, and the newest version of them.
async fn objects(client: &kube::Client) -> (Vec<Value>, u64) {
    let (mut found, mut newest) = (Vec::new(), 0);
    for path in KINDS {
        let mut list = get(client, path).await.unwrap();
        let mut items = list["items"].take().as_array().unwrap().clone();
        // A member creates this role a moment after it is ready.
        items.retain(|item| item["metadata"]["name"] != "quorate:metrics-reader");
        for mut item in items {
            newest = newest.max(revision(&item));
            item["metadata"].as_object_mut().unwrap().remove("resourceVersion");
            found.push(item);
        }
    }
    (found, newest)
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

#[tokio::test]
async fn a_restored_cluster_serves_the_same_objects() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    let (old, new, file) = (at("old"), at("new"), at("saved"));
    let address = free_address();
    let running = up(&old, &address);
    let kubeconfig = old.join("kubeconfig");
    let api = client(&kubeconfig).await;
    let settings = json!({"metadata": {"name": "settings"}, "data": {"colour": "blue"}});
    create(&api, "/api/v1/namespaces/default/configmaps", &settings).await;
    let first = create(&api, "/api/v1/namespaces/default/services", &service("first")).await;
    let (wanted, _) = objects(&api).await;

    let mut save = quorate("snapshot save");
    save.arg(&file).arg("--kubeconfig").arg(&kubeconfig);
    let told = said(save);
    assert!(told.starts_with(&format!("{}: revision ", file.display())), "{told}");
    let mut status = quorate("snapshot status -o json");
    status.arg(&file);
    let status: Value = serde_json::from_str(&said(status)).unwrap();
    assert!(status["revision"].as_u64().unwrap() >= revision(&first), "{status}");
    // Lost with the old cluster; whoever saw it must not take what comes for older.
    let lost = create(&api, "/api/v1/namespaces/default/services", &service("lost")).await;
    drop(running);

    let restore = |data: &Path| {
        let mut command = quorate("snapshot restore --name x");
        command.arg(&file).arg("--data-dir").arg(data);
        command
    };
    let told = refusal(restore(&old));
    assert_eq!(
        told,
        format!(
            "data directory {} holds a store already: name another one, or move this one away",
            old.join("store").display()
        )
    );
    let told = said(restore(&new));
    assert!(told.contains("put the old cluster's pki directory there, too"), "{told}");
    copy(&old.join("pki"), &new.join("pki"));

    // The kubeconfig that there was is good for it, too.
    let _running = up(&new, &address);
    let api = client(&kubeconfig).await;
    let (found, newest) = objects(&api).await;
    assert_eq!(found, wanted);
    assert!(newest > revision(&lost));
    let since = revision(&lost);
    let watch = format!("/api/v1/services?watch=true&timeoutSeconds=1&resourceVersion={since}");
    let expired = api.request_text(Request::get(&watch).body(Vec::new()).unwrap()).await;
    let expired = expired.unwrap_or_else(|error| format!("{error:?}"));
    assert!(expired.contains("410") && expired.contains("too old resource version"), "{expired}");
    let next = create(&api, "/api/v1/namespaces/default/services", &service("next")).await;
    assert_ne!(next["spec"]["clusterIP"], first["spec"]["clusterIP"], "addresses that are taken stay so");
    assert!(revision(&next) > newest);
}
