//! Who owns which field, and server-side apply.

use std::fmt::Write as _;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use crate::world::{Answer, CONFIG_MAPS, World};

const APPLY: &str = "application/apply-patch+yaml";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/a/deployments";

/// One line a manager: name, operation, subresource, version, fields.
fn owners(answer: &Answer) -> String {
    let mut out = String::new();
    for entry in answer.field("/metadata/managedFields").as_array().into_iter().flatten() {
        let text = |field: &str| entry.get(field).and_then(Value::as_str).unwrap_or("-");
        assert_eq!(text("fieldsType"), "FieldsV1");
        let who = [text("manager"), text("operation"), text("subresource"), text("apiVersion")].join(" ");
        writeln!(out, "{who} {}", entry["fieldsV1"]).unwrap();
    }
    out
}

impl World {
    async fn apply(&self, path: &str, query: &str, config: &Value) -> Answer {
        self.patch(&format!("{path}?{query}"), APPLY, config).await
    }
}

fn map(data: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": data})
}

fn deployment(replicas: Option<i64>) -> Value {
    let mut deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"},
        "spec": {
            "selector": {"matchLabels": {"app": "d"}},
            "template": {"metadata": {"labels": {"app": "d"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}},
        },
    });
    if let Some(replicas) = replicas {
        deployment["spec"]["replicas"] = json!(replicas);
    }
    deployment
}

#[tokio::test(start_paused = true)]
async fn every_write_has_an_owner() {
    let world = World::new().await;
    let path = format!("{CONFIG_MAPS}/c");
    let agent = [("content-type", "application/json"), ("user-agent", "kubectl/v1.37.0 (linux)")];
    let created = world.call(Method::POST, CONFIG_MAPS, &agent, map(&json!({"x": "1"})).to_string()).await.expect(201);
    assert_eq!(owners(&created), "kubectl Update - v1 {\"f:data\":{\".\":{},\"f:x\":{}}}\n");
    assert_eq!(created.field("/metadata/managedFields/0/time"), "2026-01-01T00:00:00Z");
    let merged = world.merge(&format!("{path}?fieldManager=m"), &json!({"data": {"y": "1"}})).await.expect(200);
    assert_eq!(
        owners(&merged),
        "kubectl Update - v1 {\"f:data\":{\".\":{},\"f:x\":{}}}\nm Update - v1 {\"f:data\":{\"f:y\":{}}}\n"
    );
    // Whoever sends no managers keeps them.
    let put = world.put(&format!("{path}?fieldManager=p"), &map(&json!({"x": "2"}))).await.expect(200);
    assert_eq!(owners(&put), "kubectl Update - v1 {\"f:data\":{}}\np Update - v1 {\"f:data\":{\"f:x\":{}}}\n");
}

#[tokio::test(start_paused = true)]
async fn what_admission_and_defaults_of_the_store_fill_in_is_nobodys() {
    let world = World::new().await;
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"},
        "spec": {"ports": [{"port": 80}], "selector": {"a": "b"}}, "status": {"loadBalancer": {"ingress": [{"ip": "1.2.3.4"}]}}});
    let created = world.post("/api/v1/namespaces/a/services?fieldManager=m", &service).await.expect(201);
    assert!(created.field("/spec/clusterIP").is_string());
    assert_eq!(
        owners(&created),
        concat!(
            r#"m Update - v1 {"f:spec":{"f:internalTrafficPolicy":{},"f:ports":{".":{},"#,
            r#""k:{\"port\":80,\"protocol\":\"TCP\"}":{".":{},"f:port":{},"f:protocol":{},"f:targetPort":{}}},"#,
            r#""f:selector":{},"f:sessionAffinity":{},"f:type":{}}}"#,
            "\n"
        )
    );
}

#[tokio::test(start_paused = true)]
async fn a_subresource_has_managers_of_its_own() {
    let world = World::new().await;
    world.post(&format!("{DEPLOYMENTS}?fieldManager=m"), &deployment(Some(1))).await.expect(201);
    let status = json!({"status": {"replicas": 1}, "spec": {"replicas": 9}, "metadata": {"labels": {"l": "1"}}});
    let answer = world.merge(&format!("{DEPLOYMENTS}/d/status?fieldManager=m"), &status).await.expect(200);
    let lines = owners(&answer);
    assert_eq!(lines.lines().nth(1).unwrap(), r#"m Update status apps/v1 {"f:status":{"f:replicas":{}}}"#);
    let scale = json!({"spec": {"replicas": 3}});
    world.merge(&format!("{DEPLOYMENTS}/d/scale?fieldManager=s"), &scale).await.expect(200);
    let got = world.get(&format!("{DEPLOYMENTS}/d")).await;
    let lines = owners(&got);
    assert!(lines.starts_with("s Update scale apps/v1 {\"f:spec\":{\"f:replicas\":{}}}\n"), "{lines}");
    assert!(!lines.lines().nth(1).unwrap().contains("f:replicas"), "{lines}");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_changes_nothing_changes_no_manager_and_no_revision() {
    let world = World::new().await;
    let path = format!("{CONFIG_MAPS}/c");
    let config = map(&json!({"x": "1"}));
    let first = world.apply(&path, "fieldManager=a", &config).await.expect(201).json();
    world.server.env().clock.sleep(Duration::from_secs(5)).await;
    assert_eq!(world.apply(&path, "fieldManager=a", &config).await.expect(200).json(), first);
    assert_eq!(world.put(&format!("{path}?fieldManager=b"), &config).await.expect(200).json(), first);
    assert_eq!(world.merge(&path, &json!({"data": {"x": "1"}})).await.expect(200).json(), first);
    // What is written otherwise but means the same is no change either.
    let cpu = |amount: &str| {
        let mut deployment = deployment(None);
        deployment["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": amount}});
        deployment
    };
    let path = format!("{DEPLOYMENTS}/d");
    let first = world.apply(&path, "fieldManager=a", &cpu("1000m")).await.expect(201).json();
    world.server.env().clock.sleep(Duration::from_secs(5)).await;
    assert_eq!(world.apply(&path, "fieldManager=a", &cpu("1000m")).await.expect(200).json(), first);
}

