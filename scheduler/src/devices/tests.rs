use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::filter::{Filter, FilterSet};
use crate::schedule::{Decision, schedule};
use crate::victims::Policy;
use crate::view::View;
use crate::{planner, preemption, profile};

fn key(name: &str) -> PodKey {
    ("a".to_owned(), name.to_owned())
}

fn put_cluster_object(view: &mut View, kind: Kind, name: &str, spec: &Value) {
    view.devices.put(kind, &(String::new(), name.to_owned()), Some(&json!({"spec": spec})));
}

/// The class `gpu`, and the nodes `n0`…, each with a pool of these devices.
fn cluster(nodes: &[Value]) -> View {
    let mut view = View::default();
    let class = json!({"selectors": selectors("device.driver == 'd'"), "extendedResourceName": "example.com/gpu"});
    put_cluster_object(&mut view, Kind::Classes, "gpu", &class);
    for (number, devices) in nodes.iter().enumerate() {
        let name = format!("n{number}");
        let node = json!({"metadata": {"name": name}, "status": {"allocatable": {"pods": "99"}}});
        view.put_node(NodeInfo::from_json(&node).unwrap());
        let slice = json!({
            "driver": "d", "nodeName": name, "pool": {"name": name, "resourceSliceCount": 1}, "devices": devices,
            "sharedCounters": [{"name": "card", "counters": {"memory": {"value": "8"}}}],
        });
        put_cluster_object(&mut view, Kind::Slices, &name, &slice);
    }
    view
}

/// `g0`…, four to a NUMA node.
fn gpus(count: usize) -> Value {
    let gpu =
        |at: usize| json!({"name": format!("g{at}"), "attributes": {"index": {"int": at}, "numa": {"int": at / 4}}});
    (0..count).map(gpu).collect()
}

fn selectors(expression: &str) -> Value {
    json!([{"cel": {"expression": expression}}])
}

fn choice(mut fields: Value) -> Value {
    fields["deviceClassName"] = json!("gpu");
    fields
}

/// Requests `r0`… of the class `gpu`, each with these fields.
fn requests(fields: &[Value]) -> Value {
    let request = |(at, own): (usize, &Value)| json!({"name": format!("r{at}"), "exactly": choice(own.clone())});
    json!({"requests": fields.iter().enumerate().map(request).collect::<Vec<_>>()})
}

fn put_claim(view: &mut View, name: &str, devices: &Value, status: &Value) {
    let metadata = json!({"uid": name, "finalizers": ["resource.kubernetes.io/delete-protection"]});
    let claim = json!({"metadata": metadata, "spec": {"devices": devices}, "status": status});
    view.devices.put(Kind::Claims, &key(name), Some(&claim));
}

fn pod(name: &str, claim: &str, node: &str, priority: i64) -> PodInfo {
    let spec =
        json!({"nodeName": node, "priority": priority, "resourceClaims": [{"name": "c", "resourceClaimName": claim}]});
    PodInfo::from_json(&json!({"metadata": {"name": name, "namespace": "a", "uid": name}, "spec": spec})).unwrap()
}

/// The claims of the pod's binding, or why it finds no node.
fn assume(view: &mut View, pod: &PodInfo) -> Result<Vec<Value>, String> {
    match schedule(&profile::DEFAULT, view, pod, 0) {
        Decision::Bind { node } => view.put_pod(PodInfo { node_name: node, ..pod.clone() }),
        Decision::Unschedulable(diagnosis) => return Err(diagnosis.to_string()),
    }
    Ok(view.devices.writes([pod]).claims.into_values().collect())
}

/// Assumes a pod with a new claim of its name. Returns its devices as `POOL/DEVICE …`, or why it gets none.
fn allocate(view: &mut View, name: &str, devices: &Value) -> String {
    put_claim(view, name, devices, &Value::Null);
    assume(view, &pod(name, name, "", 0)).map_or_else(|why| why, |claims| named(&claims[0]["allocation"]))
}

fn named(allocation: &Value) -> String {
    let results = allocation["devices"]["results"].as_array().unwrap().iter();
    let name = |result: &Value| format!("{}/{}", result["pool"].as_str().unwrap(), result["device"].as_str().unwrap());
    results.map(name).collect::<Vec<_>>().join(" ")
}

