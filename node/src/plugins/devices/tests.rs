//! The devices of a node against plugins and drivers that listen on real sockets.

use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use k8s_openapi::api::core::v1::PodStatus;
use quorate_env::Scope;
use serde_json::{Value, json};
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::*;
use crate::plugins::proto::device_plugin::device_plugin_server::{DevicePlugin, DevicePluginServer};
use crate::plugins::proto::device_plugin::registration_client::RegistrationClient;
use crate::plugins::proto::{device_plugin as wire, dra};
use crate::plugins::registry::Plugin;
use crate::plugins::{connect, server};

const GPU: &str = "example.com/gpu";
const DRIVER: &str = "dra.example.com";

/// The calls that a plugin or driver has got. One whose line starts with an entry of `failing` or `hanging` does that.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Script>>);

#[derive(Default)]
struct Script {
    seen: Vec<String>,
    failing: Vec<&'static str>,
    hanging: Vec<&'static str>,
}

impl Calls {
    async fn note(&self, line: String) -> Result<(), Status> {
        let (fails, hangs) = {
            let mut script = self.0.lock();
            script.seen.push(line.clone());
            let matches = |starts: &[&str]| starts.iter().any(|start| line.starts_with(start));
            (matches(&script.failing), matches(&script.hanging))
        };
        if hangs {
            std::future::pending::<()>().await;
        }
        if fails { Err(Status::internal("as the test wants")) } else { Ok(()) }
    }

    fn fail(&self, starts: &[&'static str]) {
        self.0.lock().failing = starts.to_vec();
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().seen)
    }
}

/// Its devices are letters, in upper case if they are healthy. `None` fails the stream. It prefers the last devices.
#[derive(Clone)]
struct FakePlugin {
    options: wire::Options,
    devices: watch::Sender<Option<&'static str>>,
    calls: Calls,
}

impl FakePlugin {
    fn new(devices: &'static str) -> Self {
        Self { options: wire::Options::default(), devices: watch::Sender::new(Some(devices)), calls: Calls::default() }
    }
}

#[tonic::async_trait]
impl DevicePlugin for FakePlugin {
    type ListAndWatchStream = BoxStream<'static, Result<wire::DeviceList, Status>>;

    async fn get_device_plugin_options(&self, _: Request<wire::Empty>) -> Result<Response<wire::Options>, Status> {
        self.calls.note("options".into()).await.map(|()| Response::new(self.options))
    }

    async fn list_and_watch(&self, _: Request<wire::Empty>) -> Result<Response<Self::ListAndWatchStream>, Status> {
        self.calls.note("list".into()).await?;
        let device = |letter: char| wire::Device {
            id: letter.to_ascii_lowercase().to_string(),
            health: if letter.is_uppercase() { "Healthy" } else { "Unhealthy" }.into(),
            topology: None,
        };
        let lists = WatchStream::new(self.devices.subscribe()).map(move |letters| {
            let letters = letters.ok_or_else(|| Status::internal("as the test wants"))?;
            Ok(wire::DeviceList { devices: letters.chars().map(device).collect() })
        });
        Ok(Response::new(lists.boxed()))
    }

    async fn get_preferred_allocation(
        &self,
        request: Request<wire::PreferenceRequest>,
    ) -> Result<Response<wire::PreferenceResponse>, Status> {
        let choice = request.into_inner().containers.remove(0);
        self.calls
            .note(format!(
                "prefer {} of {} with [{}]",
                choice.count,
                choice.available.concat(),
                choice.required.concat()
            ))
            .await?;
        let ids = choice.available.into_iter().rev().collect();
        Ok(Response::new(wire::PreferenceResponse { containers: vec![wire::DeviceIds { ids }] }))
    }

    async fn allocate(
        &self,
        request: Request<wire::AllocateRequest>,
    ) -> Result<Response<wire::AllocateResponse>, Status> {
        let ids = request.get_ref().containers[0].ids.concat();
        self.calls.note(format!("allocate {ids}")).await?;
        let allocation = wire::Allocation { envs: [("IDS".to_owned(), ids)].into(), ..Default::default() };
        Ok(Response::new(wire::AllocateResponse { containers: vec![allocation] }))
    }

    async fn pre_start_container(&self, request: Request<wire::DeviceIds>) -> Result<Response<wire::Empty>, Status> {
        self.calls
            .note(format!("pre-start {}", request.get_ref().ids.concat()))
            .await
            .map(|()| Response::new(wire::Empty {}))
    }
}