#[tokio::test(start_paused = true)]
async fn an_apply_creates_merges_prunes_and_conflicts() {
    let world = World::new().await;
    let path = format!("{CONFIG_MAPS}/c");
    let dry = world.apply(&path, "fieldManager=a&dryRun=All", &map(&json!({"x": "1"}))).await.expect(201);
    assert_eq!(owners(&dry), "a Apply - v1 {\"f:data\":{\"f:x\":{}}}\n");
    world.get(&path).await.expect(404);
    world.apply(&path, "fieldManager=a", &map(&json!({"x": "1", "y": "1"}))).await.expect(201);
    world.apply(&path, "fieldManager=b", &map(&json!({"y": "1", "z": "1"}))).await.expect(200);
    let conflict = world.apply(&path, "fieldManager=b", &map(&json!({"x": "2", "y": "2"}))).await;
    insta::assert_snapshot!("apply_conflict", conflict.golden());
    let forced = world.apply(&path, "fieldManager=b&force=true", &map(&json!({"x": "2", "y": "1"}))).await.expect(200);
    assert_eq!(forced.field("/data"), json!({"x": "2", "y": "1"}));
    assert_eq!(
        owners(&forced),
        "a Apply - v1 {\"f:data\":{\"f:y\":{}}}\nb Apply - v1 {\"f:data\":{\"f:x\":{},\"f:y\":{}}}\n"
    );
    let pruned = world.apply(&path, "fieldManager=b", &map(&json!({}))).await.expect(200);
    assert_eq!(pruned.field("/data"), json!({"y": "1"}));
}

#[tokio::test(start_paused = true)]
async fn refusals_of_an_apply() {
    let world = World::new().await;
    let path = format!("{CONFIG_MAPS}/c");
    let named = |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    let with = |field: &str, value: Value| {
        let mut config = named("c");
        config["metadata"][field] = value;
        config
    };
    let mut unknown = named("c");
    unknown["nope"] = json!(1);
    let mut seen = String::new();
    for (what, query, config) in [
        ("without a manager", "", named("c")),
        ("of another kind", "fieldManager=a", json!({"apiVersion": "apps/v1", "kind": "Deployment"})),
        ("without a kind", "fieldManager=a", json!({})),
        ("without a name", "fieldManager=a", json!({"apiVersion": "v1", "kind": "ConfigMap"})),
        ("with another name", "fieldManager=a", named("d")),
        ("in another namespace", "fieldManager=a", with("namespace", json!("b"))),
        ("with managers", "fieldManager=a", with("managedFields", json!([]))),
        ("with a uid of nothing", "fieldManager=a", with("uid", json!("u"))),
        ("with an unknown field", "fieldManager=a", unknown),
        ("that is no object", "fieldManager=a", json!([1])),
    ] {
        let answer = world.apply(&path, query, &config).await;
        writeln!(seen, "{what}: {} {} {}", answer.code, answer.field("/reason"), answer.message()).unwrap();
    }
    let strict = [("content-type", APPLY)];
    let query = format!("{path}?fieldManager=a&fieldValidation=Strict");
    let twice = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {a: one, a: two}\n";
    let answer = world.call(Method::PATCH, &query, &strict, twice).await;
    writeln!(seen, "with a key twice: {} {}", answer.code, answer.message()).unwrap();
    let answer = world.call(Method::PATCH, &format!("{path}?fieldManager=a"), &strict, twice).await.expect(201);
    writeln!(seen, "with a key twice, by default: {:?}", answer.headers["warning"]).unwrap();
    let answer = world.patch(&format!("{path}?fieldManager=a"), "application/apply-patch+cbor", &named("c")).await;
    writeln!(seen, "in CBOR: {} {}", answer.code, answer.message()).unwrap();
    let status = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}});
    let answer = world.apply("/api/v1/namespaces/a/pods/p/status", "fieldManager=a", &status).await;
    writeln!(seen, "of a part of nothing: {} {}", answer.code, answer.message()).unwrap();
    insta::assert_snapshot!("apply_refusals", seen);
}

