//! Sampling, the incremental counts and preemption.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::*;
use crate::explain::explain;
use crate::node::{HOSTNAME_LABEL, NodeInfo, ZONE_LABEL};
use crate::preemption::select_victims;
use crate::preemption_state::Budget;
use crate::profile;
use crate::score::SCORES;

fn node(name: &str, zone: &str) -> NodeInfo {
    let labels = json!({HOSTNAME_LABEL: name, ZONE_LABEL: zone});
    let status = json!({"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"}});
    NodeInfo::from_json(&json!({"metadata": {"name": name, "labels": labels}, "status": status})).unwrap()
}

/// The part of the name before a dash is its label `app`.
fn pod(name: &str, node: &str, cpu: u32, mut spec: Value) -> PodInfo {
    spec["containers"] = json!([{"resources": {"requests": {"cpu": cpu.to_string()}}}]);
    (spec["nodeName"], spec["schedulerName"]) = (json!(node), json!("default-scheduler"));
    let metadata = json!({"name": name, "namespace": "a", "labels": {"app": name.split('-').next()}});
    PodInfo::from_json(&json!({"metadata": metadata, "spec": spec})).unwrap()
}

fn cluster(nodes: usize, pods: Vec<PodInfo>) -> View {
    let mut view = View::default();
    for number in 0..nodes {
        view.put_node(node(&format!("n{number}"), &format!("z{}", number * 3 / nodes)));
    }
    for pod in pods {
        view.put_pod(pod);
    }
    view
}

/// A spec with one rule about the pods labelled `app`.
fn rule(kind: usize, key: &str, app: &str) -> Value {
    let term = json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}});
    let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
    let preferred =
        json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 50, "podAffinityTerm": term}]});
    let spread = |when: &str| {
        let constraint = json!({"topologyKey": key, "labelSelector": term["labelSelector"], "maxSkew": 1, "whenUnsatisfiable": when});
        json!({"topologySpreadConstraints": [constraint]})
    };
    match kind {
        0 => json!({"affinity": {"podAntiAffinity": required}}),
        1 => spread("DoNotSchedule"),
        2 => spread("ScheduleAnyway"),
        3 => json!({"affinity": {"podAffinity": required}}),
        4 => json!({"affinity": {"podAntiAffinity": preferred}}),
        _ => json!({}),
    }
}

fn place_all(view: &mut View, count: u64, spec: &Value) -> Vec<String> {
    let place = |sequence| {
        let pod = pod(&format!("web-{sequence}"), "", 0, spec.clone());
        let Decision::Bind { node } = decide(view, &pod, sequence) else { panic!("pod {sequence} fits") };
        view.put_pod(PodInfo { node_name: node.clone(), ..pod });
        node
    };
    (0..count).map(place).collect()
}

#[test]
fn sampling_finds_the_last_feasible_node() {
    let mut view = cluster(250, Vec::new());
    let anti = rule(0, HOSTNAME_LABEL, "web");
    assert_eq!(place_all(&mut view, 250, &anti).into_iter().collect::<BTreeSet<_>>().len(), 250);
    let Decision::Unschedulable(diagnosis) = decide(&view, &pod("web-x", "", 0, anti), 7) else { panic!() };
    assert_eq!((diagnosis.nodes, diagnosis.reasons.values().sum::<usize>()), (250, 250));
}

#[test]
fn pods_too_small_to_change_a_score_are_spread_evenly() {
    let mut view = cluster(500, Vec::new());
    assert_eq!(place_all(&mut view, 500, &json!({})).into_iter().collect::<BTreeSet<_>>().len(), 500);
}

#[test]
fn a_sample_spans_the_zones() {
    let mut view = cluster(1000, Vec::new());
    let mut zones: BTreeMap<String, usize> = BTreeMap::new();
    for name in place_all(&mut view, 30, &rule(2, ZONE_LABEL, "web")) {
        *zones.entry(view.node(&name).unwrap().node.labels[ZONE_LABEL].clone()).or_default() += 1;
    }
    assert_eq!(zones.into_values().collect::<Vec<_>>(), [10, 10, 10]);
}

fn ranked(name: &str, node: &str, cpu: u32, priority: i64) -> PodInfo {
    pod(name, node, cpu, json!({"priority": priority}))
}

fn victims(view: &View, pod: &PodInfo) -> Option<String> {
    let plan = select_victims(view, pod, 0)?;
    Some(format!("{}: {}", plan.node, plan.victims.into_iter().map(|key| key.1).collect::<Vec<_>>().join(" ")))
}