/// As the watches show a binding.
fn confirm(view: &mut View, name: &str, devices: &Value) {
    let (unbound, node) = (pod(name, name, "", 0), view.placed(&key(name)).unwrap().node_name.clone());
    let allocation = view.devices.writes([&unbound]).claims[name]["allocation"].clone();
    view.put_pod(pod(name, name, &node, 0));
    put_claim(view, name, devices, &json!({"allocation": allocation, "reservedFor": [{"name": name, "uid": name}]}));
}

#[test]
fn requests_get_their_devices_or_name_the_cause() {
    let picking = |expression: &str| requests(&[json!({"selectors": selectors(expression)})]);
    let constrained = |counts: &[usize], kind: &str| {
        let mut devices = requests(&counts.iter().map(|count| json!({"count": count})).collect::<Vec<_>>());
        devices["constraints"] = json!([{kind: "d/numa"}]);
        devices
    };
    let ten = "[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]";
    let listed = [choice(json!({"name": "many", "count": 9})), choice(json!({"name": "few", "count": 2}))];
    for (devices, wanted) in [
        (picking("device.attributes['d'].index == 5 && !has(device.attributes['other'].x)"), "n0/g5"),
        (requests(&[json!({}), json!({"selectors": selectors("device.attributes['d'].index == 0")})]), "n0/g1 n0/g0"),
        (json!({"requests": [{"name": "r", "firstAvailable": listed}]}), "n0/g0 n0/g1"),
        (
            requests(&[json!({"allocationMode": "All", "selectors": selectors("device.attributes['d'].numa == 1")})]),
            "n0/g4 n0/g5",
        ),
        (constrained(&[1, 1], "distinctAttribute"), "n0/g0 n0/g4"),
        (
            constrained(&[3, 2], "matchAttribute"),
            "(the free devices do not meet all requests, capacities and constraints)",
        ),
        (requests(&[json!({"count": 7})]), "1 cannot allocate all claims (request r0: too few devices match)"),
        (picking("false"), "request r0: no device matches its class, selectors and capacity requests"),
        (
            picking("device.attributes['d'].colour == 1"),
            "selector #0 on device d/n0/g0: CEL runtime error: no such key: colour",
        ),
        (picking(&format!("{ten}.all(a, {ten}.all(b, {ten}.all(c, {ten}.all(d, a + b + c + d >= 0))))")), "too costly"),
        (
            json!({"requests": [{"name": "r", "exactly": {"deviceClassName": "tpu"}}]}),
            "device class tpu does not exist",
        ),
    ] {
        let found = allocate(&mut cluster(&[gpus(6)]), "p", &devices);
        assert!(found == wanted || (!wanted.starts_with("n0/") && found.contains(wanted)), "{devices}: {found}");
    }
}

#[test]
fn a_search_that_would_try_every_order_ends_with_the_right_answer() {
    let mut view = cluster(&[gpus(31)]);
    let found = allocate(&mut view, "more", &requests(&vec![json!({}); 32]));
    assert!(found.contains("the free devices do not meet"), "{found}");
    let low = json!({"count": 15, "selectors": selectors("device.attributes['d'].index < 15")});
    let found = allocate(&mut view, "low", &requests(&[json!({"count": 16}), low]));
    assert!(found.starts_with("n0/g15 n0/g16"), "{found}");
    let mut apart = requests(&vec![json!({}); 9]);
    apart["constraints"] = json!([{"distinctAttribute": "d/numa"}]);
    let found = allocate(&mut cluster(&[gpus(32)]), "apart", &apart);
    assert!(found.contains("the search gave up"), "{found}");
}

