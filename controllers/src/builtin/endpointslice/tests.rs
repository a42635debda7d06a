use serde_json::{Value, json};

use super::*;
use crate::objects::Projected;
use crate::plan::Action;

fn decode<K: serde::de::DeserializeOwned>(value: Value) -> Arc<K> {
    Arc::new(serde_json::from_value(value).unwrap())
}

fn service(ports: &Value) -> Arc<Service> {
    decode(json!({
        "metadata": {"name": "web", "namespace": "a", "uid": "s", "labels": {"team": "x"}},
        "spec": {"selector": {"app": "web"}, "ipFamilies": ["IPv4"], "clusterIP": "10.96.0.9", "ports": ports},
    }))
}

fn pod(index: usize, ready: bool) -> Arc<Pod> {
    decode(json!({
        "metadata": {"name": format!("p{index}"), "namespace": "a", "uid": format!("u{index}"), "labels": {"app": "web"}},
        "spec": {"nodeName": "n1", "containers": [{"ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}]}]},
        "status": {
            "phase": "Running", "podIP": format!("10.0.{}.{}", index / 250, index % 250),
            "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}],
        },
    }))
}

fn observed(service: Arc<Service>, pods: Vec<Arc<Pod>>, slices: Vec<Arc<EndpointSlice>>) -> Observed {
    let zones = BTreeMap::from([("n1".to_owned(), "z1".to_owned())]);
    let hints = hints::Mode::of_distribution(&service.spec.traffic_distribution);
    Observed { service, pods, slices, zones, hints, part: None }
}

fn run(observed: &Observed) -> Vec<Action> {
    plan(observed, "2026-01-01T00:00:00Z".parse().unwrap()).actions
}

fn created(actions: &[Action]) -> Vec<Arc<EndpointSlice>> {
    let bodies = actions.iter().enumerate().filter_map(|(index, action)| match action {
        Action::Create(create) => {
            let mut body = create.body.clone();
            body["metadata"]["name"] = json!(format!("web-{index}"));
            body["metadata"]["uid"] = json!(format!("slice-{index}"));
            Some(decode(body))
        }
        _ => None,
    });
    bodies.collect()
}

fn http() -> Value {
    json!([{"name": "", "port": 80, "targetPort": "http", "protocol": "TCP"}])
}

#[test]
fn a_slice_says_all_there_is_to_know() {
    let actions = run(&observed(service(&http()), vec![pod(1, true), pod(2, false)], Vec::new()));
    let [Action::Create(create)] = &actions[..] else { panic!("{actions:?}") };
    let endpoint = |index: usize, ready: bool| {
        json!({
            "addresses": [format!("10.0.0.{index}")],
            "conditions": {"ready": ready, "serving": ready, "terminating": false},
            "nodeName": "n1", "zone": "z1",
            "targetRef": {"kind": "Pod", "namespace": "a", "name": format!("p{index}"), "uid": format!("u{index}")},
        })
    };
    assert_eq!(
        create.body,
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {
                "generateName": "web-", "namespace": "a",
                "labels": {
                    "team": "x", "kubernetes.io/service-name": "web",
                    "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
                },
                "annotations": {"endpoints.kubernetes.io/last-change-trigger-time": "2026-01-01T00:00:00Z"},
                "ownerReferences": [{
                    "apiVersion": "v1", "kind": "Service", "name": "web", "uid": "s",
                    "controller": true, "blockOwnerDeletion": true,
                }],
            },
            "addressType": "IPv4",
            "endpoints": [endpoint(1, true), endpoint(2, false)],
            "ports": [{"name": "", "port": 8080, "protocol": "TCP"}],
        })
    );
    let slices = created(&actions);
    assert!(run(&observed(service(&http()), vec![pod(1, true), pod(2, false)], slices)).is_empty());
}

#[test]
fn one_change_is_one_write_and_nobody_moves() {
    let pods: Vec<_> = (0..250).map(|index| pod(index, true)).collect();
    let slices = created(&run(&observed(service(&http()), pods.clone(), Vec::new())));
    let sizes: Vec<usize> = slices.iter().map(|slice| slice.endpoints.len()).collect();
    assert_eq!(sizes, [100, 100, 50]);
    let mut fewer = pods;
    fewer.remove(120);
    let actions = run(&observed(service(&http()), fewer.clone(), slices.clone()));
    let [Action::Patch(patch)] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(patch.body["endpoints"].as_array().unwrap().len(), 99);
    fewer.extend([pod(300, true), pod(301, true)]);
    let actions = run(&observed(service(&http()), fewer, slices));
    assert_eq!(actions.len(), 2, "the gap is filled and one more slice grows");
}

#[test]
fn an_empty_service_keeps_one_empty_slice() {
    let first = run(&observed(service(&http()), Vec::new(), Vec::new()));
    let slices = created(&first);
    assert_eq!((slices.len(), slices[0].endpoints.len()), (1, 0));
    assert!(run(&observed(service(&http()), Vec::new(), slices.clone())).is_empty());
    let actions = run(&observed(service(&http()), vec![pod(1, true)], slices));
    let [Action::Patch(patch)] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(patch.body["ports"], json!([{"name": "", "port": 8080, "protocol": "TCP"}]));
    assert_eq!(patch.body["endpoints"][0]["addresses"], json!(["10.0.0.1"]));
}

#[test]
fn terminating_and_unready_pods_by_the_service_s_wish() {
    let mut ending = pod(1, true).as_ref().clone();
    ending.metadata.deletion_timestamp =
        Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(jiff::Timestamp::UNIX_EPOCH));
    let conditions = |service: &Arc<Service>| {
        let actions = run(&observed(Arc::clone(service), vec![Arc::new(ending.clone())], Vec::new()));
        let endpoint = created(&actions)[0].endpoints[0].endpoint.conditions.clone();
        (endpoint.ready, endpoint.serving, endpoint.terminating)
    };
    assert_eq!(conditions(&service(&http())), (Some(false), Some(true), Some(true)));
    let mut eager = service(&http()).as_ref().clone();
    eager.spec.publish_not_ready_addresses = true;
    assert_eq!(conditions(&Arc::new(eager)), (Some(true), Some(true), Some(true)));
}