/// Answers both calls with two devices, for the requests `one` and `two`; unpreparing ignores them.
async fn fake_driver(
    calls: Calls,
    request: http::Request<hyper::body::Incoming>,
) -> Result<http::Response<tonic::body::Body>, Infallible> {
    let method = request
        .uri()
        .path()
        .trim_start_matches("/k8s.io.kubelet.pkg.apis.dra.")
        .replace(".DRAPlugin/Node", " ")
        .replace("Resources", "");
    let answer = tower::service_fn(move |request: Request<dra::ClaimsRequest>| {
        let (calls, method, uid) = (calls.clone(), method.clone(), request.get_ref().claims[0].uid.clone());
        async move {
            calls.note(format!("{method} {uid}")).await?;
            let device = |name: &str| dra::Device {
                requests: vec![name.into()],
                cdi_devices: vec![format!("a.io/b={name}")],
                ..Default::default()
            };
            let devices = if method.ends_with("Prepare") { vec![device("one"), device("two")] } else { Vec::new() };
            Ok(Response::new(dra::PrepareResponse {
                claims: [(uid, dra::Prepared { devices, error: String::new() })].into(),
            }))
        }
    });
    Ok(tonic::server::Grpc::new(ProstCodec::default()).unary(answer, request).await)
}

struct Rig {
    root: Arc<tempfile::TempDir>,
    devices: Arc<Devices>,
    scope: Scope,
    /// What the API answers for any claim.
    claim: Arc<Mutex<Value>>,
    events: Arc<Mutex<String>>,
}

impl Rig {
    async fn new() -> Self {
        Self::start(Arc::new(tempfile::tempdir().unwrap()), "boot-1").await
    }

    async fn restart(self, boot_id: &str) -> Self {
        self.scope.close(Duration::from_secs(5)).await;
        Self::start(self.root, boot_id).await
    }

    async fn start(root: Arc<tempfile::TempDir>, boot_id: &str) -> Self {
        let (claim, events) = (Arc::new(Mutex::new(Value::Null)), Arc::new(Mutex::new(String::new())));
        let (stored, written) = (claim.clone(), events.clone());
        let api = axum::Router::new().fallback(move |body: String| {
            written.lock().push_str(&body);
            std::future::ready(if body.is_empty() { stored.lock().to_string() } else { body })
        });
        let (client, env, scope) = (kube::Client::new(api, "default"), Env::real(), Scope::root("test"));
        let recorder = Recorder::start("n", client.clone(), &env, &scope);
        let mut devices = Devices::simulated("n", client, recorder, &env).restored(root.path().to_owned()).await;
        Arc::get_mut(&mut devices).unwrap().boot_id = boot_id.to_owned();
        let listener = server::listen(root.path()).await.unwrap();
        scope.spawn_until_cancelled(
            "socket",
            devices.clone().serve_registration(listener, root.path().to_owned(), scope.clone()),
        );
        Self { root, devices, scope, claim, events }
    }

    /// The plugin dies when the scope is cancelled.
    async fn register(&self, resource: &str, plugin: &FakePlugin) -> Result<Scope, Status> {
        let (endpoint, scope) = (resource.replace('/', "_"), self.scope.child("plugin"));
        let listener = tokio::net::UnixListener::bind(self.root.path().join(&endpoint)).unwrap();
        scope.spawn_until_cancelled(
            "serve",
            server::serve(listener, DevicePluginServer::new(plugin.clone()), self.devices.env.clock.clone()),
        );
        let request = wire::RegisterRequest { version: "v1beta1".into(), endpoint, resource_name: resource.into() };
        RegistrationClient::new(connect(self.root.path().join("kubelet.sock"))).register(request).await.map(|_| scope)
    }

    async fn serve(&self, resource: &str, plugin: &FakePlugin) -> Scope {
        let scope = self.register(resource, plugin).await.unwrap();
        self.until(async || self.devices.inventory.lock().serving(resource).is_some()).await;
        plugin.calls.take();
        scope
    }