#[test]
fn shares_and_partitions_are_counted() {
    let policy = json!({"default": "1G", "validRange": {"min": "1G", "step": "1G"}});
    let nic = json!({"name": "nic", "allowMultipleAllocations": true, "capacity": {"rate": {"value": "5G", "requestPolicy": policy}}});
    let mut view = cluster(&[json!([nic])]);
    let share = requests(&[json!({"capacity": {"requests": {"rate": "1500M"}}})]);
    assert_eq!([allocate(&mut view, "a", &share), allocate(&mut view, "b", &share)], ["n0/nic"; 2]);
    let claim = &view.devices.writes([&pod("a", "a", "", 0)]).claims["a"];
    assert_eq!(claim["allocation"]["devices"]["results"][0]["consumedCapacity"], json!({"rate": "2G"}));
    assert!(allocate(&mut view, "c", &share).contains("cannot allocate"));
    assert_eq!(allocate(&mut view, "d", &requests(&[json!({})])), "n0/nic");

    let part = |name: &str, amount: &str| json!({"name": name, "consumesCounters": [{"counterSet": "card", "counters": {"memory": {"value": amount}}}]});
    let mut view = cluster(&[json!([part("whole", "8"), part("left", "4"), part("right", "4")])]);
    assert_eq!(allocate(&mut view, "a", &requests(&[json!({"count": 2})])), "n0/left n0/right");
    assert!(allocate(&mut view, "b", &requests(&[json!({})])).contains("cannot allocate"));
}

#[test]
fn taints_defects_and_admin_access() {
    let (mut view, one) = (cluster(&[gpus(1)]), requests(&[json!({})]));
    let rule = json!({"deviceSelector": {"pool": "n0"}, "taint": {"key": "hot", "effect": "NoSchedule"}});
    put_cluster_object(&mut view, Kind::TaintRules, "hot", &rule);
    assert!(allocate(&mut view, "a", &one).contains("a taint that it does not tolerate"));
    let tolerations = json!([{"key": "hot", "operator": "Exists"}]);
    assert_eq!(allocate(&mut view, "b", &requests(&[json!({"tolerations": tolerations})])), "n0/g0");
    assert_eq!(
        allocate(&mut view, "c", &requests(&[json!({"tolerations": tolerations, "adminAccess": true})])),
        "n0/g0"
    );

    let twice = json!([{"name": "g"}, {"name": "g"}]);
    let found = allocate(&mut cluster(std::slice::from_ref(&twice)), "a", &one);
    assert!(found.contains("a resource pool of driver d is invalid: duplicate device name g"), "{found}");
    assert_eq!(allocate(&mut cluster(&[twice, gpus(1)]), "a", &one), "n1/g0");
}

#[test]
fn devices_stay_taken_whichever_watch_is_ahead_and_drain_when_their_pod_leaves() {
    let (mut view, one) = (cluster(&[gpus(1)]), requests(&[json!({})]));
    assert_eq!(allocate(&mut view, "a", &one), "n0/g0");
    view.put_pod(pod("a", "a", "n0", 0));
    assert!(allocate(&mut view, "b", &one).contains("too few devices are free"));
    confirm(&mut view, "a", &one);
    let gone = view.remove_pod(&key("a")).unwrap();
    assert_eq!(allocate(&mut view, "b", &one), "n0/g0");
    assert_eq!(view.devices.blockers(&key("b")), [key("a")]);
    // As a gang's plan undoes itself.
    view.remove_pod(&key("b"));
    view.put_pod(gone);
    assert!(allocate(&mut view, "b", &one).contains("too few devices are free"));
    view.remove_pod(&key("a"));
    assert_eq!(allocate(&mut view, "b", &one), "n0/g0");
    put_claim(&mut view, "a", &one, &Value::Null);
    assert_eq!((view.devices.blockers(&key("b")), view.devices.readiness(&key("b"))), (vec![], Readiness::Ready));
}

#[test]
fn preemption_frees_devices_and_a_nominee_keeps_them() {
    let (mut view, one, two) = (cluster(&[gpus(3)]), requests(&[json!({})]), requests(&[json!({"count": 2})]));
    for name in ["a", "b"] {
        allocate(&mut view, name, &one);
        confirm(&mut view, name, &one);
    }
    put_claim(&mut view, "high", &two, &Value::Null);
    let high = pod("high", "high", "", 9);
    let plan = preemption::select_victims(&view, &high, 0).unwrap();
    assert_eq!(plan.victims.len(), 1);
    view.preemption.nominate(&high, "n0");
    assert!(allocate(&mut view, "c", &one).contains("held for a nominated pod"));
    // A claim that another pod shares stays allocated.
    for name in ["a", "b"] {
        view.put_pod(pod(&format!("{name}2"), name, "n0", 10));
    }
    assert_eq!(preemption::select_victims(&view, &high, 0), None);
}