#[tokio::test(start_paused = true)]
async fn managers_can_be_forgotten_but_not_garbled() {
    let world = World::new().await;
    let path = format!("{CONFIG_MAPS}/c");
    world.apply(&path, "fieldManager=a", &map(&json!({"x": "1"}))).await.expect(201);
    let managers = |entries: Value| json!({"metadata": {"managedFields": entries}});
    let garbled = managers(json!([{"operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV9"}]));
    let kept = world.merge(&path, &garbled).await.expect(200);
    assert_eq!(owners(&kept), "a Apply - v1 {\"f:data\":{\"f:x\":{}}}\n");
    for forget in [json!([{}]), json!([])] {
        let answer = world.merge(&path, &managers(forget)).await.expect(200);
        assert_eq!(owners(&answer), "");
        // Nobody comes to own anything before the next apply.
        let answer = world.merge(&path, &json!({"data": {"x": "2"}})).await.expect(200);
        assert_eq!(owners(&answer), "");
        let answer = world.apply(&path, "fieldManager=a", &map(&json!({"x": "2"}))).await.expect(200);
        assert_eq!(
            owners(&answer),
            "a Apply - v1 {\"f:data\":{\"f:x\":{}}}\nbefore-first-apply Update - v1 {\"f:data\":{\".\":{},\"f:x\":{}}}\n"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn managers_of_one_version_are_asked_in_another() {
    let world = World::new().await;
    let scaler = |version: &str, most: i64| {
        json!({"apiVersion": version, "kind": "HorizontalPodAutoscaler", "metadata": {"name": "h"},
            "spec": {"scaleTargetRef": {"kind": "Deployment", "name": "d", "apiVersion": "apps/v1"}, "maxReplicas": most}})
    };
    let path = |version: &str| format!("/apis/{version}/namespaces/a/horizontalpodautoscalers/h");
    let (one, two) = ("autoscaling/v1", "autoscaling/v2");
    world.apply(&path(one), "fieldManager=a", &scaler(one, 3)).await.expect(201);
    let conflict = world.apply(&path(two), "fieldManager=b", &scaler(two, 4)).await.expect(409);
    assert_eq!(conflict.message(), "Apply failed with 1 conflict: conflict with \"a\": .spec.maxReplicas");
    let moved = world.apply(&path(two), "fieldManager=a", &scaler(two, 4)).await.expect(200);
    let fields = r#"{"f:spec":{"f:maxReplicas":{},"f:scaleTargetRef":{"f:apiVersion":{},"f:kind":{},"f:name":{}}}}"#;
    assert_eq!(owners(&moved), format!("a Apply - autoscaling/v2 {fields}\n"));
}

/// Whoever owns a field is noted deeper in the object than the field itself, and a list has more around it.
#[tokio::test(start_paused = true)]
async fn what_is_accepted_can_be_read_again_however_deep_it_is() {
    const REVISIONS: &str = "/apis/apps/v1/namespaces/a/controllerrevisions";
    let world = World::new().await;
    let mut codes = std::collections::BTreeSet::new();
    for depth in 100..130 {
        let data = (0..depth).fold(json!(1), |inner, _| json!({"a": inner}));
        let made = json!({"metadata": {"name": format!("r{depth}")}, "revision": 1, "data": data});
        let headers = [("content-type", "application/yaml")];
        let created = world.call(Method::POST, REVISIONS, &headers, made.to_string()).await;
        codes.insert(created.code);
        if created.code != 201 {
            continue;
        }
        let path = format!("{REVISIONS}/r{depth}");
        world.merge(&path, &json!({"metadata": {"labels": {"x": "1"}}})).await.expect(200);
        let listed = world.get(REVISIONS).await.expect(200);
        assert_eq!(listed.json()["items"][0]["metadata"]["labels"]["x"], "1", "{depth}");
        world.delete(&path, &json!({})).await.expect(200);
    }
    assert_eq!(codes.into_iter().collect::<Vec<_>>(), [201, 400]);
}

#[tokio::test(start_paused = true)]
async fn an_object_too_large_for_the_store_loses_its_managers_unless_it_is_applied() {
    let world = World::new().await;
    let keys = |prefix: &str, count: usize| {
        let data: Value = (0..count).map(|index| (format!("{prefix}{index:0250}"), "")).collect();
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "big"}, "data": data})
    };
    let (path, most) = (format!("{CONFIG_MAPS}/big"), keys("a", 10_000));
    assert!(world.post(CONFIG_MAPS, &most).await.expect(201).field("/metadata/managedFields").is_array());
    // Each manager lists every key.
    world.patch(&format!("{path}?fieldManager=m"), APPLY, &most).await.expect(200);
    world.patch(&format!("{path}?fieldManager=n"), APPLY, &most).await.expect(413);
    let patched = world.merge(&path, &keys("b", 1_500)).await.expect(200).json();
    assert!(patched["metadata"]["managedFields"].is_null());
    assert_eq!(patched["data"].as_object().unwrap().len(), 11_500);
}
