use serde_json::json;

use super::filter::{Objection, Refusal, Situation, outlook, outlook_everywhere};
use super::score::{SCORES, totals};
use super::*;
use crate::filter::Rule;
use crate::node::NodeInfo;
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
    let (states, nodes): (Vec<_>, Vec<_>) = (view.nodes().collect(), view.node_refs().collect());
    assert_eq!(totals(&view, &pod, &states), profile::DEFAULT.score(&view, &pod, &nodes));
    assert_eq!(
        SCORES.map(|own| (own.name, own.weight, (own.rate)(&view, &pod, &states))),
        PLUGINS.map(|own| (own.name, own.weight, (own.score)(&view, &pod, &nodes)))[..SCORES.len()]
    );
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