    async fn driver(&self, version: &str, calls: &Calls) -> Scope {
        let (endpoint, scope, calls) = (self.root.path().join(version), self.scope.child("driver"), calls.clone());
        let service = tower::service_fn(move |request| fake_driver(calls.clone(), request));
        let listener = tokio::net::UnixListener::bind(&endpoint).unwrap();
        scope.spawn_until_cancelled("serve", server::serve(listener, service, self.devices.env.clock.clone()));
        let (versions, gone) = (vec![format!("{version}.DRAPlugin")], CancellationToken::new());
        let mut changes = self.devices.changes();
        self.devices
            .add_driver(Plugin { kind: String::new(), name: DRIVER.into(), endpoint, versions, gone }, &self.scope)
            .unwrap();
        changes.mark_unchanged();
        changes.changed().await.unwrap();
        scope
    }

    fn allocate_claim(&self, uid: &str) {
        let status = json!({"allocation": {"devices": {"results": [{"driver": DRIVER}]}}, "reservedFor": [{"uid": "p"}, {"uid": "q"}]});
        *self.claim.lock() = json!({"metadata": {"uid": uid}, "status": status});
    }

    async fn until(&self, holds: impl AsyncFn() -> bool) {
        let clock = &self.devices.env.clock;
        let waiting = async {
            while !holds().await {
                clock.sleep(Duration::from_millis(5)).await;
            }
        };
        assert!(clock.timeout(Duration::from_secs(60), waiting).await.is_ok(), "events: {}", self.events.lock());
    }

    /// The Node has a capacity of 2.
    async fn until_amounts(&self, capacity: i64, allocatable: i64) {
        let stored = [(GPU.to_owned(), 2)].into();
        self.until(async || self.devices.amounts(&stored).await.get(GPU) == Some(&Amounts { capacity, allocatable }))
            .await;
    }

    async fn until_event(&self, text: &str) {
        self.until(async || self.events.lock().contains(text)).await;
    }

    async fn prepare(&self, pod: &Pod) -> Result<(), String> {
        self.devices.prepare(pod, &CancellationToken::new()).await.map_err(|error| error.to_string())
    }

    async fn start_main(&self, pod: &Pod) -> Result<Edits, String> {
        let (main, ending) = (&pod.spec.as_ref().unwrap().containers[0], CancellationToken::new());
        self.devices.start_container(pod, main, &ending).await.map_err(|error| error.to_string())
    }

    async fn run(&self, pod: &Pod) -> String {
        self.prepare(pod).await.unwrap();
        self.start_main(pod).await.unwrap().envs["IDS"].clone()
    }

    fn health(&self, pod: &Pod) -> Value {
        let mut status: PodStatus = serde_json::from_value(json!({"containerStatuses": [{"name": "main"}]})).unwrap();
        self.devices.report_health(pod, &mut status);
        json!(status)["containerStatuses"][0]["allocatedResourcesStatus"].take()
    }
}

fn wanting(name: &str, resource: &str, count: u32) -> Value {
    json!({"name": name, "resources": {"limits": {resource: count.to_string()}}})
}

fn pod(uid: &str, spec: Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"uid": uid, "namespace": "default"}, "spec": spec})).unwrap()
}

fn gpu_pod(uid: &str, count: u32) -> Pod {
    pod(uid, json!({"containers": [wanting("main", GPU, count)]}))
}

fn claim_pod(uid: &str, request: Option<&str>) -> Pod {
    let main = json!({"name": "main", "resources": {"claims": [{"name": "own", "request": request}]}});
    pod(uid, json!({"containers": [main], "resourceClaims": [{"name": "own", "resourceClaimName": "shared"}]}))
}

#[tokio::test]
async fn a_plugin_that_fails_its_options_or_has_a_bad_name_is_not_used() {
    let (rig, plugin) = (Rig::new().await, FakePlugin::new("A"));
    assert!(rig.register("gpu", &plugin).await.unwrap_err().message().contains("not the name of an extended resource"));
    plugin.calls.fail(&["options"]);
    rig.register(GPU, &plugin).await.unwrap_err();
    rig.until_event("is not registered: GetDevicePluginOptions: rpc error").await;
    assert_eq!(rig.devices.amounts(&BTreeMap::new()).await, BTreeMap::new());
}

