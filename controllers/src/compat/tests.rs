//! The released items, used as a program of an earlier release uses them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_api::name::ObjectKey;
use quorate_env::{Env, Scope};
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::action::{Action, Create, Note, Plan, Target};
use super::cache::{Cache, Change, Delta, Effect};
use super::controller::{
    claim, daemonset, deployment, disruption, endpoints, endpointslice, garbage, migration, mirror, namespace, nodefit,
    nodelifecycle, replicaset, resourcequota, revisions, slices, statefulset, tainteviction,
};
use super::execute::Executor;
use super::notes::Notes;
use super::projection::{self, Pod, Projected};
use super::resource::Kind;
use super::runner::{Controller, Pass, PassError, Station};
use super::{Config, Convert, Options, controller, observe};
use crate::testing::{Address, Fake};
use crate::{DEFAULT_NODE_GRACE, Metrics};

const NOW: Timestamp = Timestamp::UNIX_EPOCH;

fn object<K: DeserializeOwned>(mut object: Value) -> Arc<K> {
    object["metadata"] = json!({"name": "web", "namespace": "a", "uid": "u", "labels": {"app": "web"}});
    Arc::new(from_value(object).unwrap())
}

fn workload() -> Value {
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c"}]}});
    json!({
        "apiVersion": "apps/v1", "metadata": {"name": "web"},
        "spec": {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": template},
    })
}

fn pod() -> Value {
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n"]}]});
    json!({
        "spec": {
            "nodeName": "web", "hostname": "h", "subdomain": "s", "tolerations": [{"key": "k"}],
            "containers": [{"ports": [{"containerPort": 80}]}], "initContainers": [{"restartPolicy": "Always"}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}, {"name": "w"}],
            "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}},
        },
        "status": {
            "phase": "Running", "reason": "r", "podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}],
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
            "containerStatuses": [{"restartCount": 1}],
        },
    })
}

fn service() -> Value {
    json!({"spec": {
        "selector": {"app": "web"}, "ports": [{"port": 80}], "clusterIP": "None", "type": "ClusterIP",
        "ipFamilies": ["IPv4"], "publishNotReadyAddresses": true,
    }})
}

fn summary(actions: &[Action]) -> Vec<String> {
    let one = |action: &Action| match action {
        Action::Create(create) => format!("create {}", create.resource.kind),
        Action::CreatePods { pods, .. } => format!("create {} pods", pods.len()),
        Action::Patch(patch) => format!("patch {}", patch.target.resource.kind),
        Action::Delete(delete) => format!("delete {}", delete.target.resource.kind),
        Action::DeleteCollection { resource, .. } => format!("delete {}", resource.plural),
        Action::ConfirmOwner { .. } => "confirm".to_owned(),
        Action::Note(note) => note.reason.to_owned(),
        other => panic!("{other:?}"),
    };
    for action in actions {
        assert_eq!(Action::from_successor(action.clone().into_successor()), *action);
    }
    actions.iter().map(one).collect()
}

#[test]
fn a_converted_projection_equals_a_decoded_one() {
    fn check<K>(json: Value)
    where
        K: DeserializeOwned + Convert<Successor: DeserializeOwned + PartialEq + std::fmt::Debug>,
    {
        assert_eq!(object::<K>(json.clone()).convert(), object::<K::Successor>(json));
    }
    let storage = json!({"spec": {"volumeAttributesClassName": "x"}, "status": {
        "phase": "Bound", "currentVolumeAttributesClassName": "y",
        "modifyVolumeStatus": {"targetVolumeAttributesClassName": "z"},
    }});
    check::<Pod>(pod());
    check::<projection::Service>(service());
    check::<projection::StatefulSet>(workload());
    check::<projection::Node>(json!({"spec": {"unschedulable": true}, "status": {"conditions": [{"type": "Ready"}]}}));
    check::<projection::EndpointSlice>(json!({"addressType": "IPv4", "endpoints": [{"zone": "z"}], "ports": [{}]}));
    check::<projection::PersistentVolume>(storage.clone());
    check::<projection::PersistentVolumeClaim>(storage);
}

