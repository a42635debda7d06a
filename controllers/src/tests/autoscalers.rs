//! Autoscalers on a paused clock. Their target is a custom resource, whose scale and metrics the test serves.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use http::{Method, Request, Response};
use http_body_util::BodyExt;
use kube::client::Body;
use quorate_api::codec::{FieldValidation, yaml};
use serde_json::{Value, json};

use super::leader::{Leader, conditions};
use crate::testing::Fake;

const SCALE: &str = "/apis/example.org/v1/namespaces/a/gadgets/web/scale";
const PODS: &str = "/apis/metrics.k8s.io/v1beta1/namespaces/a/pods?labelSelector=app%3Dweb";
const QUEUE: &str = "/apis/external.metrics.k8s.io/v1beta1/namespaces/a/queue?labelSelector=name%3Dorders";
const LONG_AGO: &str = "2025-01-01T00:00:00Z";

#[derive(Default)]
struct Served {
    /// By path and query.
    documents: BTreeMap<String, Value>,
    refuses_scaling: bool,
}

impl Served {
    fn answer(&mut self, method: &Method, path: &str, body: &[u8]) -> (u16, Value) {
        let failure = |code: u16, message: &str| {
            (code, json!({"kind": "Status", "status": "Failure", "code": code, "message": message}))
        };
        if method == Method::PATCH {
            if self.refuses_scaling {
                return failure(403, "a policy forbids it");
            }
            self.scale(serde_json::from_slice::<Value>(body).unwrap()["spec"]["replicas"].as_i64().unwrap());
            return (200, json!({}));
        }
        self.documents.get(path).map_or_else(|| failure(503, "the adapter is down"), |document| (200, document.clone()))
    }

    fn scale(&mut self, replicas: i64) {
        let scale = json!({"spec": {"replicas": replicas}, "status": {"replicas": replicas, "selector": "app=web"}});
        self.documents.insert(SCALE.to_owned(), scale);
    }
}

struct Scene {
    leader: Leader,
    served: Arc<Mutex<Served>>,
}

impl Scene {
    /// The target has three ready pods, whose two containers request 100m together.
    fn start(replicas: i64) -> Self {
        let (fake, served) = (Fake::default(), Arc::new(Mutex::new(Served::default())));
        let (upstream, shared) = (fake.client(), Arc::clone(&served));
        let service = tower::service_fn(move |request: Request<Body>| {
            let (upstream, served) = (upstream.clone(), Arc::clone(&shared));
            async move {
                let path = request.uri().to_string();
                if !(path.contains("metrics.k8s.io") || path.contains("example.org")) || path.contains("widgets") {
                    return upstream.send(request).await;
                }
                let (parts, body) = request.into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                let (code, answer) = served.lock().unwrap().answer(&parts.method, &path, &body);
                Ok(Response::builder().status(code).body(Body::from(answer.to_string().into_bytes())).unwrap())
            }
        });
        let scene =
            Self { leader: Leader::start_with("2026-01-01T00:00:00Z", kube::Client::new(service, "a"), fake), served };
        scene.served.lock().unwrap().scale(replicas);
        for (group, version) in
            [("example.org", "v1"), ("metrics.k8s.io", "v1beta1"), ("external.metrics.k8s.io", "v1beta1")]
        {
            scene.serve(&format!("/apis/{group}"), json!({"versions": [{"version": version}]}));
        }
        scene.serve(
            "/apis/example.org/v1",
            json!({"resources": [{"name": "gadgets", "kind": "Gadget", "namespaced": true}]}),
        );
        let container = |name: &str, cpu: &str| json!({"name": name, "resources": {"requests": {"cpu": cpu}}});
        for number in 0..3 {
            let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": LONG_AGO});
            let pod = json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("web-{number}"), "labels": {"app": "web"}},
                "spec": {"containers": [container("app", "60m"), container("proxy", "40m")]},
                "status": {"phase": "Running", "startTime": LONG_AGO, "conditions": [ready]},
            });
            scene.leader.create("", "pods", pod);
        }
        scene
    }

    fn serve(&self, path: &str, document: Value) {
        self.served.lock().unwrap().documents.insert(path.to_owned(), document);
    }

    /// The millicores that the container `app` of each pod uses.
    fn cpu(&self, usages: &[i64]) {
        let item = |(number, usage): (usize, &i64)| {
            let containers = json!([{"name": "app", "usage": {"cpu": format!("{usage}m")}}, {"name": "proxy", "usage": {"cpu": "0"}}]);
            json!({"metadata": {"name": format!("web-{number}")}, "timestamp": "2026-01-01T00:00:00Z", "window": "10s", "containers": containers})
        };
        self.serve(PODS, json!({"items": usages.iter().enumerate().map(item).collect::<Value>()}));
    }

    fn queue(&self, length: i64) {
        self.serve(QUEUE, json!({"items": [{"value": length.to_string()}, {"value": "0"}]}));
    }

    async fn autoscale(&self, name: &str, mut spec: Value) {
        spec["scaleTargetRef"] = json!({"apiVersion": "example.org/v1alpha1", "kind": "Gadget", "name": "web"});
        let hpa = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": name}, "spec": spec});
        self.leader.create("autoscaling", "horizontalpodautoscalers", hpa);
        self.leader.wait(1).await;
    }

    async fn replicas_after(&self, seconds: u64) -> i64 {
        self.leader.wait(seconds).await;
        self.served.lock().unwrap().documents[SCALE]["spec"]["replicas"].as_i64().unwrap()
    }

    fn status(&self) -> Value {
        self.leader.status("horizontalpodautoscalers")
    }
}