#[test]
fn a_headless_service_names_its_pods() {
    let mut headless = service(&json!([])).as_ref().clone();
    headless.spec.cluster_ip = "None".to_owned();
    let mut named = pod(1, true).as_ref().clone();
    named.spec.hostname = "db-0".into();
    named.spec.subdomain = "web".into();
    let slices = created(&run(&observed(Arc::new(headless), vec![Arc::new(named)], Vec::new())));
    assert_eq!(slices[0].endpoints[0].endpoint.hostname.as_deref(), Some("db-0"));
    assert_eq!(slices[0].labels().get(HEADLESS_LABEL).map(String::as_str), Some(""));
}

#[test]
fn without_selector_there_is_nothing_to_do() {
    let mut own = service(&http()).as_ref().clone();
    own.spec.selector.clear();
    assert!(run(&observed(Arc::new(own), Vec::new(), Vec::new())).is_empty());
}

#[test]
fn the_pods_of_a_deleted_node_leave_at_once_unless_all_addresses_are_published() {
    let cache = Cache::default();
    let key = ObjectKey::namespaced("a", "web");
    let count = || observe(&cache, &key, &Changed::Anything).unwrap().pods.len();
    let mut web = Arc::unwrap_or_clone(service(&http()));
    cache.services.put(web.clone());
    cache.pods.put(Arc::unwrap_or_clone(pod(1, true)));
    cache.nodes.put(serde_json::from_value(json!({"metadata": {"name": "n1"}})).unwrap());
    assert_eq!(count(), 1);

    let deleted = Change::Node(cache.nodes.remove(&ObjectKey::cluster("n1"), 0));
    assert_eq!(concerns(&cache, &deleted), [(key.clone(), Changed::pod("p1"))]);
    assert_eq!(count(), 0);

    web.spec.publish_not_ready_addresses = true;
    cache.services.put(web);
    assert_eq!(count(), 1);
}

