//! Plans on small clusters, as the command prints them.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::{Plan, Request, Schedulers, goals};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::view::OwnerKind;

#[derive(Default)]
struct World {
    nodes: Vec<Value>,
    pods: Vec<Value>,
    budgets: Vec<Value>,
}

impl World {
    /// Nodes n0, n1, … with so many CPUs.
    fn new(cpus: &[i64]) -> Self {
        let node = |(at, cpus): (usize, &i64)| {
            let name = format!("n{at}");
            let metadata = json!({"name": name, "labels": {"kubernetes.io/hostname": name}});
            json!({"metadata": metadata, "status": {"allocatable": {"cpu": cpus, "memory": "64Gi", "pods": 110}}})
        };
        Self { nodes: cpus.iter().enumerate().map(node).collect(), ..Self::default() }
    }

    /// A ready pod of the ReplicaSet that its name begins with.
    fn pod(&mut self, name: &str, node: &str, cpus: i64) -> &mut Value {
        let app = name.split('-').next().unwrap();
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "controller": true});
        self.pods.push(json!({
            "metadata": {"namespace": "a", "name": name, "uid": name, "labels": {"app": app}, "ownerReferences": [owner]},
            "spec": {"nodeName": node, "schedulerName": "own", "containers": [{"resources": {"requests": {"cpu": cpus}}}]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        }));
        self.pods.last_mut().unwrap()
    }

    fn budget(&mut self, app: &str, allowed: i64) {
        let (metadata, selector) = (json!({"namespace": "a", "name": app}), json!({"matchLabels": {"app": app}}));
        self.budgets.push(
            json!({"metadata": metadata, "spec": {"selector": selector}, "status": {"disruptionsAllowed": allowed}}),
        );
    }

    fn cluster(&self) -> Cluster {
        let mut cluster = Cluster::default();
        for node in &self.nodes {
            cluster.view.put_node(NodeInfo::from_json(node).unwrap());
        }
        for budget in &self.budgets {
            cluster.put("PodDisruptionBudget", budget);
        }
        for pod in &self.pods {
            let app = pod["metadata"]["labels"]["app"].as_str().unwrap();
            let selector = json!({"matchLabels": {"app": app}});
            cluster.view.put_owner(OwnerKind::ReplicaSet, ("a".into(), app.into()), Some(&selector));
            for kind in ["ReplicaSet", "Job"] {
                cluster.put(kind, &json!({"metadata": {"namespace": "a", "name": app}, "spec": {"template": {}}}));
            }
            cluster.view.put_pod(PodInfo::from_json(pod).unwrap());
            cluster.put("Pod", pod);
        }
        cluster
    }

    fn plan(&self, goals: Value, limits: Value) -> Plan {
        goals::plan(&mut self.cluster(), &request(goals, limits))
    }

    /// Plans, proves and applies `count` times; gives the moves.
    fn rounds(&mut self, count: usize, goals: &Value, limits: &Value) -> Vec<String> {
        let mut moves = Vec::new();
        for _ in 0..count {
            for wave in self.plan(goals.clone(), limits.clone()).waves {
                goals::verify(&mut self.cluster(), &request(goals.clone(), limits.clone()), &wave).unwrap();
                for own in wave {
                    let pod = self.pods.iter_mut().find(|pod| pod["metadata"]["name"] == own.pod.key.1).unwrap();
                    pod["spec"]["nodeName"] = own.to.clone().into();
                    moves.push(format!("{} {}", own.pod.key.1, own.to));
                }
            }
        }
        moves
    }
}

fn schedulers() -> Schedulers {
    Schedulers { names: vec!["own".to_owned()], packing: Vec::new() }
}

fn request(goals: Value, limits: Value) -> Request {
    Request::from_json(&json!({"goals": goals, "limits": limits}), schedulers()).unwrap()
}

fn lines(plan: &Plan) -> Vec<String> {
    plan.to_string().lines().map(|line| line.trim().to_owned()).collect()
}

#[test]
fn res_1_replicas_that_stand_evenly_on_the_untainted_nodes_stay() {
    let mut world = World::new(&[16; 6]);
    for node in &mut world.nodes[3..] {
        node["spec"] = json!({"taints": [{"key": "k", "effect": "NoSchedule"}]});
    }
    for at in 0..12 {
        world.pod(&format!("web-{at}"), &format!("n{}", at % 3), 1);
    }
    assert!(world.rounds(10, &json!({"fit": true, "balance": {"tolerancePercent": 10}}), &json!({})).is_empty());
    world.nodes[3]["spec"] = json!({});
    assert_eq!(world.rounds(10, &json!({"fit": true}), &json!({})), ["web-0 n3", "web-1 n3", "web-11 n3"]);
}

