//! `--manifests`: files are applied at the start and when they change.

use serde_json::Value;

use crate::api::{client, get};
use crate::process::{Running, free_address, quorate};
use crate::simulated_nodes::await_items;

const WIDGET: &str = "{apiVersion: example.com/v1, kind: Widget, metadata: {name: w, namespace: shop}}";
const DEFINITIONS: &str = "apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
";
const MISSPELT: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: typo}, binrayData: {}}\n---\n";
const SETTINGS: &str = "/api/v1/namespaces/default/configmaps/settings";

fn settings(data: &str) -> String {
    format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: settings}}, data: {data}}}\n")
}

async fn await_event(client: &kube::Client, reason: &str, part: &str) {
    let path = format!("/api/v1/namespaces/kube-system/events?fieldSelector=reason={reason}");
    let has_part = |event: &Value| event["message"].as_str().unwrap().contains(part);
    await_items(client, &path, |events| events.iter().any(has_part)).await;
}

#[tokio::test]
async fn files_are_applied_in_any_order_and_beside_refused_ones() {
    let home = tempfile::tempdir().unwrap();
    let [data, kubeconfig, directory] = ["data", "kubeconfig", "manifests"].map(|name| home.path().join(name));
    let mut up = quorate("up --runtime none --name a --listen");
    up.arg(free_address()).arg("--data-dir").arg(&data).arg("--kubeconfig").arg(&kubeconfig);
    up.arg("--manifests").arg(&directory);
    let member = Running::start(up);
    member.says(": ready");
    let client = client(&kubeconfig).await;
    await_event(&client, "ManifestUnreadable", "manifests/: No such file or directory").await;

    std::fs::create_dir(&directory).unwrap();
    let write = |name: &str, content: &str| std::fs::write(directory.join(name), content).unwrap();
    write("a-widget.yaml", WIDGET);
    write("broken.yaml", "kind: [");
    write("settings.yaml", &format!("{MISSPELT}{}", settings("{old: a}")));
    write("z-definitions.yaml", DEFINITIONS);
    await_event(&client, "ManifestRefused", "broken.yaml: Refused: ").await;
    await_event(&client, "ManifestRefused", "binrayData").await;
    await_event(&client, "ManifestApplied", "a-widget.yaml").await;
    assert_eq!(get(&client, SETTINGS).await.unwrap()["data"].to_string(), r#"{"old":"a"}"#);

    write("settings.yaml", &settings("{new: b}"));
    std::fs::remove_file(directory.join("a-widget.yaml")).unwrap();
    await_event(&client, "ManifestApplied", "settings.yaml").await;
    await_event(&client, "ManifestRemoved", "a-widget.yaml").await;
    assert_eq!(get(&client, SETTINGS).await.unwrap()["data"].to_string(), r#"{"new":"b"}"#);
    get(&client, "/apis/example.com/v1/namespaces/shop/widgets/w").await.unwrap();
}