#[test]
fn a_nominee_keeps_the_devices_that_other_nodes_reach_too() {
    let (mut view, one) = (cluster(&[json!([]), json!([])]), requests(&[json!({})]));
    let slice =
        json!({"driver": "d", "allNodes": true, "pool": {"name": "all", "resourceSliceCount": 1}, "devices": gpus(2)});
    put_cluster_object(&mut view, Kind::Slices, "all", &slice);
    allocate(&mut view, "victim", &one);
    put_claim(&mut view, "high", &requests(&[json!({"count": 2})]), &Value::Null);
    view.preemption.nominate(&pod("high", "high", "", 9), "n0");
    assert!(allocate(&mut view, "low", &one).starts_with("0/2 nodes"));
    view.remove_pod(&key("victim"));
    assert!(allocate(&mut view, "low", &one).starts_with("0/2 nodes"));
    view.preemption.withdraw(&key("high"));
    assert_eq!(allocate(&mut view, "low", &one), "all/g0");
}

#[test]
fn no_pod_joins_the_claim_that_a_nominee_waits_for() {
    let (mut view, two) = (cluster(&[gpus(2)]), requests(&[json!({"count": 2})]));
    allocate(&mut view, "a", &two);
    confirm(&mut view, "a", &two);
    put_claim(&mut view, "high", &two, &Value::Null);
    view.preemption.nominate(&pod("high", "high", "", 9), "n0");
    assert!(assume(&mut view, &pod("replacement", "a", "", 0)).unwrap_err().contains("held for a nominated pod"));
}

#[test]
fn a_device_that_all_nodes_reach_is_freed_on_another_node() {
    let (mut view, one) = (cluster(&[json!([]), json!([]), json!([])]), requests(&[json!({})]));
    let slice =
        json!({"driver": "d", "allNodes": true, "pool": {"name": "all", "resourceSliceCount": 1}, "devices": gpus(3)});
    put_cluster_object(&mut view, Kind::Slices, "all", &slice);
    for name in ["a", "b", "c"] {
        allocate(&mut view, name, &one);
        confirm(&mut view, name, &one);
    }
    put_claim(&mut view, "high", &requests(&[json!({"count": 2})]), &Value::Null);
    let (high, rank) = ([pod("high", "high", "", 9)], |other: &PodInfo| (other.priority < 9).then_some(0));
    assert_eq!(preemption::select_victims(&view, &high[0], 0), None);
    let mut choose = |view: &View, pod: &PodInfo| schedule(&profile::DEFAULT, view, pod, 0);
    let plan = planner::plan(&mut view, &planner::Claim::all_of(&high), &mut choose, Some(&Policy::ranking(&rank)));
    assert_eq!(plan.unwrap().victims.len(), 2);
    assert!(allocate(&mut view, "low", &one).contains("too few devices are free"));
}

#[test]
fn a_gang_that_shares_a_claim_tries_each_node() {
    let mut view = cluster(&[gpus(1), gpus(1), gpus(1)]);
    for (name, pods) in [("n0", "2"), ("n1", "2"), ("n2", "4")] {
        let metadata = json!({"name": name, "labels": {"kubernetes.io/hostname": name}});
        view.put_node(
            NodeInfo::from_json(&json!({"metadata": metadata, "status": {"allocatable": {"pods": pods}}})).unwrap(),
        );
    }
    view.put_pod(pod("other", "absent", "n2", 0));
    put_claim(&mut view, "shared", &requests(&[json!({})]), &Value::Null);
    let members = ["a", "b", "c"].map(|name| pod(name, "shared", "", 0));
    let topology = planner::Topology::implied_by(&view, &members);
    let mut choose = |view: &View, pod: &PodInfo| schedule(&profile::DEFAULT, view, pod, 0);
    let plan =
        planner::plan(&mut view, &planner::Claim { topology, ..planner::Claim::all_of(&members) }, &mut choose, None);
    assert!(plan.unwrap().placements.iter().all(|pod| pod.node_name == "n2"));
}

#[test]
fn a_missing_claim_keeps_a_pod_off_every_node() {
    let view = cluster(&[gpus(1)]);
    let pod = pod("p", "absent", "", 0);
    let obstacle = r#"resourceclaim "absent" not found"#;

    let Decision::Unschedulable(diagnosis) = schedule(&profile::DEFAULT, &view, &pod, 0) else { panic!("it fits") };
    assert_eq!(diagnosis.obstacle.as_deref(), Some(obstacle));
    assert_eq!(diagnosis.rules, FilterSet::new(&[Filter::DeviceClaims]));
    assert!(crate::explain::explain(&view, &pod).contains(obstacle));
}