fn cpu_at(percent: i64) -> Value {
    json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": percent}}})
}

/// One replica for every ten items.
fn queue() -> Value {
    let metric = json!({"name": "queue", "selector": {"matchLabels": {"name": "orders"}}});
    json!({"type": "External", "external": {"metric": metric, "target": {"type": "AverageValue", "averageValue": "10"}}})
}

fn at_once() -> Value {
    json!({"scaleDown": {"stabilizationWindowSeconds": 0}})
}

#[tokio::test(start_paused = true)]
async fn the_first_decision_follows_usage_tolerance_and_bounds() {
    let target = json!({"type": "Utilization", "averageUtilization": 50});
    let of_app = json!({"type": "ContainerResource", "containerResource": {"name": "cpu", "container": "app", "target": target}});
    let absolute = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "AverageValue", "averageValue": "40m"}}});
    for (what, metric, behavior, usages, expected) in [
        ("ceil(240 / 50)", cpu_at(50), Value::Null, &[90, 80, 70][..], 5),
        ("within 10 %", cpu_at(50), Value::Null, &[55, 55, 55], 3),
        ("beyond 5 %", cpu_at(50), json!({"scaleUp": {"tolerance": "50m"}}), &[55, 55, 55], 4),
        ("at most twice as many", cpu_at(50), Value::Null, &[900, 900, 900], 6),
        ("maxReplicas", cpu_at(50), at_once(), &[900, 900, 900], 10),
        ("minReplicas", cpu_at(50), at_once(), &[0, 0, 0], 2),
        ("no scale-down within the first window", cpu_at(50), Value::Null, &[0, 0, 0], 3),
        ("a pod without a sample is idle on the way up", cpu_at(50), at_once(), &[70, 70], 3),
        ("and fully used on the way down", cpu_at(50), at_once(), &[10, 10], 3),
        ("scale-up is disabled", cpu_at(50), json!({"scaleUp": {"selectPolicy": "Disabled"}}), &[90, 90, 90], 3),
        ("one container", of_app, at_once(), &[60, 60, 60], 6),
        ("an average value", absolute, at_once(), &[50, 50, 50], 4),
    ] {
        let scene = Scene::start(3);
        scene.cpu(usages);
        scene
            .autoscale("web", json!({"minReplicas": 2, "maxReplicas": 10, "metrics": [metric], "behavior": behavior}))
            .await;
        assert_eq!(scene.replicas_after(0).await, expected, "{what}: {}", scene.status());
    }
}