#[test]
fn res_2_a_preference_moves_a_pod_only_when_the_node_has_room() {
    let mut world = World::new(&[2, 8, 8, 8]);
    world.nodes[0]["metadata"]["labels"]["disk"] = "ssd".into();
    let term = json!({"weight": 1, "preference": {"matchExpressions": [{"key": "disk", "operator": "Exists"}]}});
    for at in 1..4 {
        world.pod(&format!("web-{at}"), &format!("n{at}"), 1)["spec"]["affinity"] =
            json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [term]}});
    }
    world.pod("one", "n0", 1);
    world.pod("two", "n0", 1);
    assert!(world.rounds(10, &json!({"fit": true}), &json!({})).is_empty());
    world.pods.pop();
    assert_eq!(world.rounds(10, &json!({"fit": true}), &json!({})), ["web-1 n0"]);
    for (pod, node) in world.pods.iter_mut().zip(["n1", "n2", "n2"]) {
        pod["spec"]["nodeName"] = node.into();
    }
    assert_eq!(
        world.rounds(10, &json!({"fit": true}), &json!({})).first().unwrap(),
        "web-2 n0",
        "the crowded node gives"
    );
}

#[test]
fn the_pods_of_a_packing_scheduler_stay_together() {
    let mut world = World::new(&[8, 8]);
    for at in 0..4 {
        world.pod(&format!("web-{at}"), "n0", 1);
    }
    let spread = request(json!({"fit": true, "balance": {"tolerancePercent": 10}}), json!({}));
    let mut packed = spread.clone();
    packed.schedulers.packing.clone_from(&spread.schedulers.names);
    assert_eq!([spread, packed].map(|own| goals::plan(&mut world.cluster(), &own).moves()), [2, 0]);
}