#[test]
fn the_fewest_and_least_important_pods_are_preempted() {
    let first = [ranked("a", "n0", 1, 1), ranked("b", "n0", 1, 2), ranked("c", "n0", 2, 5)];
    let view = cluster(2, first.into_iter().chain([ranked("d", "n1", 4, 3)]).collect());
    let preempting = |cpu, priority| victims(&view, &ranked("p", "", cpu, priority));
    assert_eq!(preempting(1, 9).unwrap(), "n0: a");
    assert_eq!(preempting(2, 9).unwrap(), "n0: b a");
    assert_eq!(preempting(4, 9).unwrap(), "n1: d");
    assert_eq!([preempting(4, 3), preempting(5, 9)], [None, None]);
    assert_eq!(victims(&view, &pod("p", "", 1, json!({"priority": 9, "preemptionPolicy": "Never"}))), None);
}

#[test]
fn a_budget_is_kept_where_there_is_a_choice() {
    let mut view = cluster(2, vec![ranked("guarded", "n0", 4, 1), ranked("free", "n1", 4, 2)]);
    let high = ranked("p", "", 4, 9);
    assert_eq!(victims(&view, &high).unwrap(), "n0: guarded");
    let budget =
        json!({"spec": {"selector": {"matchLabels": {"app": "guarded"}}}, "status": {"disruptionsAllowed": 0}});
    view.preemption.budgets.insert(("a".to_owned(), "pdb".to_owned()), Budget::from_json(&budget));
    assert_eq!(victims(&view, &high).unwrap(), "n1: free");
    view.remove_node("n1");
    assert_eq!(select_victims(&view, &high, 0).unwrap().violations, 1);
}

#[test]
fn anti_affinity_is_cured_by_preemption_in_both_directions() {
    let anti = |name: &str, node: &str, priority: i64| PodInfo {
        priority,
        ..pod(name, node, 0, rule(0, HOSTNAME_LABEL, "web"))
    };
    let view = cluster(1, vec![ranked("web-1", "n0", 0, 1), ranked("other", "n0", 0, 1)]);
    assert_eq!(victims(&view, &anti("p", "", 9)).unwrap(), "n0: web-1");
    let view = cluster(1, vec![anti("hermit", "n0", 1), ranked("other", "n0", 0, 1)]);
    assert_eq!(victims(&view, &ranked("web-1", "", 0, 9)).unwrap(), "n0: hermit");
}

#[test]
fn a_nomination_holds_room_against_all_but_higher_priorities() {
    let (mut view, nominee) = (cluster(1, Vec::new()), ranked("p", "", 3, 5));
    view.preemption.nominate(&nominee, "n0");
    let fits = |pod: &PodInfo| matches!(decide(&view, pod, 0), Decision::Bind { .. });
    let pods = [nominee, ranked("q", "", 2, 5), ranked("q", "", 1, 0), ranked("q", "", 2, 6)];
    assert_eq!(pods.each_ref().map(fits), [true, false, true, true]);
}

#[test]
fn an_explanation_does_not_advise_tolerating_a_node_condition() {
    let advice = |key: &str| {
        let spec = json!({"taints": [{"key": key, "effect": "NoSchedule"}]});
        let taints = NodeInfo::from_json(&json!({"metadata": {"name": "n0"}, "spec": spec})).unwrap().taints;
        let mut view = View::default();
        view.put_node(NodeInfo { taints, ..node("n0", "z0") });
        explain(&view, &ranked("p", "", 1, 0)).lines().last().unwrap().to_owned()
    };
    assert_eq!(advice("gpu"), "  - tolerate gpu:NoSchedule, or remove that from node n0");
    assert_eq!(
        advice("node.kubernetes.io/disk-pressure"),
        "  - node n0 has node.kubernetes.io/disk-pressure:NoSchedule; `kubectl describe node n0` shows the cause"
    );
}

#[test]
fn an_explanation_names_the_closest_node() {
    let mut view = cluster(3, vec![ranked("a", "n0", 4, 0), ranked("b", "n1", 2, 0)]);
    view.put_node(NodeInfo { unschedulable: true, ..node("n2", "z2") });
    let expected = "pod a/p is pending.\n\n0 of 3 nodes fit.\n  2 Insufficient cpu: n0, n1\n  1 node(s) were unschedulable: n2\n\n\
        What would make it fit:\n  - free 1000m cpu on node n1, or request that much less\n  - kubectl uncordon n2\n";
    assert_eq!(explain(&view, &ranked("p", "", 3, 0)), expected);
    assert!(explain(&view, &ranked("p", "n1", 0, 0)).contains("Best scores:\n  1. n1: "));
}