#[test]
fn the_converted_cache_follows_the_released_one() {
    let (cache, key) = (Cache::default(), ObjectKey::namespaced("a", "web"));
    let put = || cache.pods.put(Pod::clone(&object(pod())));
    put();
    let converted = cache.convert();
    assert_eq!(converted.pods.on_node("web").len(), 1);
    cache.pods.remove(&key, 7);
    assert!(converted.pods.all().is_empty());
    let pending = super::cache::Pending { kind: Kind::Pod, key, uid: "u".to_owned(), effect: Effect::Written(7) };
    assert!(cache.shows(&pending) && cache.lacks(&pending) && converted.shows(&pending.convert()));
    put();
    assert!(Arc::ptr_eq(&converted.pods.all()[0], &cache.convert().pods.all()[0]), "converted once");
    cache.pods.retain(&BTreeSet::new(), 9);
    assert!(converted.pods.all().is_empty());
    assert_eq!((Kind::ALL.len(), Kind::Lease.namespace()), (25, Some("kube-node-lease")));
    assert!(Kind::Pod.resource().is(Kind::Pod) && !observe::is_watched(Kind::Secret, &pending.key));
}

#[test]
fn the_released_plans_of_workloads() {
    let (pods, revisions, names) = (Vec::new, Vec::new, BTreeSet::new);
    let observed =
        deployment::Observed { deployment: object(workload()), sets: vec![], names: names(), with_pods: names() };
    assert_eq!(summary(&deployment::plan(&observed, NOW).actions)[0], "create ReplicaSet");
    let (set, nodes) = (object(workload()), vec![object(json!({}))]);
    let observed = daemonset::Observed { set, nodes, pods: pods(), revisions: revisions(), waits: BTreeMap::new() };
    assert_eq!(summary(&daemonset::plan(&observed, NOW).actions)[..2], ["create ControllerRevision", "create 1 pods"]);
    let observed =
        statefulset::Observed { set: object(workload()), pods: pods(), revisions: revisions(), claims: names() };
    assert_eq!(summary(&statefulset::plan(&observed, NOW).actions)[1..], ["create 1 pods", "patch StatefulSet"]);
    let (budget, pods) = (object(json!({"spec": {"minAvailable": 1}})), vec![object(pod())]);
    let observed = disruption::Observed { budget, pods: pods.clone(), expected: Ok(1) };
    assert_eq!(summary(&disruption::plan(&observed, NOW).actions), ["patch PodDisruptionBudget"]);

    let set: Arc<projection::ReplicaSet> = object(workload());
    let selector = quorate_api::selector::LabelSelector::parse("app=web").unwrap();
    assert_eq!(
        summary(&claim::claim((Kind::ReplicaSet, &*set), &selector, Kind::Pod, &pods).actions),
        ["confirm", "patch Pod"]
    );
    let template = &set.spec.template;
    let owner = revisions::Owner { kind: Kind::DaemonSet, object: &*set, template, collisions: None, limit: None };
    let begun = revisions::begin(&owner, &selector, &pods, &[], |_| false).unwrap();
    assert_eq!((begun.pods, begun.history.name), (pods.clone(), revisions::keep(&owner, &[], &[], |_| false).name));
    let owner = replicaset::Replicated {
        kind: Kind::ReplicaSet,
        metadata: set.metadata.clone(),
        replicas: 3,
        min_ready_seconds: 0,
        selector,
        template: template.clone(),
        status: set.status.clone(),
    };
    assert_eq!(replicaset::pod_from_template(&owner).body["metadata"]["generateName"], "web-");
    let observed = replicaset::Observed { owner, pods, neighbours: BTreeMap::new(), last_failure: None };
    assert_eq!(summary(&replicaset::plan(&observed, NOW).actions)[2], "create 2 pods");
}