#[tokio::test(start_paused = true)]
async fn a_starting_pod_does_not_count() {
    let scene = Scene::start(3);
    let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": "2025-12-31T23:59:55Z"});
    scene.leader.patch(
        "",
        "pods",
        "web-2",
        &json!({"status": {"startTime": "2025-12-31T23:59:50Z", "conditions": [ready]}}),
    );
    scene.cpu(&[60, 60, 900]);
    scene.autoscale("web", json!({"maxReplicas": 10, "metrics": [cpu_at(50)]})).await;
    let current = json!({"averageUtilization": 60, "averageValue": "60m"});
    assert_eq!(
        scene.status()["currentMetrics"],
        json!([{"type": "Resource", "resource": {"name": "cpu", "current": current}}])
    );
    assert_eq!(scene.replicas_after(0).await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_failing_metric_blocks_scale_down_but_not_scale_up() {
    let scene = Scene::start(3);
    scene.cpu(&[10, 10, 10]);
    scene.autoscale("web", json!({"maxReplicas": 10, "metrics": [cpu_at(50), queue()]})).await;
    let revision = scene.leader.fake.world().revision;
    assert_eq!(scene.replicas_after(600).await, 3);
    assert_eq!(
        conditions(&scene.status()),
        "AbleToScale=True/SucceededGetScale ScalingActive=False/FailedGetExternalMetric"
    );
    assert!(scene.status()["conditions"][1]["message"].as_str().unwrap().ends_with("the adapter is down"));
    assert!(scene.leader.events("FailedGetExternalMetric") > 0 && scene.leader.fake.world().revision < revision + 40);
    scene.cpu(&[90, 80, 70]);
    assert_eq!(scene.replicas_after(10).await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_window_ignores_a_spike_and_a_policy_paces_growth() {
    let scene = Scene::start(2);
    scene.queue(20);
    let up =
        json!({"stabilizationWindowSeconds": 300, "policies": [{"type": "Pods", "value": 1, "periodSeconds": 60}]});
    let down = json!({"policies": [{"type": "Percent", "value": 50, "periodSeconds": 60}]});
    let behavior = json!({"scaleUp": up, "scaleDown": down});
    scene
        .autoscale("web", json!({"minReplicas": 2, "maxReplicas": 6, "metrics": [queue()], "behavior": behavior}))
        .await;
    for (length, seconds, expected) in [
        (900, 120, 2),
        (20, 600, 2),
        (900, 290, 2),
        (900, 15, 3),
        (900, 45, 3),
        (900, 15, 4),
        (900, 60, 5),
        (900, 60, 6),
        (900, 115, 6),
        (0, 290, 6),
        (0, 15, 3),
        (0, 60, 2),
    ] {
        scene.queue(length);
        assert_eq!(scene.replicas_after(seconds).await, expected, "at {}", scene.leader.env.clock.wall());
    }
}

#[tokio::test(start_paused = true)]
async fn the_example_waits_three_minutes_up_and_five_down() {
    let example = std::fs::read("../examples/hpa-behavior.yaml").unwrap();
    let scene = Scene::start(3);
    scene.cpu(&[50, 50, 50]);
    scene.autoscale("web", yaml::decode(&example, None, FieldValidation::Ignore).unwrap().value["spec"].take()).await;
    for (usage, seconds, expected) in [(80, 170, 3), (80, 10, 5), (10, 290, 5), (10, 10, 1)] {
        scene.cpu(&[usage; 3]);
        assert_eq!(scene.replicas_after(seconds).await, expected, "at {}", scene.leader.env.clock.wall());
    }
}

#[tokio::test(start_paused = true)]
async fn only_what_the_autoscaler_scaled_to_zero_comes_back() {
    let mut scene = Scene::start(1);
    scene.queue(0);
    scene
        .autoscale("web", json!({"minReplicas": 0, "maxReplicas": 6, "metrics": [queue()], "behavior": at_once()}))
        .await;
    assert_eq!(scene.replicas_after(0).await, 0);
    scene.leader.replace(i64::MAX).await;
    scene.queue(25);
    assert_eq!(scene.replicas_after(11).await, 3);
    scene.served.lock().unwrap().scale(0);
    assert_eq!(scene.replicas_after(60).await, 0);
    assert!(conditions(&scene.status()).contains("ScalingActive=False/ScalingDisabled"));
}

#[tokio::test(start_paused = true)]
async fn what_prevents_scaling_is_in_the_conditions() {
    let scene = Scene::start(3);
    let spec = json!({"maxReplicas": 6, "metrics": [queue()]});
    scene.queue(50);
    scene.served.lock().unwrap().refuses_scaling = true;
    scene.autoscale("web", spec.clone()).await;
    assert!(conditions(&scene.status()).starts_with("AbleToScale=False/FailedUpdateScale"));
    scene.served.lock().unwrap().refuses_scaling = false;
    assert_eq!(scene.replicas_after(10).await, 5);

    scene.autoscale("rival", spec).await;
    scene.queue(60);
    assert_eq!(scene.replicas_after(20).await, 5);
    assert!(scene.leader.events("AmbiguousSelector") > 1);
    scene.leader.delete("autoscaling", "horizontalpodautoscalers", "rival");
    assert_eq!(scene.replicas_after(10).await, 6);

    scene.served.lock().unwrap().documents.remove(SCALE);
    scene.leader.wait(10).await;
    assert!(conditions(&scene.status()).starts_with("AbleToScale=False/FailedGetScale"));
}
