//! Usage, eviction, resize and start-up checks of a whole agent, on a paused clock.

use std::time::Duration;

use quorate_env::{Clock, Env, Scope};
use quorate_node::host::thresholds::{EvictionOptions, Signal};
use quorate_node::run_agent;
use serde_json::{Value, json};

use super::api::Api;
use super::{config, phase, pod};

/// Runs a story beside an agent whose node has 256Gi and 64 CPUs, and evicts at 1Gi.
async fn with_agent(eviction: EvictionOptions, story: impl AsyncFnOnce(&Api, &Clock)) {
    let root = tempfile::tempdir().unwrap();
    let (api, scope) = (Api::new(), Scope::root("test"));
    let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1);
    let mut settings = config(root.path());
    settings.eviction = EvictionOptions { hard: "memory.available<1Gi".parse().unwrap(), ..eviction };
    let agent = run_agent(settings, env.clone(), scope.clone(), api.client());
    let story = async {
        story(&api, &env.clock).await;
        scope.cancel();
    };
    let (ended, ()) = tokio::join!(agent, Box::pin(story));
    ended.unwrap();
}

fn sized(name: &str, resources: Value, memory: &str) -> Value {
    let mut pod = pod(name, json!({"containers": [{"name": "c", "image": "nginx:1", "resources": resources}]}));
    pod["metadata"]["annotations"] = json!({"simulated.quorate.io/memory": memory});
    pod
}

async fn run(api: &Api, pod: Value) -> Value {
    let name = pod["metadata"]["name"].as_str().unwrap().to_owned();
    api.put("pods", pod);
    api.until(&name, "Running", |pod| phase(pod) == "Running").await
}

fn change(api: &Api, name: &str, path: &str, value: Value) {
    let mut pod = api.get("pods", "default", name).unwrap();
    *pod.pointer_mut(path).unwrap() = value;
    api.put("pods", pod);
}

fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    let mut all = object["status"]["conditions"].as_array().into_iter().flatten();
    all.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