#[test]
fn the_released_plans_of_endpoints() {
    let (key, pods) = (ObjectKey::namespaced("a", "web"), vec![object(pod())]);
    let observed = endpoints::Observed { key: key.clone(), service: Some(object(service())), endpoints: None, pods };
    assert_eq!(summary(&endpoints::plan(&observed, NOW).actions), ["create Endpoints"]);
    let (service, pods) = (object(service()), observed.pods);
    let plan =
        endpointslice::plan(&endpointslice::Observed { service, pods, slices: vec![], zones: BTreeMap::new() }, NOW);
    let [Action::Create(create)] = &plan.actions[..] else { panic!("{plan:?}") };
    assert_eq!(create.body["endpoints"][0]["addresses"], json!(["10.0.0.1"]));

    let cache = Cache::default();
    let delta: Delta<_> = cache.endpoint_slices.put(from_value(create.body.clone()).unwrap());
    assert_eq!(slices::service_of_slice(&delta, endpointslice::MANAGER), std::slice::from_ref(&key));
    let managed = slices::managed_slices(&cache, &key, endpointslice::MANAGER);
    let deletion = [slices::delete(&managed[0])];
    let (namespace, service, labels) = ("a".to_owned(), "web".to_owned(), BTreeMap::new());
    let owner = slices::SliceOwner { namespace, service, manager: "m", labels, reference: Value::Null };
    assert_eq!(slices::reconcile(&owner, &managed, Vec::new(), NOW), deletion);
    assert_eq!(
        mirror::plan(&mirror::Observed { service: None, endpoints: None, slices: managed }, NOW).actions,
        deletion
    );
}

#[test]
fn the_released_plans_of_nodes_namespaces_and_garbage() {
    let node: Arc<projection::Node> = object(json!({"spec": {"taints": [{"key": "x", "effect": "NoExecute"}]}}));
    assert!(nodefit::chooses(&json!({"nodeName": "web"}), &node) && nodefit::repels(&[], &node, &["NoExecute"]));
    let eviction = tainteviction::plan(&object::<Pod>(pod()), &node.spec.taints, NOW, NOW);
    assert_eq!(summary(&eviction.actions), ["TaintManagerEviction", "patch Pod", "delete Pod"]);
    let observed = nodelifecycle::Observed { node, pods: vec![], grace_left: None, evict: false, evict_after: None };
    let plan = nodelifecycle::plan(&observed, NOW);
    assert_eq!(
        (summary(&plan.actions), plan.look_again),
        (vec!["patch Node".to_owned()], Some(Duration::from_secs(5)))
    );
    let resource = Kind::Pod.resource();
    let item = garbage::Item::of(&Arc::new(resource.clone()), observed.node.metadata.clone()).unwrap();
    assert_eq!(summary(&garbage::plan(&item, &[garbage::Owner::Gone], &[]).actions), ["delete Pod"]);
    let contents = vec![namespace::Content { resource, remaining: 1, finalizers: BTreeMap::new(), estimate: 0 }];
    let observed = namespace::Observed { contents, ..namespace::Observed::default() };
    let plan = namespace::plan(&projection::Namespace::default(), &observed, NOW).unwrap();
    assert_eq!(summary(&plan.actions), ["patch Namespace", "delete pods"]);
}

struct Program {
    fake: Fake,
    config: Config,
    env: Env,
    scope: Scope,
}

impl Program {
    /// With the namespace `a` and a Deployment in it.
    fn new() -> Self {
        let (fake, metrics) = (Fake::default(), Metrics::register(&prometheus::Registry::new()).unwrap());
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}});
        fake.act(|world| world.create(Address::new("", "namespaces", "", ""), namespace).unwrap());
        fake.act(|world| world.create(Address::new("apps", "deployments", "a", ""), workload()).unwrap());
        let client = fake.client();
        let config = Config {
            client: client.clone(),
            client_for: Arc::new(move |_| client.clone()),
            sign_token: Arc::new(|_| Ok("TOKEN".to_owned())),
            metrics,
            cluster_ca_pem: "PEM".to_owned(),
            node_grace: DEFAULT_NODE_GRACE,
        };
        Self {
            fake,
            config,
            env: Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1),
            scope: Scope::root("test"),
        }
    }

    fn executor(&self) -> Executor {
        let (client, env) = (&self.config.client, &self.env);
        Executor::new(
            client.clone(),
            client.clone(),
            Notes::start(client.clone(), "test", env, &self.scope),
            env.clone(),
        )
    }

    async fn settled<const N: usize>(&self, plurals: [&str; N]) -> [usize; N] {
        self.env.clock.sleep(Duration::from_secs(60)).await;
        plurals.map(|plural| self.fake.world().list(plural).len())
    }
}

