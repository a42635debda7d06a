//! The published examples, created as `kubectl create -f` does: each at the path of its own version.

use std::collections::BTreeMap;

use quorate_api::codec::{self, FieldValidation};
use quorate_api::name::Gvk;
use quorate_api::resource::table;
use serde_json::{Value, json};

use crate::world::{World, configured};

const EXAMPLES: &str = "../examples";

/// Where an object of this version and kind is created in the namespace `a`.
fn path(version: &str, kind: &str) -> String {
    let gvk = Gvk::from_type_fields(version, kind).unwrap();
    let resource = table().by_kind(&gvk).unwrap_or_else(|| panic!("{gvk:?} is served"));
    let root = if gvk.group.is_empty() { "/api" } else { "/apis" };
    format!("{root}/{version}/namespaces/a/{}", resource.plural)
}

async fn world() -> World {
    let world = World::new().await;
    world.default_account("a").await;
    world
}

/// Creates all that a file holds; the warnings of each kind.
async fn create(world: &World, file: &str) -> BTreeMap<String, Vec<String>> {
    let text = std::fs::read_to_string(format!("{EXAMPLES}/{file}")).unwrap();
    let mut warnings = BTreeMap::new();
    for document in text.split("\n---\n") {
        let plain = codec::yaml::decode(document.as_bytes(), None, FieldValidation::Ignore).unwrap().value;
        let kind = plain["kind"].as_str().unwrap_or_default();
        let path = path(plain["apiVersion"].as_str().unwrap_or_default(), kind);
        let answer =
            world.call(http::Method::POST, &path, &[("content-type", "application/yaml")], document.to_owned());
        let answer = answer.await.expect(201);
        let said = answer.headers.get_all("warning").iter().map(|value| value.to_str().unwrap().to_owned());
        warnings.insert(kind.to_owned(), said.collect());
    }
    warnings
}