#[test]
fn a_packing_profile_fills_one_node_after_another() {
    let strategy = json!({"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}});
    let pack = profile::read(&profile::tests::config(&json!([{"pluginConfig": [strategy]}]))).unwrap().remove(0);
    for (profile, used) in [(pack, 2), (Profile::default(), 6)] {
        let mut view = cluster(6, Vec::new());
        for sequence in 0..8 {
            let pod = pod(&format!("web-{sequence}"), "", 1, json!({}));
            let Decision::Bind { node } = schedule(&profile, &view, &pod, sequence) else { panic!() };
            view.put_pod(PodInfo { node_name: node, ..pod });
        }
        assert_eq!(view.nodes().filter(|state| !state.pods.is_empty()).count(), used);
    }
}

#[test]
fn images_count_by_size_and_by_the_share_of_nodes_that_have_them() {
    let mut view = cluster(4, Vec::new());
    for (name, image) in [("n0", "docker.io/library/big:latest"), ("n1", "big:latest"), ("n2", "r.example/small:1")] {
        view.put_node(NodeInfo { images: [image.to_owned()].into(), ..node(name, "z") });
    }
    view.put_image_size("big:latest", 1000 << 20);
    view.put_image_size("r.example/small:1", 40 << 20);
    let locality = SCORES.iter().find(|score| score.name == "ImageLocality").unwrap();
    let rate = |image: &str| {
        let pod = PodInfo { images: BTreeSet::from([image.to_owned()]).into(), ..pod("p", "", 1, json!({})) };
        (locality.score)(&view, &pod, &view.node_refs().collect::<Vec<_>>())
    };
    assert_eq!([rate("big"), rate("r.example/small:1")], [[48, 48, 0, 0], [0; 4]]);
}

#[test]
fn a_selector_follows_a_change_of_labels() {
    let (mut view, picky) = (cluster(2, Vec::new()), pod("p", "", 1, json!({"nodeSelector": {ZONE_LABEL: "z1"}})));
    assert_eq!(decide(&view, &picky, 0), Decision::Bind { node: "n1".to_owned() });
    view.put_node(node("n1", "z0"));
    view.put_node(node("n0", "z1"));
    assert_eq!(decide(&view, &picky, 0), Decision::Bind { node: "n0".to_owned() });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(16), ..ProptestConfig::default() })]

    /// Each step is an action, a pod, a node, a rule, its topology key and the app that it selects.
    #[test]
    fn incremental_counts_equal_a_fresh_view(steps in prop::collection::vec((0..8, 0..12_usize, 0..5, 0..6_usize, 0..2_usize, 0..2_usize), 1..50)) {
        let (mut view, mut nodes, mut pods) = (View::default(), BTreeMap::new(), BTreeMap::new());
        for (action, number, place, kind, key, app) in steps {
            let (apps, place) = (["web", "db"], format!("n{place}"));
            let spec = rule(kind, [HOSTNAME_LABEL, ZONE_LABEL][key], apps[app]);
            let pod = PodInfo { deleting: number == 11, ..pod(&format!("{}-{number}", apps[number % 2]), &place, 0, spec) };
            match action {
                0 | 1 => {
                    nodes.insert(place.clone(), node(&place, apps[key]));
                    view.put_node(node(&place, apps[key]));
                }
                2 if key == 0 => {
                    nodes.remove(&place);
                    view.remove_node(&place);
                }
                3 => drop((pods.remove(&pod.key), view.remove_pod(&pod.key))),
                _ => {
                    pods.insert(pod.key.clone(), pod.clone());
                    view.put_pod(pod);
                }
            }
            let mut fresh = View::default();
            nodes.values().cloned().for_each(|node| fresh.put_node(node));
            pods.values().cloned().for_each(|pod| fresh.put_pod(pod));
            for probe in (0..6).flat_map(|kind| [HOSTNAME_LABEL, ZONE_LABEL].map(|key| rule(kind, key, "web"))) {
                let probe = self::pod("web-probe", "", 0, probe);
                let outcome = |view: &View| {
                    let (cycle, all) = (CycleState::new(view, &probe), view.node_refs().collect::<Vec<_>>());
                    (all.iter().map(|state| cycle.filter(*state)).collect::<Vec<_>>(), profile::DEFAULT.score(view, &probe, &all))
                };
                prop_assert_eq!(outcome(&view), outcome(&fresh));
                let cycle = CycleState::new(&view, &probe);
                for node in view.node_refs() {
                    let copy = NodeRef { state: &node.state.clone(), row: &view.names.row(node.state), slot: node.slot };
                    prop_assert_eq!(cycle.filter(copy), cycle.filter(node), "a copy of a node");
                }
            }
        }
    }
}