#[tokio::test]
async fn health_changes_what_is_allocatable_and_the_status_of_a_pod_that_keeps_its_device() {
    let (rig, plugin, user) = (Rig::new().await, FakePlugin::new("ABCD"), gpu_pod("p", 1));
    rig.serve(GPU, &plugin).await;
    assert_eq!(rig.run(&user).await, "a");
    for (letters, healthy, own) in
        [("ABCD", 4, "Healthy"), ("abCD", 2, "Unhealthy"), ("AbCD", 3, "Healthy"), ("abcd", 0, "Unhealthy")]
    {
        plugin.devices.send_replace(Some(letters));
        rig.until_amounts(4, healthy).await;
        assert_eq!(rig.health(&user), json!([{"name": GPU, "resources": [{"resourceID": "a", "health": own}]}]));
        assert_eq!(rig.start_main(&user).await.unwrap().envs["IDS"], "a");
    }
    assert!(rig.prepare(&gpu_pod("q", 1)).await.unwrap_err().contains("than the 0 that are healthy"));
    plugin.devices.send_replace(Some("AAB"));
    rig.until_amounts(2, 2).await;
    rig.until_event("twice or empty").await;
}

#[tokio::test]
async fn a_stream_that_fails_at_once_leaves_a_resource_without_devices() {
    let (rig, plugin) = (Rig::new().await, FakePlugin::new("A"));
    plugin.calls.fail(&["list"]);
    rig.register(GPU, &plugin).await.unwrap();
    rig.until_event("ListAndWatch: rpc error: code = Internal").await;
    assert_eq!(rig.devices.amounts(&BTreeMap::new()).await[GPU], Amounts { capacity: 0, allocatable: 0 });
    assert_eq!(plugin.calls.take(), ["options", "list"]);
}

#[tokio::test]
async fn a_plugin_that_dies_or_fails_its_stream_keeps_its_capacity_and_its_pods() {
    for dies in [false, true] {
        let (rig, plugin, user) = (Rig::new().await, FakePlugin::new("AB"), gpu_pod("p", 1));
        let life = rig.serve(GPU, &plugin).await;
        rig.run(&user).await;
        if dies {
            life.cancel();
        } else {
            plugin.devices.send_replace(None);
        }
        rig.until_amounts(2, 0).await;
        rig.until_event("DevicePluginDisconnected").await;
        assert_eq!(rig.run(&user).await, "a");
        assert_eq!(rig.health(&user)[0]["resources"][0]["health"], "Unknown");
        assert!(rig.prepare(&gpu_pod("q", 1)).await.unwrap_err().starts_with("no device plugin for"));
    }
}

#[tokio::test]
async fn main_containers_reuse_the_devices_of_init_containers_and_get_the_preferred_ones() {
    let options = wire::Options { needs_pre_start: true, has_preferences: true };
    let (rig, plugin) = (Rig::new().await, FakePlugin { options, ..FakePlugin::new("ABCD") });
    let life = rig.serve(GPU, &plugin).await;
    let user = pod("p", json!({"initContainers": [wanting("init", GPU, 1)], "containers": [wanting("main", GPU, 2)]}));
    assert_eq!(rig.run(&user).await, "cd");
    assert_eq!(
        plugin.calls.take(),
        ["prefer 1 of abcd with []", "prefer 2 of dabc with [d]", "allocate d", "allocate cd", "pre-start cd"]
    );
    plugin.calls.fail(&["pre-start"]);
    assert!(rig.start_main(&user).await.unwrap_err().contains("PreStartContainer: rpc error"));
    life.cancel();
    rig.until_amounts(2, 0).await;
    assert!(rig.start_main(&user).await.unwrap_err().starts_with("no device plugin for"));
}

#[tokio::test]
async fn pods_that_start_together_share_no_device_and_a_broken_one_is_passed_over() {
    let (rig, plugin) = (Rig::new().await, FakePlugin::new("ABC"));
    rig.serve(GPU, &plugin).await;
    let pods = ["p", "q", "r", "s"].map(|uid| gpu_pod(uid, 1));
    let outcomes = futures::future::join_all(pods.iter().map(|pod| rig.prepare(pod))).await;
    assert_eq!(outcomes.iter().flatten().count(), 3);
    assert_eq!(plugin.calls.take(), ["allocate a", "allocate b", "allocate c"]);
    for uid in ["p", "q", "r", "s"] {
        rig.devices.release(uid).await.unwrap();
    }
    plugin.calls.fail(&["allocate a"]);
    assert!(rig.prepare(&pods[3]).await.unwrap_err().contains("Allocate: rpc error"));
    assert_eq!(rig.run(&pods[3]).await, "b");
}