#[tokio::test(start_paused = true)]
async fn every_example_is_created_and_the_old_ones_are_told_so() {
    let mut told = Vec::new();
    for entry in std::fs::read_dir(EXAMPLES).unwrap().flatten().filter(|entry| entry.path().is_file()) {
        let file = entry.file_name().into_string().unwrap();
        let warnings = create(&world().await, &file).await.into_values().flatten();
        told.extend(
            warnings.map(|warning| format!("{file}: {}", warning.replace(['"', '\\'], "").replace("299 - ", ""))),
        );
    }
    told.sort();
    assert_eq!(
        told,
        [
            "daemonset.yaml: extensions/v1beta1 DaemonSet is deprecated; use apps/v1 DaemonSet",
            "deployment-extensions-v1beta1.yaml: extensions/v1beta1 Deployment is deprecated; use apps/v1 Deployment",
            "init-containers-annotation.yaml: metadata.annotations[pod.alpha.kubernetes.io/init-containers]: deprecated; use the initContainers field instead",
            "multi-scheduler-annotation.yaml: metadata.annotations[scheduler.alpha.kubernetes.io/name]: deprecated; use the schedulerName field instead",
            "network-policy.yaml: extensions/v1beta1 NetworkPolicy is deprecated; use networking.k8s.io/v1 NetworkPolicy",
            "petset.yaml: apps/v1alpha1 PetSet is deprecated; use apps/v1 StatefulSet",
            "scheduled-job.yaml: batch/v2alpha1 ScheduledJob is deprecated; use batch/v1 CronJob",
            "service-without-selector.yaml: v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn an_old_deployment_is_stored_as_todays() {
    let world = world().await;
    let warnings = create(&world, "deployment-extensions-v1beta1.yaml").await;
    assert_eq!(
        warnings["Deployment"],
        ["299 - \"extensions/v1beta1 Deployment is deprecated; use apps/v1 Deployment\""]
    );
    let stored = world.get("/apis/apps/v1/namespaces/a/deployments/nginx-deployment").await.expect(200);
    assert_eq!(stored.field("/apiVersion"), "apps/v1");
    assert_eq!(stored.field("/spec/selector/matchLabels"), stored.field("/spec/template/metadata/labels"));
    let old = world.get("/apis/extensions/v1beta1/namespaces/a/deployments/nginx-deployment").await.expect(200);
    assert_eq!(old.field("/apiVersion"), "extensions/v1beta1");
}

#[tokio::test(start_paused = true)]
async fn only_aggregated_discovery_lists_old_versions() {
    let (world, without) = (World::new().await, World::with(configured(|config| config.legacy_apis = false)).await);
    assert_eq!(world.get("/apis").await.expect(200).json(), without.get("/apis").await.json());

    let accept = [("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];
    let groups = world.call(http::Method::GET, "/apis", &accept, "").await.field("/items");
    let old = groups.as_array().unwrap().iter().find(|group| group["metadata"]["name"] == "extensions").unwrap();
    assert_eq!(old["versions"][0]["resources"][1]["resource"], "deployments");
    assert_eq!(world.get("/apis/extensions/v1beta1").await.field("/resources/1/name"), "deployments");
}

#[tokio::test(start_paused = true)]
async fn a_pet_set_is_a_stateful_set() {
    let world = world().await;
    create(&world, "petset.yaml").await;
    let stored = world.get("/apis/apps/v1/namespaces/a/statefulsets/web").await.expect(200);
    assert_eq!(stored.field("/kind"), "StatefulSet");
    assert_eq!(stored.field("/spec/podManagementPolicy"), "OrderedReady");
}

#[tokio::test(start_paused = true)]
async fn init_containers_of_an_annotation_are_fields() {
    let world = world().await;
    create(&world, "init-containers-annotation.yaml").await;
    let pods = world.get("/api/v1/namespaces/a/pods").await.expect(200);
    let init: Vec<Value> = pods.field("/items/0/spec/initContainers").as_array().cloned().unwrap_or_default();
    assert!(!init.is_empty());
    assert!(init.iter().all(|container| container["terminationMessagePath"] == json!("/dev/termination-log")));
}

#[tokio::test(start_paused = true)]
async fn a_scheduler_of_an_annotation_is_a_field() {
    let world = world().await;
    create(&world, "multi-scheduler-annotation.yaml").await;
    let pods = world.get("/api/v1/namespaces/a/pods").await.expect(200);
    assert_eq!(pods.field("/items/0/spec/schedulerName"), "my-scheduler");
}

#[tokio::test(start_paused = true)]
async fn without_the_old_apis_no_annotation_is_a_field() {
    let world = World::with(configured(|config| config.legacy_apis = false)).await;
    world.default_account("a").await;
    create(&world, "init-containers-annotation.yaml").await;
    create(&world, "multi-scheduler-annotation.yaml").await;

    let pods = world.get("/api/v1/namespaces/a/pods").await.expect(200);
    let fields = ["/0/spec/initContainers", "/0/metadata/annotations", "/1/spec/schedulerName"];
    assert_eq!(
        fields.map(|field| pods.field(&format!("/items{field}"))),
        [Value::Null, Value::Null, json!("default-scheduler")]
    );
}

#[tokio::test(start_paused = true)]
async fn metrics_of_v2beta1_are_converted_both_ways() {
    let world = World::new().await;
    let [old, new] =
        ["v2beta1", "v2"].map(|version| format!("/apis/autoscaling/{version}/namespaces/a/horizontalpodautoscalers"));
    let metrics = json!([
        {"type": "Resource", "resource": {"name": "cpu", "targetAverageUtilization": 50}},
        {"type": "External", "external": {"metricName": "queue", "targetValue": "30"}},
    ]);
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
    let scaler = json!({
        "apiVersion": "autoscaling/v2beta1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "h"},
        "spec": {"scaleTargetRef": target, "maxReplicas": 5, "metrics": metrics},
    });
    assert_eq!(world.post(&old, &scaler).await.expect(201).field("/spec/metrics"), metrics);
    let apply = [("content-type", "application/apply-patch+yaml")];
    let applied = world.call(http::Method::PATCH, &format!("{old}/h?fieldManager=m"), &apply, scaler.to_string()).await;
    assert_eq!(applied.expect(200).field("/spec/metrics"), metrics);
    let status = json!({"status": {"currentMetrics": [
        {"type": "External", "external": {"metric": {"name": "queue"}, "current": {"value": "7"}}},
    ]}});
    world.merge(&format!("{new}/h/status"), &status).await.expect(200);
    let patched = world.merge(&format!("{old}/h"), &json!({"spec": {"maxReplicas": 6}})).await.expect(200);
    assert_eq!(
        patched.field("/status/currentMetrics"),
        json!([{"type": "External", "external": {"metricName": "queue", "currentValue": "7"}}])
    );
    assert_eq!(
        world.get(&format!("{new}/h")).await.field("/spec/metrics"),
        json!([
            {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}},
            {"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "Value", "value": "30"}}},
        ])
    );
}
