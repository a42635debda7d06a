//! The released items that `compat` keeps working. `support/contract.rs`, `support/certificates.rs` and `it/` use the rest.
#![expect(deprecated, reason = "they are what is tested")]

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_env::{Env, Scope};
use quorate_node::events::Recorder;
use quorate_node::images::Images;
use quorate_node::network::catalog::{Catalog, Change, ServiceKey, SharedCatalog};
use quorate_node::network::feed::{self, Event};
use quorate_node::network::{dataplane, ipam, netlink};
use quorate_node::objects::Objects;
use quorate_node::pod::config::{ContainerContext, SandboxContext, container_config, resources, sandbox_config};
use quorate_node::pod::dns::{ClusterDns, dns_config};
use quorate_node::pod::fields::{Addresses, Allocatable};
use quorate_node::pod::run::{Outcome, Runner, Situation};
use quorate_node::pod::step::Action;
use quorate_node::pod::{ContainerKind, Qos, manager, worker};
use quorate_node::proxy::{Viewpoint, plan, ruleset};
use quorate_node::runtime::{Image, PodObservation, Runtime, SimulatedRuntime};
use quorate_node::volumes::{VolumeError, Volumes};
use quorate_node::{Options, fleet};
use serde_json::{Value, from_value, json};
use tokio::sync::mpsc;

use crate::api::Api;
use crate::{config, phase, pod};

fn world() -> (Api, Env, Scope) {
    (Api::new(), Env::simulated("2026-06-01T00:00:00Z".parse().unwrap(), 1), Scope::root("test"))
}

fn simulated(env: &Env) -> SimulatedRuntime {
    SimulatedRuntime::new(env.clone(), "10.244.1.0/24".parse().unwrap())
}