#[tokio::test]
async fn a_plugin_that_hangs_blocks_neither_another_resource_nor_the_deletion_of_its_pod() {
    let (rig, hung, other) = (Rig::new().await, FakePlugin::new("A"), FakePlugin::new("X"));
    hung.calls.0.lock().hanging.push("allocate");
    rig.serve(GPU, &hung).await;
    rig.serve("example.com/nic", &other).await;
    let (user, ending) = (gpu_pod("p", 1), CancellationToken::new());
    let meanwhile = async {
        rig.until(async || !hung.calls.take().is_empty()).await;
        assert_eq!(rig.run(&pod("q", json!({"containers": [wanting("main", "example.com/nic", 1)]}))).await, "x");
        ending.cancel();
    };
    let (outcome, ()) = tokio::join!(rig.devices.prepare(&user, &ending), meanwhile);
    assert!(matches!(outcome, Err(DeviceError::Cancelled)));
}

#[tokio::test]
async fn assignments_survive_a_restart_and_are_allocated_again_after_a_reboot() {
    let (rig, plugin) = (Rig::new().await, FakePlugin::new("ABCD"));
    let (first, second, third) = (gpu_pod("p", 1), gpu_pod("q", 1), gpu_pod("r", 1));
    rig.serve(GPU, &plugin).await;
    assert_eq!([rig.run(&first).await, rig.run(&second).await], ["a", "b"]);

    let rig = rig.restart("boot-1").await;
    assert_eq!(rig.run(&second).await, "b");
    assert!(rig.prepare(&third).await.unwrap_err().starts_with("no device plugin for"));

    let rig = rig.restart("boot-2").await;
    assert!(rig.prepare(&second).await.unwrap_err().starts_with("no device plugin for"));
    plugin.devices.send_replace(Some("aBCD"));
    rig.serve(GPU, &plugin).await;
    assert_eq!([rig.run(&third).await, rig.run(&second).await, rig.run(&first).await], ["c", "b", "d"]);
    assert_eq!(plugin.calls.take(), ["allocate c", "allocate b", "allocate d"]);
}

#[tokio::test]
async fn a_shared_claim_is_prepared_for_its_first_pod_and_unprepared_after_its_last() {
    let (rig, calls) = (Rig::new().await, Calls::default());
    let (whole, part) = (claim_pod("p", None), claim_pod("q", Some("two")));
    rig.allocate_claim("c1");
    assert!(rig.prepare(&whole).await.unwrap_err().contains("is not registered"));
    assert!(!rig.devices.holds_claims("p"));
    rig.driver("v1", &calls).await;
    assert_eq!(tokio::join!(rig.prepare(&whole), rig.prepare(&part)), (Ok(()), Ok(())));
    assert_eq!(rig.start_main(&whole).await.unwrap().cdi_devices, ["a.io/b=one", "a.io/b=two"]);
    assert_eq!(
        rig.health(&part),
        json!([{"name": "claim:own/two", "resources": [{"resourceID": "a.io/b=two", "health": "Unknown"}]}])
    );
    assert_eq!(calls.take(), ["v1 Prepare c1"]);

    // Neither the driver nor the API is needed to restart a container, but a new sandbox has the claim prepared again.
    let rig = rig.restart("boot-1").await;
    assert_eq!(rig.start_main(&part).await.unwrap().cdi_devices, ["a.io/b=two"]);
    rig.driver("v1", &calls).await;
    rig.prepare(&part).await.unwrap();
    rig.devices.release("q").await.unwrap();
    assert_eq!(calls.take(), ["v1 Prepare c1"]);
    rig.devices.release("p").await.unwrap();
    assert_eq!((calls.take(), rig.devices.holds_claims("p")), (vec!["v1 Unprepare c1".to_owned()], false));
}

#[tokio::test]
async fn a_failed_preparation_is_undone_before_a_new_claim_of_that_name_is_prepared() {
    let (rig, calls, new) = (Rig::new().await, Calls::default(), claim_pod("q", None));
    rig.driver("v1", &calls).await;
    rig.allocate_claim("c1");
    calls.fail(&["v1"]);
    assert!(rig.prepare(&claim_pod("p", None)).await.unwrap_err().contains("NodePrepareResources: rpc error"));
    rig.devices.release("p").await.unwrap_err();
    rig.allocate_claim("c2");
    assert!(rig.prepare(&new).await.unwrap_err().contains("same name shared and different UID c1 still exists"));
    calls.fail(&[]);
    rig.devices.release("p").await.unwrap();
    rig.prepare(&new).await.unwrap();
    assert_eq!(calls.take(), ["v1 Prepare c1", "v1 Unprepare c1", "v1 Unprepare c1", "v1 Prepare c2"]);
}