#[test]
fn only_what_keeps_every_ready_endpoint_can_be_postponed() {
    let slices = |pods| created(&run(&observed(service(&http()), pods, Vec::new())));
    let can_wait = |ports: Value, before, after| {
        plan(&observed(service(&ports), after, slices(before)), jiff::Timestamp::UNIX_EPOCH).urgent() == 0
    };
    let two = || vec![pod(1, true), pod(2, true)];

    assert!(can_wait(http(), vec![pod(1, true)], two()));
    assert!(can_wait(http(), vec![pod(1, true), pod(2, false)], vec![pod(1, true)]));
    assert!(!can_wait(http(), vec![pod(1, false)], vec![pod(1, true)]), "the first ready one");
    assert!(!can_wait(http(), two(), vec![pod(1, true), pod(2, false), pod(3, true)]));
    assert!(!can_wait(http(), two(), vec![pod(1, true)]));
    assert!(!can_wait(json!([{"name": "", "port": 80, "targetPort": 9090}]), two(), two()));

    let mut local = service(&http());
    Arc::make_mut(&mut local).spec.internal_traffic_policy = "Local".to_owned();
    assert_eq!(plan(&observed(local, two(), slices(vec![pod(1, true)])), jiff::Timestamp::UNIX_EPOCH).urgent(), 1);
}

#[test]
fn hints_of_existing_slices_follow_the_traffic_distribution() {
    let distributed = |distribution: &str| {
        let mut own = service(&http());
        distribution.clone_into(&mut Arc::make_mut(&mut own).spec.traffic_distribution);
        own
    };
    let rewritten = |before, after| {
        let slices = created(&run(&observed(distributed(before), vec![pod(1, true)], Vec::new())));
        match &run(&observed(distributed(after), vec![pod(1, true)], slices))[..] {
            [] => None,
            [Action::Patch(patch)] => Some(patch.body["endpoints"][0].clone()),
            other => panic!("{other:?}"),
        }
    };

    let by_node = json!({"forNodes": [{"name": "n1"}], "forZones": [{"name": "z1"}]});
    assert_eq!(rewritten("", "PreferSameZone").unwrap()["hints"], json!({"forZones": [{"name": "z1"}]}));
    assert_eq!(rewritten("PreferSameZone", "PreferSameNode").unwrap()["hints"], by_node);
    assert_eq!(rewritten("PreferSameZone", "").unwrap().get("hints"), None);
    assert_eq!(rewritten("PreferSameZone", "PreferSameZone"), None);
    assert_eq!(rewritten("", ""), None);
}

/// A dual-stack Service, whose controller gets each change and whose writes go straight into the cache.
struct Stage {
    cache: Arc<Cache>,
    controller: SliceController,
    stored: BTreeMap<String, Value>,
    created: usize,
    is_unfinished: bool,
}

impl Stage {
    fn new(pods: usize) -> Self {
        let (cache, controller, stored) = Default::default();
        let mut stage = Self { cache, controller, stored, created: 0, is_unfinished: false };

        let mut web = Arc::unwrap_or_clone(service(&http()));
        web.spec.ip_families.push("IPv6".to_owned());
        stage.cache.nodes.put(serde_json::from_value(json!({"metadata": {"name": "n1"}})).unwrap());
        stage.notify(&Change::Service(stage.cache.services.put(web)));

        (0..pods).for_each(|index| stage.put_pod(index, true, 8080));
        stage.pass(true);
        stage.pass(true);
        stage
    }

    fn key() -> ObjectKey {
        ObjectKey::namespaced("a", "web")
    }

    fn notify(&self, change: &Change) {
        self.controller.wakes(&self.cache, change);
    }

