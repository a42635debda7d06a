use serde_json::json;

use super::filter::{Objection, Refusal, Situation, outlook, outlook_everywhere};
use super::score::{SCORES, totals};
use super::*;
use crate::pod::PodData;
use crate::score::PLUGINS;

fn pod(name: &str, node: &str, cpu: &str, priority: i64) -> PodInfo {
    let containers = [json!({"resources": {"requests": {"cpu": cpu}}})];
    let spec = json!({"nodeName": node, "priority": priority, "containers": containers});
    PodInfo::from_json(&json!({"metadata": {"name": name}, "spec": spec})).unwrap()
}

/// Node a has 1 of 4 CPUs free, node b both of its 2.
fn view() -> View {
    let mut view = View::default();
    for (name, cpu) in [("a", "4"), ("b", "2")] {
        let allocatable = json!({"cpu": cpu, "memory": "1Gi", "pods": "9"});
        view.put_node(
            NodeInfo::from_json(&json!({"metadata": {"name": name}, "status": {"allocatable": allocatable}})).unwrap(),
        );
    }
    view.put_pod(pod("low", "a", "3", 0));
    view
}

#[test]
fn a_situation_filters_the_views_nodes_and_changed_copies() {
    let (view, pod) = (view(), pod("p", "", "3", 0));
    let situation = Situation::of(&view, &pod);
    let refused: Vec<_> = view.nodes().map(|state| (state, situation.objection(state).unwrap())).collect();
    let lacks = |removable| Objection {
        rule: Rule::Resources,
        refusal: Refusal { reasons: vec!["Insufficient cpu".into()], removable },
    };
    assert_eq!([&refused[0].1, &refused[1].1], [&lacks(true), &lacks(false)]);
    let Decision::Unschedulable(diagnosis) = schedule(&view, &pod, 0) else { panic!("it fits") };
    assert_eq!(outlook(&situation, &refused), diagnosis.preemption);
    assert_eq!(
        outlook_everywhere(&situation, 2),
        "0/2 nodes are available: 2 Preemption is not helpful for scheduling."
    );
    let (mut situation, mut copy) = (situation, view.node("a").unwrap().clone());
    let low = copy.take(&(String::new(), "low".into())).unwrap();
    situation.remove(&low, &copy.node);
    assert_eq!((situation.obstacle(), situation.objection(&copy)), (None, None));
}

#[test]
fn a_plan_names_the_victims() {
    let expected = Plan { node: "a".into(), victims: vec![(String::new(), "low".into())], violations: 0 };
    assert_eq!(plan(&view(), &pod("p", "", "3", 1), 0), Some(expected));
}

#[test]
fn scores_are_those_of_the_plugins() {
    let (view, pod) = (view(), pod("p", "", "1", 0));
    let (states, nodes): (Vec<_>, Vec<_>) = (view.nodes().collect(), view.inner.node_refs().collect());
    assert_eq!(totals(&view, &pod, &states), profile::DEFAULT.score(&view.inner, &pod.successor(), &nodes));
    assert_eq!(
        SCORES.map(|own| (own.name, own.weight, (own.rate)(&view, &pod, &states))),
        PLUGINS.map(|own| (own.name, own.weight, (own.score)(&view.inner, &pod.successor(), &nodes)))[..SCORES.len()]
    );
}

#[test]
fn the_view_lends_out_pods_as_they_were_put() {
    let mut view = view();
    let moved = pod("low", "b", "1", 0);
    let free = |view: &View| view.nodes().map(|state| (state.free("cpu"), state.free("pods"))).collect::<Vec<_>>();
    view.put_pod(moved.clone());
    assert_eq!(free(&view), [(4000, 9), (1000, 8)]);

    let node = view.node("b").unwrap().node.clone();
    view.remove_node("b");
    assert_eq!((view.nodes().len(), view.placed(&moved.key)), (1, Some(&moved)));
    view.put_node(node);
    assert_eq!(view.node("b").unwrap().pods[&moved.key], moved);
    assert_eq!(free(&view), [(4000, 9), (1000, 8)]);

    view.put_pod(PodInfo { finished: true, ..moved.clone() });
    assert_eq!(free(&view), [(4000, 9), (2000, 9)]);
    assert_eq!(view.remove_pod(&moved.key), None);
}

#[test]
fn devices_are_in_the_spec_and_convert_without_loss() {
    let object = json!({
        "metadata": {"name": "p"},
        "spec": {
            "nodeName": "a",
            "resourceClaims": [{"name": "shared", "resourceClaimName": "s"}, {"name": "made"}, {"name": "late"}, {"name": "unused"}],
            "initContainers": [{"name": "init"}, {"name": "sidecar", "restartPolicy": "Always"}],
            "containers": [{"name": "main", "resources": {"requests": {"example.com/gpu": "2"}}}],
        },
        "status": {
            "resourceClaimStatuses": [{"name": "made", "resourceClaimName": "m"}, {"name": "unused"}],
            "extendedResourceClaimStatus": {"resourceClaimName": "e"},
        },
    });
    let expected = json!({
        "claims": [
            {"name": "shared", "claim": "s"},
            {"name": "made", "claim": "m", "isGenerated": true},
            {"name": "late", "claim": null, "isGenerated": true},
            {"claim": "e", "isExtended": true},
        ],
        "containers": [
            {"name": "init", "isInit": true, "requests": null},
            {"name": "sidecar", "isInit": false, "requests": null},
            {"name": "main", "isInit": false, "requests": {"example.com/gpu": "2"}},
        ],
        "isUnbound": false,
    });

    let pod = PodInfo::from_json(&object).unwrap();
    assert_eq!(pod.value(&["devices"]), Some(&expected));
    assert_eq!(pod.successor(), PodData::from_json(&object).unwrap());
}

#[test]
fn a_missing_device_claim_counts_with_volumes() {
    let view = view();
    let spec = json!({"resourceClaims": [{"name": "gpu", "resourceClaimName": "absent"}]});
    let pod = PodInfo::from_json(&json!({"metadata": {"name": "p"}, "spec": spec})).unwrap();
    let obstacle = r#"resourceclaim "absent" not found"#;

    let Decision::Unschedulable(diagnosis) = schedule(&view, &pod, 0) else { panic!("it fits") };
    assert_eq!((diagnosis.rules, diagnosis.obstacle.as_deref()), (RuleSet::of(&[Rule::Volumes]), Some(obstacle)));
    assert_eq!(Situation::of(&view, &pod).obstacle(), Some((Rule::Volumes, obstacle.to_owned())));
    assert!(explain(&view, &pod).contains(obstacle));
}

#[tokio::test]
async fn config_and_options_become_settings() {
    let silent = tower::service_fn(|_: http::Request<kube::client::Body>| {
        std::future::pending::<Result<http::Response<kube::client::Body>, std::convert::Infallible>>()
    });
    let metrics = Metrics::register(&prometheus::Registry::new()).unwrap();
    let config = Config { client: kube::Client::new(silent, "default"), scheduler_name: "own".into(), metrics };
    let options = Options { profiles: vec![Profile::default()], own_thread: true, link: Some(Link::default()) };
    let Settings { scheduler_name, profiles, own_thread, link, .. } = settings(config.clone(), options);
    assert_eq!((scheduler_name.as_str(), profiles.len(), own_thread, link.is_some()), ("own", 1, true, true));
    let scope = Scope::root("test");
    scope.cancel();
    run(config, Env::real(), scope).await;
}