#[tokio::test(start_paused = true)]
async fn memory_pressure_evicts_one_pod_and_its_condition_lasts_five_minutes() {
    with_agent(EvictionOptions::default(), async |api, clock| {
        let guaranteed = json!({"cpu": "1", "memory": "120Gi"});
        run(api, sized("best-effort", json!({}), "25Gi")).await;
        run(api, sized("guaranteed", json!({"requests": guaranteed, "limits": guaranteed}), "100Gi")).await;
        api.put("pods", sized("burstable", json!({"requests": {"memory": "25Gi"}}), "131Gi"));
        let victim = api.until("burstable", "Failed", |pod| phase(pod) == "Failed").await;
        let message = "The node was low on resource: memory. Threshold quantity: 1Gi, available: 0. Container c was using \
                       131Gi, request is 25Gi, has larger consumption of memory. ";
        assert_eq!((&victim["status"]["reason"], &victim["status"]["message"]), (&json!("Evicted"), &json!(message)));
        assert_eq!(condition(&victim, "DisruptionTarget")["reason"], "TerminationByKubelet");

        api.put("pods", sized("late", json!({}), "0"));
        let late = api.until("late", "Failed", |pod| phase(pod) == "Failed").await;
        assert_eq!(late["status"]["message"], "Pod was rejected: The node had condition: [MemoryPressure]. ");
        run(api, sized("modest", json!({"requests": {"cpu": "1"}}), "0")).await;

        let pressure = || condition(&api.get("nodes", "", "n1").unwrap(), "MemoryPressure")["status"].clone();
        clock.sleep(Duration::from_secs(290)).await;
        assert_eq!(pressure(), "True");
        clock.sleep(Duration::from_secs(25)).await;
        assert_eq!(pressure(), "False");
        for name in ["best-effort", "guaranteed", "modest"] {
            assert_eq!(phase(&api.get("pods", "default", name).unwrap()), "Running", "{name}");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_soft_threshold_evicts_after_its_grace_period() {
    let options = EvictionOptions {
        soft: "memory.available<50%".parse().unwrap(),
        soft_grace: [(Signal::MemoryAvailable, Duration::from_secs(120))].into(),
        ..EvictionOptions::default()
    };
    with_agent(options, async |api, clock| {
        run(api, sized("large", json!({}), "200Gi")).await;
        clock.sleep(Duration::from_secs(115)).await;
        assert_eq!(phase(&api.get("pods", "default", "large").unwrap()), "Running");
        api.until("large", "evicted", |pod| pod["status"]["reason"] == "Evicted").await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_resize_is_deferred_refused_or_actuated() {
    const RESOURCES: &str = "/spec/containers/0/resources";
    with_agent(EvictionOptions::default(), async |api, _| {
        let size = |cpu: &str, memory: &str| json!({"requests": {"cpu": cpu}, "limits": {"memory": memory}});
        let container = |pod: &Value| pod["status"]["containerStatuses"][0].clone();
        let resized = async |wanted: Value| {
            let is_settled = |pod: &Value| {
                ["PodResizePending", "PodResizeInProgress"].iter().all(|kind| condition(pod, kind).is_null())
            };
            container(
                &api.until("web", "resized", |pod| container(pod)["resources"] == wanted && is_settled(pod)).await,
            )
        };
        let held_up = async |wanted: Value, kind: &str, reason: &str| {
            change(api, "web", RESOURCES, wanted);
            let web = api.until("web", reason, |pod| condition(pod, kind)["reason"] == reason).await;
            condition(&web, kind)["message"].clone()
        };
        run(api, sized("neighbour", size("60", "1Gi"), "0")).await;
        let mut web = sized("web", size("1", "1Gi"), "500Mi");
        web["spec"]["containers"][0]["resizePolicy"] =
            json!([{"resourceName": "memory", "restartPolicy": "NotRequired"}]);
        assert_eq!(container(&run(api, web).await)["resources"], size("1", "1Gi"));

        let message = "Node didn't have enough capacity: cpu, requested: 65000, capacity: 64000";
        assert_eq!(held_up(size("65", "1Gi"), "PodResizePending", "Infeasible").await, message);
        let message = "Node didn't have enough resource: cpu, requested: 5000, used: 60000, capacity: 64000";
        assert_eq!(held_up(size("5", "1Gi"), "PodResizePending", "Deferred").await, message);
        assert_eq!(container(&api.get("pods", "default", "web").unwrap())["allocatedResources"], json!({"cpu": "1"}));
        change(api, "neighbour", RESOURCES, size("2", "1Gi"));
        assert_eq!(resized(size("5", "1Gi")).await["allocatedResources"], json!({"cpu": "5"}));

        let message = "cannot decrease memory limits: attempting to set container \"c\" memory limit (104857600) below \
                       current usage (524288000)";
        assert_eq!(held_up(size("5", "100Mi"), "PodResizeInProgress", "Error").await, message);
        change(api, "web", "/metadata/annotations", json!({"simulated.quorate.io/memory": "50Mi"}));
        assert_eq!(resized(size("5", "100Mi")).await["restartCount"], 0);

        change(api, "web", "/spec/containers/0/resizePolicy/0/restartPolicy", json!("RestartContainer"));
        change(api, "web", RESOURCES, size("5", "200Mi"));
        api.until("web", "restarted", |pod| container(pod)["restartCount"] == 1).await;
        resized(size("5", "200Mi")).await;
        change(api, "web", "/metadata/annotations", json!({"simulated.quorate.io/memory": "201Mi"}));
        api.until("web", "OOMKilled", |pod| container(pod)["lastState"]["terminated"]["reason"] == "OOMKilled").await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_simulated_pod_waits_for_what_a_real_one_would() {
    with_agent(EvictionOptions::default(), async |api, _| {
        let variable = json!({"name": "A", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "a"}}});
        let spec = json!({
            "runtimeClassName": "sandboxed", "securityContext": {"runAsNonRoot": true},
            "containers": [{"name": "c", "image": "nginx:1", "env": [variable]}],
            "volumes": [{"name": "s", "secret": {"secretName": "tls", "items": [{"key": "k", "path": "k"}]}}],
        });
        api.put("pods", pod("web", spec));
        let object =
            |name: &str, data: Value| json!({"metadata": {"name": name, "namespace": "default"}, "data": data});
        api.until_event("FailedMount: MountVolume.SetUp failed for volume \"s\" : secret \"tls\" not found").await;
        api.put("secrets", object("tls", json!({})));
        api.until_event(
            "FailedMount: MountVolume.SetUp failed for volume \"s\" : references non-existent secret key: k",
        )
        .await;
        api.put("secrets", object("tls", json!({"k": ""})));
        api.until_event("FailedCreatePodSandBox: Failed to create pod sandbox: RuntimeClass \"sandboxed\" not found")
            .await;
        api.put("runtimeclasses", json!({"metadata": {"name": "sandboxed"}, "handler": "any"}));
        api.until_event("Failed: Error: configmap \"settings\" not found").await;
        api.put("configmaps", object("settings", json!({"a": "1"})));
        api.until("web", "Running", |pod| phase(pod) == "Running").await;
    })
    .await;
}