fn web() -> Value {
    let container = json!({"name": "c", "image": "nginx:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    pod("web", json!({"containers": [container], "volumes": [{"name": "v", "emptyDir": {}}]}))
}

fn runner(api: &Api, env: &Env, scope: &Scope) -> Runner {
    let (runtime, objects) = (Runtime::Simulated(simulated(env)), Objects::start(api.client(), scope));
    let events = Recorder::start("n1", api.client(), env, scope);
    Runner {
        config: Arc::new(config("/nonexistent".as_ref())),
        env: env.clone(),
        client: api.client(),
        images: Images::new(runtime.clone(), objects.clone(), events.clone(), env.clone()),
        runtime,
        objects,
        events,
        host: None,
        node: Allocatable::default(),
    }
}

#[tokio::test(start_paused = true)]
async fn each_entry_point_runs_a_pod() {
    for entry in ["run", "run_with", "fleet"] {
        let ((api, env, scope), root) = (world(), tempfile::tempdir().unwrap());
        let (config, machine, mut options) = (config(root.path()), simulated(&env), Options::default());
        options.simulated_machine = Some(machine.clone());
        let agent = match entry {
            "run" => quorate_node::run(config, env.clone(), scope, api.client()),
            "run_with" => quorate_node::run_with(config, options, env.clone(), scope, api.client()),
            _ => fleet::run(vec![config], options, env.clone(), scope, api.client()),
        };
        api.put("pods", web());
        env.clock.timeout(Duration::from_secs(15), agent).await.unwrap_err();
        assert_eq!(phase(&api.get("pods", "default", "web").unwrap()), "Running", "{entry}");
        assert_eq!(machine.observe(None).await.unwrap().len(), usize::from(entry == "run_with"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_runner_serves_a_manager_a_worker_and_one_action() {
    let (api, env, scope) = world();
    let _manager = manager::start(runner(&api, &env, &scope), &scope);
    api.put("pods", web());
    api.until("web", "Running", |pod| phase(pod) == "Running").await;

    let api = Api::new();
    api.put("pods", web());
    let pod: Arc<Pod> = Arc::new(from_value(api.get("pods", "default", "web").unwrap()).unwrap());
    let desired = worker::Desired { pod: pod.clone(), gone: false, leave: None, refused: None };
    let _worker = worker::spawn(runner(&api, &env, &scope), desired, &scope, mpsc::channel(1).0);
    api.until("web", "Running", |pod| phase(pod) == "Running").await;

    let runner = runner(&api, &env, &scope);
    let mut at = Situation { pod, observed: PodObservation::default(), ending: scope.token() };
    assert_eq!(runner.run(Action::CreateSandbox { attempt: 0 }, at.clone()).await, Outcome::Done);
    at.observed = runner.runtime.observe_pod("uid-web").await.unwrap();
    assert_eq!(runner.addresses(&at).pod, ["10.244.1.2"]);
}

#[tokio::test]
async fn configurations_come_as_the_released_messages() {
    let ((api, env, scope), root) = (world(), tempfile::tempdir().unwrap());
    let pod: Pod = from_value(web()).unwrap();
    let spec = &pod.spec.as_ref().unwrap().containers[0];
    let volumes =
        Volumes::new(root.path().into(), Objects::start(api.client(), &scope), env.clone(), Allocatable::default());
    let dns = dns_config(&pod, &ClusterDns { server: [10, 96, 0, 10].into(), domain: "c.local".into() }, "");
    let context = SandboxContext { node: "n1", log_root: root.path(), dns, cgroup_parent: "/p".into(), domain: "" };
    let sandbox = sandbox_config(&pod, 2, &context).unwrap();
    assert_eq!(sandbox.dns_config.as_ref().unwrap().servers, ["10.96.0.10"]);
    let context = ContainerContext {
        kind: ContainerKind::Main,
        attempt: 3,
        image: &Image::default(),
        environment: vec![("A".into(), "\u{e4}".into())],
        mounts: volumes.mounts(&pod, spec, &[]).unwrap(),
        message_file: None,
        qos: Qos::BestEffort,
        node_memory_bytes: 1 << 30,
        seccomp_dir: root.path(),
        ends_whole: false,
        target_id: None,
    };
    let container = container_config(&pod, spec, &context).unwrap();
    assert_eq!((container.envs[0].value.as_str(), container.mounts[0].container_path.as_str()), ("\u{e4}", "/v"));
    assert_eq!(container.linux.clone().unwrap().resources, Some(resources(None, Qos::BestEffort, 1 << 30)));

    let runtime = simulated(&env);
    assert_eq!(runtime.pull_image("nginx:1", None).await.unwrap(), "nginx:1");
    let id = runtime.run_sandbox(sandbox.clone()).await.unwrap();
    runtime.create_container(&id, container, sandbox).await.unwrap();
    let seen = runtime.observe(None).await.unwrap().into_values().next().unwrap();
    assert_eq!((seen.sandboxes[0].attempt, seen.containers[0].attempt), (2, 3));

    let claimed =
        json!({"spec": {"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}});
    let refused = volumes.set_up(&from_value(claimed).unwrap(), &Addresses::default()).await.unwrap_err();
    assert!(refused.volume == "v" && matches!(refused.source, VolumeError::Unsupported), "{refused}");
}

#[tokio::test]
async fn the_feed_fills_a_catalog_and_the_owner_task() {
    let ((api, _, scope), env, root) = (world(), Env::real(), tempfile::tempdir().unwrap());
    let spec = json!({"clusterIP": "10.96.0.5", "ports": [{"port": 80}]});
    api.put("services", json!({"metadata": {"namespace": "default", "name": "web"}, "spec": spec}));
    api.put("nodes", json!({"metadata": {"name": "n1"}}));
    let nodes = feed::nodes(&api.client(), &env, &scope).recv().await;
    assert!(matches!(&nodes, Some(Event::Nodes(all)) if all[0].name == "n1"), "{nodes:?}");
    let mut events = feed::start(&api.client(), &env, &scope);
    let change = loop {
        if let Event::Catalog(change @ Change::Services(_)) = events.recv().await.unwrap() {
            break change;
        }
    };
    let (mut catalog, key) = (Catalog::default(), ServiceKey::new("default", "web"));
    assert_eq!(catalog.apply(change.clone()), [key.clone()].into());
    assert_eq!(plan(catalog.service(&key).unwrap(), catalog.groups_of(&key), &Viewpoint::default()).fronts.len(), 1);

    // Without a complete list the task writes nothing to the kernel.
    let (catalog, (sender, feed)) = (SharedCatalog::default(), mpsc::channel(1));
    let parts = dataplane::Parts {
        constants: ruleset::Constants { services: None, own_dns: None },
        viewpoint: Viewpoint::default(),
        proxy: false,
        addresses: Vec::new(),
        catalog: catalog.clone(),
        ipam: Arc::new(ipam::Ipam::open(root.path()).unwrap().into()),
        netlink: netlink::open(&scope).unwrap(),
        published: Vec::new(),
    };
    let _dataplane = dataplane::start(parts, feed, &env, &scope);
    sender.send(Event::Catalog(change)).await.unwrap();
    let filled = async {
        while catalog.read().service(&key).is_none() {
            env.clock.sleep(Duration::from_millis(5)).await;
        }
    };
    env.clock.timeout(Duration::from_secs(30), filled).await.unwrap();
    scope.cancel();
}