    fn put_pod(&self, index: usize, ready: bool, port: i32) {
        let mut own = Arc::unwrap_or_clone(pod(index, ready));
        // In the reverse order, so that a pod has other neighbours in each address type.
        let addresses = json!([{"ip": own.status.pod_ip}, {"ip": format!("fd00::{}", 9999 - index)}]);
        own.status.pod_ips = serde_json::from_value(addresses).unwrap();
        Arc::make_mut(&mut own.spec.containers)[0].ports[0].container_port = port;
        self.notify(&Change::Pod(self.cache.pods.put(own)));
    }

    fn store(&mut self, name: &str, slice: Option<Value>) {
        let delta = match slice {
            Some(slice) => {
                self.stored.insert(name.to_owned(), slice.clone());
                self.cache.endpoint_slices.put(serde_json::from_value(slice).unwrap())
            }
            None => {
                self.stored.remove(name);
                self.cache.endpoint_slices.remove(&ObjectKey::namespaced("a", name), 0)
            }
        };
        self.notify(&Change::EndpointSlice(delta));
    }

    fn pass(&mut self, is_written: bool) {
        let pass = Pass {
            cache: Arc::clone(&self.cache),
            now: jiff::Timestamp::UNIX_EPOCH,
            last_failure: None,
            is_retry: false,
            is_unfinished: std::mem::replace(&mut self.is_unfinished, !is_written),
            grace: crate::grace::Grace::default(),
        };
        for action in self.controller.plan(&pass, &Self::key()).actions.into_iter().filter(|_| is_written) {
            match action {
                Action::Create(mut create) => {
                    self.created += 1;
                    let name = format!("web-{}", self.created);
                    create.body["metadata"]["name"] = json!(name);
                    self.store(&name, Some(create.body));
                }
                Action::Patch(patch) => {
                    let patched = quorate_api::patch::merge::apply(&self.stored[&patch.target.name], &patch.body);
                    self.store(&patch.target.name, Some(patched));
                }
                Action::Delete(delete) => self.store(&delete.target.name, None),
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn one_pod_s_change_reads_only_its_slices_and_those_with_room() {
    let stage = Stage::new(600);
    let observed = observe(&stage.cache, &Stage::key(), &Changed::pod("p7")).unwrap();
    assert_eq!((stage.stored.len(), observed.slices.len()), (12, 2));
    assert!(observed.pods.len() <= 200, "{}", observed.pods.len());
}

#[test]
fn a_pod_whose_slice_is_deleted_before_the_write_gets_another() {
    let mut stage = Stage::new(230);
    stage.put_pod(230, true, 8080);
    stage.pass(false);
    stage.is_unfinished = false;

    let has_room = |slice: &Value| slice["endpoints"].as_array().unwrap().len() < 100;
    for (name, _) in stage.stored.clone().into_iter().filter(|(_, slice)| has_room(slice)) {
        stage.store(&name, None);
    }
    stage.pass(true);
    assert_eq!(run(&observe(&stage.cache, &Stage::key(), &Changed::Anything).unwrap()), []);
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(4))]

    #[test]
    fn partial_passes_leave_nothing_for_a_whole_one(
        steps in proptest::collection::vec((0..8_u8, 0..260_usize, proptest::bool::weighted(0.7)), 25),
    ) {
        let mut stage = Stage::new(230);
        for (step, index, is_written) in steps {
            let (name, mut slice) = stage.stored.clone().into_iter().nth(index % stage.stored.len()).unwrap();
            match step {
                0..=2 => stage.put_pod(index, step == 0, 8080),
                3 => stage.put_pod(index, true, 9090),
                4 | 5 => stage.notify(&Change::Pod(stage.cache.pods.remove(&pod(index, true).key(), 0))),
                6 => stage.store(&name, None),
                _ => {
                    slice["endpoints"][0]["addresses"] = json!(["192.0.2.1"]);
                    stage.store(&name, Some(slice));
                }
            }

            stage.pass(is_written);
            if is_written {
                let left = run(&observe(&stage.cache, &Stage::key(), &Changed::Anything).unwrap());
                proptest::prop_assert_eq!(left, []);
            }
        }
    }
}