#[test]
fn why_names_what_helps_a_claim() {
    let mut view = cluster(&[gpus(1)]);
    put_claim(&mut view, "a", &requests(&[json!({"count": 2})]), &Value::Null);
    assert!(crate::explain::explain(&view, &pod("a", "a", "", 0)).ends_with("`kubectl get resourceslices -o yaml`\n"));
}

#[test]
fn many_selectors_below_the_limit_are_bounded_together() {
    let ten = "[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]";
    let costly =
        |at: i64| json!({"cel": {"expression": format!("{ten}.all(a, {ten}.all(b, {ten}.all(c, c > {at})))")}});
    let all: Vec<Value> = (-31..0).map(costly).chain([json!({"cel": {"expression": "false"}})]).collect();
    let why = allocate(&mut cluster(&[gpus(128)]), "a", &requests(&[json!({"selectors": all})]));
    assert!(why.contains("too costly for so many devices"), "{why}");
}

#[test]
fn the_node_with_the_preferred_alternative_wins() {
    let listed = [choice(json!({"name": "many", "count": 2})), choice(json!({"name": "few"}))];
    let devices = json!({"requests": [{"name": "r", "firstAvailable": listed}]});
    assert_eq!(allocate(&mut cluster(&[gpus(1), gpus(2), gpus(1)]), "p", &devices), "n1/g0 n1/g1");
}

#[test]
fn an_extended_resource_becomes_a_claim_unless_the_node_has_it() {
    let asking =
        |name: &str, count: usize| json!({"name": name, "resources": {"requests": {"example.com/gpu": count}}});
    let spec = json!({"initContainers": [asking("i", 3), asking("j", 1)], "containers": [asking("c", 2)]});
    let pod =
        PodInfo::from_json(&json!({"metadata": {"name": "p", "namespace": "a", "uid": "p"}, "spec": spec})).unwrap();
    let claims = assume(&mut cluster(&[gpus(2), gpus(3)]), &pod).unwrap();
    assert_eq!(named(&claims[0]["allocation"]), "n1/g0 n1/g1 n1/g2");
    let mappings = claims[0]["requestMappings"].as_array().unwrap().iter();
    let mappings: Vec<String> =
        mappings.map(|own| format!("{} {}", own["containerName"], own["requestName"]).replace('"', "")).collect();
    let (own, extra) = ("container-2-request-0", "container-0-request-0");
    assert_eq!(mappings, [format!("c {own}"), format!("i {own}"), format!("i {extra}"), format!("j {own}")]);

    let mut view = cluster(&[gpus(2)]);
    let node =
        json!({"metadata": {"name": "plugin"}, "status": {"allocatable": {"pods": "9", "example.com/gpu": "3"}}});
    view.put_node(NodeInfo::from_json(&node).unwrap());
    assert_eq!(assume(&mut view, &pod), Ok(Vec::new()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_device_is_given_twice_and_none_is_lost(steps in prop::collection::vec((0..8_usize, 1..4_usize, 0..3_u8), 1..40)) {
        let (mut view, mut held) = (cluster(&[gpus(4), gpus(4)]), BTreeMap::<String, String>::new());
        for (number, count, fate) in steps {
            let (name, devices) = (format!("p{number}"), requests(&[json!({"count": count})]));
            if held.remove(&name).is_some() {
                view.remove_pod(&key(&name));
                if fate > 0 {
                    put_claim(&mut view, &name, &devices, &Value::Null);
                }
                continue;
            }
            let found = allocate(&mut view, &name, &devices);
            let taken: Vec<&str> = held.values().flat_map(|own| own.split(' ')).collect();
            let most_free = ["n0", "n1"].map(|node| 4 - taken.iter().filter(|own| own.starts_with(node)).count());
            prop_assert_eq!(found.starts_with('n'), most_free.iter().any(|free| *free >= count), "{}", found);
            if found.starts_with('n') {
                prop_assert!(found.split(' ').all(|own| !taken.contains(&own)));
                held.insert(name.clone(), found);
                if fate > 0 {
                    confirm(&mut view, &name, &devices);
                }
            }
        }
    }
}