#[tokio::test]
async fn the_newest_instance_of_a_driver_is_called_and_the_older_one_when_it_dies() {
    let (rig, calls) = (Rig::new().await, Calls::default());
    rig.driver("v1beta1", &calls).await;
    let new = rig.driver("v1", &calls).await;
    rig.allocate_claim("c1");
    rig.prepare(&claim_pod("p", None)).await.unwrap();
    let mut changes = rig.devices.changes();
    new.cancel();
    changes.changed().await.unwrap();
    rig.devices.release("p").await.unwrap();
    assert_eq!(calls.take(), ["v1 Prepare c1", "v1beta1 Unprepare c1"]);
}

#[tokio::test]
async fn an_extended_resource_that_a_claim_serves_is_not_taken_from_a_plugin() {
    let (rig, plugin, calls) = (Rig::new().await, FakePlugin::new("A"), Calls::default());
    rig.serve(GPU, &plugin).await;
    rig.driver("v1", &calls).await;
    rig.allocate_claim("c1");
    let mappings = json!([{"containerName": "main", "resourceName": GPU, "requestName": "one"}]);
    let status = json!({"extendedResourceClaimStatus": {"resourceClaimName": "made", "requestMappings": mappings}});
    let user = Pod { status: serde_json::from_value(status).unwrap(), ..gpu_pod("p", 1) };
    rig.prepare(&user).await.unwrap();
    assert_eq!(
        rig.start_main(&user).await.unwrap(),
        Edits { cdi_devices: vec!["a.io/b=one".into()], ..Edits::default() }
    );
    assert_eq!(rig.health(&user)[0]["name"], "claim:made/one");
}

#[tokio::test]
async fn no_device_is_assigned_anew_while_a_pod_with_a_damaged_record_runs() {
    let (rig, plugin) = (Rig::new().await, FakePlugin::new("ABC"));
    rig.serve(GPU, &plugin).await;
    assert_eq!([rig.run(&gpu_pod("p", 1)).await, rig.run(&gpu_pod("q", 1)).await], ["a", "b"]);
    std::fs::write(rig.root.path().join("pods/p/devices.json"), "{").unwrap();
    let rig = rig.restart("boot-1").await;
    rig.serve(GPU, &plugin).await;
    assert_eq!(rig.run(&gpu_pod("q", 1)).await, "b");
    assert!(rig.prepare(&gpu_pod("r", 1)).await.unwrap_err().contains("the pod with uid p is damaged"));
    rig.devices.release("p").await.unwrap();
    assert_eq!(rig.run(&gpu_pod("r", 1)).await, "a");
}

#[tokio::test]
async fn the_claims_of_a_deleted_pod_are_forgotten_when_their_driver_stays_away() {
    let rig = Rig::new().await;
    rig.driver("v1", &Calls::default()).await;
    rig.allocate_claim("c1");
    rig.prepare(&claim_pod("p", None)).await.unwrap();
    let rig = rig.restart("boot-1").await;
    rig.devices.note_deleted("p");
    rig.devices.release("p").await.unwrap_err();
    tokio::time::pause();
    tokio::time::advance(ABANDON_AFTER).await;
    tokio::time::resume();
    rig.devices.release("p").await.unwrap();
    assert!(!rig.devices.holds_claims("p"));
    rig.until_event("stay prepared").await;
}

#[tokio::test]
async fn a_claim_that_is_allocated_again_does_not_get_its_former_devices() {
    let (rig, calls, new) = (Rig::new().await, Calls::default(), claim_pod("q", None));
    rig.driver("v1", &calls).await;
    rig.allocate_claim("c1");
    rig.prepare(&claim_pod("p", None)).await.unwrap();
    rig.claim.lock()["status"]["allocation"]["devices"]["results"][0]["device"] = json!("another");
    assert!(rig.prepare(&new).await.unwrap_err().contains("still prepared with other devices"));
    rig.devices.release("p").await.unwrap();
    rig.prepare(&new).await.unwrap();
    assert_eq!(calls.take(), ["v1 Prepare c1", "v1 Unprepare c1", "v1 Prepare c1"]);
}