#[test]
fn pods_that_must_stay_say_why() {
    let mut world = World::new(&[64, 16]);
    world.pod("bare", "n0", 1)["metadata"]["ownerReferences"] = json!([]);
    world.pod("daemon", "n0", 1)["metadata"]["ownerReferences"][0]["kind"] = "DaemonSet".into();
    world.pod("guarded", "n0", 1);
    world.budget("guarded", 0);
    world.pod("high", "n0", 1)["spec"]["priority"] = 5.into();
    world.pod("huge", "n0", 17);
    world.pod("job", "n0", 1)["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "batch/v1", "kind": "Job", "name": "job", "controller": true}]);
    world.pod("local", "n0", 1)["spec"]["volumes"] = json!([{"hostPath": {"path": "/data"}}]);
    world.pod("mistyped", "n0", 1)["metadata"]["annotations"] = json!({"scheduling.quorate.io/reschedule": "no"});
    world.pod("opted", "n0", 1)["metadata"]["annotations"] = json!({"scheduling.quorate.io/reschedule": "false"});
    world.pod("other", "n0", 1)["spec"]["schedulerName"] = "other".into();
    let wanted = [
        "No moves.",
        "Not moved:",
        "a/bare: it has no controller",
        "a/guarded: its disruption budget guarded allows no eviction",
        "a/high: its priority is too high",
        "a/huge: it fits on no other node",
        "a/job: it belongs to a Job",
        "a/local: it has a node-local volume",
        "a/mistyped: it has opted out",
        "a/opted: it has opted out",
        "a/other: it belongs to an outside scheduler",
        "Not reached: node n0 keeps 9 of its pods",
    ];
    assert_eq!(lines(&world.plan(json!({"emptyNodes": ["n0"]}), json!({"belowPriority": 5}))), wanted);
}

#[test]
fn budgets_and_limits_cut_waves_and_plans() {
    let mut world = World::new(&[8, 8]);
    for at in 0..5 {
        world.pod(&format!("web-{at}"), "n0", 1);
    }
    world.budget("web", 4);
    let sizes =
        |limits| world.plan(json!({"emptyNodes": ["n0"]}), limits).waves.iter().map(Vec::len).collect::<Vec<_>>();
    assert_eq!(sizes(json!({})), [4, 1]);
    assert_eq!(sizes(json!({"waveSize": 2})), [2, 2, 1]);
    assert_eq!(sizes(json!({"budgetPercent": 50})), [2]);
    assert_eq!(sizes(json!({"maxMovesPerHour": 3})), [3]);
}

#[test]
fn a_cascade_needs_depth_and_takes_two_waves_and_goes_stale() {
    let mut world = World::new(&[4, 4, 2]);
    world.pod("large", "n0", 4);
    world.pod("small", "n1", 2);
    let goal = json!({"emptyNodes": ["n0"]});
    assert_eq!(world.plan(goal.clone(), json!({})).moves(), 0);
    let plan = world.plan(goal.clone(), json!({"cascadeDepth": 1}));
    assert_eq!(
        lines(&plan),
        ["Wave 1:", "a/small: n1 -> n2 (makes way for a/large)", "Wave 2:", "a/large: n0 -> n1 (empties its node)"]
    );
    world.pod("late", "n2", 1);
    let stale = goals::verify(&mut world.cluster(), &request(goal, json!({})), &plan.waves[0]);
    assert_eq!(stale.unwrap_err(), "pod a/small no longer fits on node n2: Insufficient cpu");
}

#[test]
fn room_is_made_for_a_pod_or_a_shape_with_few_moves() {
    let mut world = World::new(&[4; 4]);
    for (at, cpus) in [1, 2, 2, 3].into_iter().enumerate() {
        world.pod(&format!("p{at}"), &format!("n{at}"), cpus);
    }
    world.pod("big", "", 4);
    let plan = |goal| lines(&world.plan(goal, json!({})));
    assert_eq!(plan(json!({"makeRoomFor": ["a/big"]})), ["Wave 1:", "a/p0: n0 -> n3 (makes room for a/big)"]);
    assert_eq!(plan(json!({"defragment": {"shape": {"cpu": 2}, "count": 3}})), ["No moves."]);
    let wanted = [
        "Wave 1:",
        "a/p0: n0 -> n3 (defragments)",
        "a/p1: n1 -> n2 (defragments)",
        "Not reached: there is room for 2 of 3 pods of the shape",
    ];
    assert_eq!(plan(json!({"defragment": {"shape": {"cpu": 4}, "count": 3}})), wanted);
}

#[test]
fn a_pod_leaves_a_node_on_which_it_fails_unless_all_its_siblings_fail() {
    let mut world = World::new(&[4; 3]);
    for (name, node) in [("bad-0", "n0"), ("bad-1", "n1"), ("web-0", "n0")] {
        world.pod(name, node, 1)["status"] = json!({"containerStatuses": [{"restartCount": 5}]});
    }
    assert_eq!(world.rounds(1, &json!({"failing": {"restarts": 5}}), &json!({})), ["web-0 n2"]);
}

#[test]
fn broken_rules_and_uneven_load_are_fixed_once() {
    let mut world = World::new(&[10, 10]);
    for at in 0..4 {
        world.pod(&format!("p{at}"), "n0", 2);
    }
    assert_eq!(world.rounds(3, &json!({"balance": {"tolerancePercent": 10}}), &json!({})), ["p0 n1", "p1 n1"]);
    world.pods[0]["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "n0"});
    assert_eq!(
        lines(&world.plan(json!({"fit": true}), json!({}))),
        ["Wave 1:", "a/p0: n1 -> n0 (breaks its node affinity)"]
    );
}

#[test]
fn a_resized_pod_is_moved_to_where_its_templates_requests_fit() {
    for (generation, target) in [(1, None), (2, Some("n2"))] {
        let mut world = World::new(&[4, 2, 4]);
        world.pod("web-0", "n0", 1)["metadata"]["generation"] = generation.into();
        let mut cluster = world.cluster();
        let template = json!({"spec": {"containers": [{"resources": {"requests": {"cpu": 3}}}]}});
        cluster
            .put("ReplicaSet", &json!({"metadata": {"namespace": "a", "name": "web"}, "spec": {"template": template}}));
        cluster.put("Pod", &world.pods[0]);
        cluster.allow_for_resizes();
        let request = Request::from_json(&json!({"goals": {"emptyNodes": ["n0"]}}), schedulers()).unwrap();
        let plan = goals::plan(&mut cluster, &request);
        assert_eq!(plan.waves.first().map(|wave| wave[0].to.as_str()), target, "{plan}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(16), ..ProptestConfig::default() })]

    /// `rounds` proves each wave on the cluster that the waves before it have left.
    #[test]
    fn every_wave_holds_and_fit_with_balance_comes_to_rest(pods in prop::collection::vec((0..3, 0..5, 1..4_i64), 0..16)) {
        let mut world = World::new(&[8; 5]);
        for (at, (app, node, cpus)) in pods.into_iter().enumerate() {
            world.pod(&format!("app{app}-{at}"), &format!("n{node}"), cpus);
        }
        world.rounds(1, &json!({"emptyNodes": ["n0"], "defragment": {"shape": {"cpu": 6}, "count": 2}}), &json!({"cascadeDepth": 2}));
        let goals = json!({"fit": true, "balance": {"tolerancePercent": 10}});
        world.rounds(5, &goals, &json!({}));
        prop_assert_eq!(world.rounds(1, &goals, &json!({})), Vec::<String>::new());
    }
}