/// Labels every pod.
struct Labeller;

impl Controller for Labeller {
    fn name(&self) -> &'static str {
        "labeller"
    }

    fn account(&self) -> &'static str {
        "labeller"
    }

    fn wakes(&self, _cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        if let Change::Pod(delta) = change { vec![delta.key.clone()] } else { Vec::new() }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        let pod = pass.cache.pods.get(&key).filter(|pod| !pod.labels().contains_key("seen"));
        let label = |pod: Arc<Pod>| {
            let target = Target::namespaced(Kind::Pod.resource(), pod.namespace(), pod.name());
            Action::merge(target, json!({"metadata": {"labels": {"seen": "yes"}}}))
        };
        Box::pin(std::future::ready(Ok(Plan::of(pod.map(label).into_iter().collect()))))
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_assembles_the_released_controllers_and_its_own() {
    let (program, cache) = (Program::new(), Arc::new(Cache::default()));
    let Program { fake, config, env, scope } = &program;
    let start =
        |controller| Arc::new(Station::new(controller, program.executor(), config.metrics.clone(), env.clone()));
    let mut controllers = controller::all(config, env);
    controllers.push(Box::new(Labeller));
    let mut stations: Vec<_> = controllers.into_iter().map(start).collect();
    stations.push(resourcequota::station(config, env, scope));
    for station in &stations {
        scope.spawn("station", Arc::clone(station).work(Arc::clone(&cache), scope.clone()));
    }
    let own = Arc::clone(&cache);
    let listener: observe::Listener = Arc::new(move |change| stations.iter().for_each(|one| one.hear(&own, change)));
    observe::start(&config.client, &cache, &listener, env, scope);
    garbage::start(config, &cache, env, scope);
    migration::start(config, env, scope);
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "9"}}});
    fake.act(|world| world.create(Address::new("", "resourcequotas", "a", ""), quota).unwrap());
    assert_eq!(program.settled(["pods", "serviceaccounts", "configmaps"]).await, [2, 1, 1]);
    assert!(cache.pods.all().iter().all(|pod| pod.labels().contains_key("seen")));
    assert_eq!(fake.world().list("resourcequotas")[0]["status"]["used"]["pods"], "2");
    fake.act(|world| world.delete(&Address::new("apps", "deployments", "a", "web"), &json!({})).unwrap());
    assert_eq!(program.settled(["replicasets", "pods"]).await, [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn the_released_executor_reports_and_settles_its_writes() {
    let program = Program::new();
    let (executor, body) = (program.executor(), json!({"metadata": {"name": "p"}}));
    let create = Action::Create(Create { resource: Kind::Pod.resource(), namespace: Some("a".to_owned()), body });
    program.fake.lose_answer("pods");
    let note = Action::Note(Note::warning(k8s_openapi::api::core::v1::ObjectReference::default(), "Reason", "text"));
    let mut report = executor.carry_out(vec![note, create]).await;
    let pending = executor.settle(report.unsettled.remove(0)).await.unwrap().unwrap();
    assert_eq!((pending.kind, executor.has_gone(&pending).await), (Kind::Pod, false));
    assert_eq!(program.settled(["pods", "events"]).await, [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn the_released_entry_points_select_their_controllers() {
    type Entry = fn(Config, Env, Scope) -> BoxFuture<'static, ()>;
    let without_storage: Entry = |config, env, scope| {
        super::run_with(config, &Options { without_local_storage: true, ..Options::default() }, env, scope)
    };
    for (run, expected) in [(without_storage, [1, 2, 0]), (super::run, [1, 2, 1]), (super::run_on_hub, [1, 0, 0])] {
        let program = Program::new();
        program
            .scope
            .spawn("controllers", run(program.config.clone(), program.env.clone(), program.scope.child("all")));
        assert_eq!(program.settled(["serviceaccounts", "pods", "storageclasses"]).await, expected);
    }
}

#[test]
fn the_released_queue_backs_off() {
    let (mut queue, now) = (crate::queue::Queue::default(), quorate_env::Clock::real().now());
    assert_eq!([(); 2].map(|()| queue.failed(&ObjectKey::cluster("a"), now).as_millis()), [5, 10]);
}
