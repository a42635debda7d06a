//! Both planners together: from the offers of all clusters to the endpoints that one of them routes to.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::changes::{Condition, Write};
use super::directory::{Directory, Settings, Site};
use super::firewall::Firewalls;
use super::model::Record;
use super::offer::{self, Nodes};
use super::probe::History;
use super::{Proxy, SpillOver, export_plan, gateway_name, import_name, import_plan, name};
use crate::client::{items, text};
use crate::watcher::Key;

const QUORATE: (&str, bool) = ("v1.37.0+quorate.0.4.0", true);
const NOW: &str = "2026-01-01T00:00:00Z";

fn key() -> Key {
    ("shop".to_owned(), "web".to_owned())
}

/// Cluster number N has the node 192.0.2.N or 2001:db8::N, and the pods 10.N.0.x, or fd00:N::x behind an IPv6 Service.
struct Member {
    number: u8,
    settings: Settings,
    export: Option<Value>,
    annotations: Value,
    spec: Value,
    ready: u8,
    unready: u8,
    reached: bool,
    /// A second node, 192.0.2.1N, without pods.
    has_spare_node: bool,
    has_ipv4: bool,
    /// Its `kubeletVersion`, and whether it publishes its addresses.
    agent: (&'static str, bool),
    has_spare_kubelet: bool,
    firewalls: Vec<Arc<Value>>,
    /// The labels of its gateway Service, if it has one.
    gateway: Option<Value>,
}

impl Member {
    fn services(&self) -> Vec<Arc<Value>> {
        let mut ports = self.spec["ports"].clone();
        ports[0]["nodePort"] = json!(30000);
        let gateway = json!({ "metadata": { "name": gateway_name("web"), "labels": self.gateway }, "spec": { "ports": ports, "ipFamilies": self.spec["ipFamilies"].as_array().cloned().unwrap_or_default() } });
        let service = json!({ "metadata": { "name": "web", "annotations": self.annotations }, "spec": self.spec });
        let count = if self.spec["clusterIP"] == "None" || self.gateway.is_none() { 1 } else { 2 };
        [service, gateway].into_iter().take(count).map(Arc::new).collect()
    }

    fn slices(&self) -> Vec<Arc<Value>> {
        let (number, is_ipv6) = (self.number, self.spec["ipFamilies"] == json!(["IPv6"]));
        let address = |at: u8| if is_ipv6 { format!("fd00:{number}::{at}") } else { format!("10.{number}.0.{at}") };
        let endpoint =
            |at| json!({ "addresses": [address(at)], "conditions": { "ready": at <= self.ready }, "nodeName": "a" });
        vec![Arc::new(json!({
            "metadata": { "name": "web-1", "labels": { "kubernetes.io/service-name": "web" } },
            "ports": [{ "name": self.spec["ports"][0]["name"], "port": 8080 }],
            "endpoints": (1..=self.ready + self.unready).map(endpoint).collect::<Vec<_>>(),
        }))]
    }

    fn site(&self) -> Site {
        let addresses = [format!("192.0.2.{}", self.number), format!("2001:db8::{}", self.number)];
        let addresses = addresses.map(|address| json!({ "type": "InternalIP", "address": address }));
        let pods =
            if self.has_ipv4 { format!("10.{}.0.0/24", self.number) } else { format!("fd00:{}::/64", self.number) };
        let project = |mut node: Value| {
            node["status"]["nodeInfo"]["kubeletVersion"] = json!(self.agent.0);
            if self.agent.1 {
                let addresses: Vec<_> =
                    items(&node, "/status/addresses").iter().map(|it| text(it, "/address")).collect();
                node["metadata"]["annotations"] = json!({ "quorate.io/node-addresses": addresses.join(",") });
            }
            offer::project_node(&node)
        };
        let node = project(json!({
            "metadata": { "name": "a" },
            "spec": { "podCIDRs": [pods] },
            "status": {
                "addresses": addresses[usize::from(!self.has_ipv4)..],
                "conditions": [{ "type": "Ready", "status": "True" }],
            },
        }));
        let mut spare = project(json!({
            "metadata": { "name": "b" },
            "status": {
                "addresses": [{ "type": "InternalIP", "address": format!("192.0.2.1{}", self.number) }],
                "conditions": [{ "type": "Ready", "status": "True" }],
            },
        }));
        if self.has_spare_kubelet {
            spare["agent"] = json!("Kubelet");
        }
        let nodes = [Arc::new(node), Arc::new(spare)];
        let offer = |export| offer::offer(export, &self.services(), &self.slices()).unwrap().unwrap();
        let offers = self.export.iter().map(|export| (key(), offer(export)));
        Site {
            settings: self.settings.clone(),
            nodes: self.reached.then(|| Nodes::of(&nodes[..=usize::from(self.has_spare_node)], &[]).unwrap()),
            offers: self.reached.then(|| offers.collect()),
            ..Site::default()
        }
    }
}

struct World(BTreeMap<&'static str, Member>);

impl World {
    /// `paris` and `rome` share a region; all three export two ready pods, and `paris` is the oldest export.
    fn new() -> Self {
        let member = |number: u8, region: &str| Member {
            number,
            settings: Settings { region: region.to_owned(), ..Settings::default() },
            export: Some(json!({ "metadata": { "name": "web", "creationTimestamp": format!("2025-01-0{number}") } })),
            spec: json!({ "selector": { "app": "web" }, "ports": [{ "name": "http", "port": 80 }] }),
            annotations: Value::Null,
            ready: 2,
            unready: 0,
            reached: true,
            has_spare_node: false,
            has_ipv4: true,
            agent: QUORATE,
            has_spare_kubelet: false,
            firewalls: Vec::new(),
            gateway: Some(json!({})),
        };
        Self([("paris", member(1, "europe")), ("rome", member(2, "europe")), ("ohio", member(3, "america"))].into())
    }

    fn at(&mut self, cluster: &str) -> &mut Member {
        self.0.get_mut(cluster).unwrap()
    }

    fn hub_writes(&self, cluster: &str, record: Option<&Value>) -> (Vec<Value>, Vec<Condition>) {
        let sites: BTreeMap<_, _> = self.0.iter().map(|(name, member)| ((*name).to_owned(), member.site())).collect();
        let member = &self.0[cluster];
        let (changes, conditions) = export_plan::plan(&export_plan::Observed {
            key: &key(),
            cluster,
            site: &sites[cluster],
            sites: &sites,
            zones: None,
            has_namespace: true,
            record,
            export: member.export.as_ref(),
            invalid: None,
            services: &member.services(),
            slices: &member.slices(),
            firewalls: &Firewalls::of(&member.firewalls),
            refusal: None,
            now: NOW,
        });
        (applied(changes.writes), conditions)
    }

    fn record(&self, cluster: &str) -> Value {
        self.hub_writes(cluster, None).0.pop().unwrap()
    }

    /// What the importer applies while the probes of `down` fail.
    fn imported(&self, cluster: &str, down: &[&str]) -> Vec<Value> {
        let object = self.record(cluster);
        let record = Record::of(Some(&object)).unwrap();
        let targets = import_plan::targets(&record).into_iter();
        let health = targets.map(|it| (it.clone(), Some(!down.contains(&it.address.to_string().as_str())))).collect();
        let changes = import_plan::plan(&import_plan::Observed {
            key: &key(),
            object: Some(&object),
            record: &record,
            import: None,
            services: &[],
            slices: &self.0[cluster].slices(),
            health: &health,
            proxy: Proxy::Quorate,
            refusal: None,
            now: NOW,
        });
        applied(changes.writes)
    }

    /// The endpoints in rotation, each as "PORT-NAME ADDRESS:PORT".
    fn rotation(&self, cluster: &str, down: &[&str]) -> Vec<String> {
        let mut found = Vec::new();
        for slice in self.imported(cluster, down) {
            for endpoint in items(&slice, "/endpoints").iter().filter(|it| it["conditions"]["ready"] == true) {
                let line = |port: &Value| {
                    format!("{} {}:{}", text(port, "/name"), text(endpoint, "/addresses/0"), port["port"])
                };
                found.extend(items(&slice, "/ports").iter().map(line));
            }
        }
        found
    }

    /// The summed weight of the endpoints in rotation, each as "CLUSTER WEIGHT".
    fn shares(&self, cluster: &str, down: &[&str]) -> Vec<String> {
        let share = |slice: &Value| {
            let weight = slice["metadata"]["annotations"]["quorate.io/endpoint-weight"].as_str().unwrap_or("1");
            let ready = items(slice, "/endpoints").iter().filter(|it| it["conditions"]["ready"] == true);
            let sum: f64 = ready.map(|_| weight.parse::<f64>().unwrap()).sum();
            (sum > 0.0).then(|| format!("{} {sum:.0}", name(slice).split('.').nth(1).unwrap()))
        };
        self.imported(cluster, down).iter().filter_map(share).collect()
    }

    fn annotate(&mut self, key: &str, value: &str) {
        for export in self.0.values_mut().filter_map(|member| member.export.as_mut()) {
            export["metadata"]["annotations"][key] = json!(value);
        }
    }

    fn reasons(&self, cluster: &str) -> Vec<String> {
        self.hub_writes(cluster, None).1.into_iter().map(|condition| condition.reason).collect()
    }
}

fn applied(writes: Vec<Write>) -> Vec<Value> {
    let object = |write| if let Write::Apply { object, .. } = write { Some(object) } else { None };
    writes.into_iter().filter_map(object).collect()
}

#[test]
fn derived_names_are_those_that_the_nodes_resolve() {
    assert_eq!(import_name("web"), "web-import-4b5e57f6");
    assert_eq!(import_name(&"a".repeat(63)).len(), 63);
    assert_ne!(import_name(&"a".repeat(63)), import_name(&"a".repeat(62)));
}

#[test]
fn traffic_stays_near_and_spills_over_tier_by_tier() {
    let mut world = World::new();
    assert_eq!(world.rotation("paris", &[]), ["http 10.1.0.1:8080", "http 10.1.0.2:8080"]);
    (world.at("paris").ready, world.at("paris").unready) = (1, 1);
    assert_eq!(world.rotation("paris", &[]), ["http 10.1.0.1:8080", "http 192.0.2.2:30000"]);
    assert_eq!(world.rotation("paris", &["192.0.2.2"]), ["http 10.1.0.1:8080", "http 192.0.2.3:30000"]);
    world.at("paris").export = None;
    assert_eq!(world.rotation("paris", &[]), ["http 192.0.2.2:30000"]);
    world.at("rome").ready = 0;
    assert_eq!(world.rotation("paris", &[]), ["http 192.0.2.3:30000"]);
}

#[test]
fn a_divided_service_falls_back_under_its_own_name_only_while_it_has_no_ready_endpoint() {
    let mut world = World::new();
    let ordinary = |world: &World| -> Vec<Value> {
        let is_ordinary = |slice: &Value| slice["metadata"]["labels"]["kubernetes.io/service-name"] == "web";
        world.imported("paris", &[]).into_iter().filter(is_ordinary).collect()
    };
    (world.at("paris").ready, world.at("paris").unready) = (0, 1);
    assert!(ordinary(&world).is_empty());
    world.at("paris").annotations = json!({ crate::placement::FALLBACK_ANNOTATION: "true" });
    let slices = ordinary(&world);
    let ready = slices.iter().flat_map(|it| items(it, "/endpoints")).filter(|it| it["conditions"]["ready"] == true);
    assert_eq!(ready.map(|it| text(it, "/addresses/0")).collect::<Vec<_>>(), ["192.0.2.2"], "the nearest tier");

    let (member, slices) = (&world.0["paris"], slices.into_iter().map(Arc::new).collect::<Vec<_>>());
    let offer = offer::offer(member.export.as_ref().unwrap(), &member.services(), &slices).unwrap().unwrap();
    assert!(offer.pods.is_empty(), "they are not offered back");
    world.at("paris").ready = 1;
    assert!(ordinary(&world).is_empty());
}

#[test]
fn within_a_tier_traffic_follows_ready_pods_also_through_node_ports() {
    let mut world = World::new();
    (world.at("paris").ready, world.at("rome").ready, world.at("ohio").export) = (3, 1, None);
    assert_eq!(world.shares("ohio", &[]), ["paris 3", "rome 1"]);
    (world.at("rome").unready, world.at("paris").unready) = (3, 1);
    assert_eq!(world.shares("rome", &[]), ["paris 3", "rome 1"], "local pods count like remote ones");
}

#[test]
fn weights_cross_tiers_and_zero_drains_and_the_unnamed_stand_by() {
    let mut world = World::new();
    world.at("paris").ready = 7;
    world.annotate(super::WEIGHTS_ANNOTATION, "paris=10,ohio=90");
    assert_eq!(world.shares("paris", &[]), ["paris 10", "ohio 90"]);
    assert_eq!(world.shares("rome", &["192.0.2.3"]), ["paris 10"]);
    assert_eq!(world.shares("rome", &["192.0.2.1", "192.0.2.3"]), ["rome 2"]);
    world.annotate(super::WEIGHTS_ANNOTATION, "paris=0,rome=0,ohio=1");
    assert_eq!(world.shares("paris", &[]), ["ohio 1"]);
    assert_eq!(world.shares("paris", &["192.0.2.3"]), ["ohio 1"], "a drained cluster is no last resort");
}

#[test]
fn bad_weights_are_reported_and_take_no_traffic_away() {
    let mut world = World::new();
    for bad in
        ["paris=0,rome=0", "", "paris", "paris=-1", "paris=1,paris=2", "paris=10001", "a b=1", &"x".repeat(50_000)]
    {
        world.annotate(super::WEIGHTS_ANNOTATION, bad);
        let ready = world.hub_writes("paris", None).1.remove(1);
        assert!(ready.reason == "InvalidSetting" && ready.message.len() < 1000, "{ready:?}");
        assert_eq!(world.shares("paris", &[]), ["paris 2"]);
    }
    world.annotate(super::WEIGHTS_ANNOTATION, "prais=1");
    assert_eq!((&*world.reasons("paris")[1], world.shares("paris", &[])), ("UnknownCluster", vec!["paris 2".into()]));
    world.at("rome").export.as_mut().unwrap()["metadata"]["annotations"] = json!({});
    assert_eq!(world.reasons("paris")[2], "WeightsConflict");
}

#[test]
fn an_ipv6_service_goes_through_node_ports_and_never_past_a_tunnel() {
    let mut world = World::new();
    for member in world.0.values_mut() {
        (member.spec["ipFamilies"], member.settings.network) = (json!(["IPv6"]), "flat".to_owned());
    }
    assert_eq!(world.rotation("paris", &[]), ["http fd00:1::1:8080", "http fd00:1::2:8080"]);
    world.at("paris").ready = 0;
    assert_eq!(world.rotation("paris", &[]), ["http 2001:db8::2:30000"]);
    let admitted = |world: &World| world.record("rome")["spec"]["admitted"].take();
    world.at("paris").settings.egress_ranges = vec!["198.51.100.0/24".to_owned()];
    assert_eq!(admitted(&world), json!({"paris": ["2001:db8::1/128"], "ohio": ["2001:db8::3/128"]}));

    world.at("paris").settings.encrypt = Some(true);
    assert_eq!(world.rotation("paris", &[]), [""; 0]);
    assert_eq!(admitted(&world), json!({"ohio": ["2001:db8::3/128"]}));
    assert_eq!(world.reasons("rome")[1], "IPFamilyNotSupported");
}

#[test]
fn an_ipv6_export_beside_ipv4_ones_conflicts_and_gets_no_traffic() {
    let mut world = World::new();
    world.at("rome").spec["ipFamilies"] = json!(["IPv6"]);
    assert_eq!(world.reasons("rome")[2], "IPFamilyConflict");
    assert_eq!(world.rotation("rome", &[]), ["http 192.0.2.1:30000"]);
    assert!(!world.record("paris")["spec"]["exports"].to_string().contains("::"), "earlier versions decode it");

    for oldest_or_not in ["ohio", "paris"] {
        let mut world = World::new();
        world.at(oldest_or_not).spec["ipFamilies"] = json!(["IPv6"]);
        assert_eq!(world.rotation("rome", &[]), ["http 10.2.0.1:8080", "http 10.2.0.2:8080"]);
    }
}

#[test]
fn an_ipv6_only_cluster_keeps_its_import_beside_ipv4_exports() {
    let mut world = World::new();
    let rome = world.at("rome");
    (rome.spec["ipFamilies"], rome.has_ipv4) = (json!(["IPv6"]), false);
    assert_eq!(world.rotation("rome", &[]), ["http fd00:2::1:8080", "http fd00:2::2:8080"]);
}

#[test]
fn an_export_that_preserves_sources_lists_them_and_is_served_only_beside_its_pods() {
    let mut world = World::new();
    assert!(Record::of(Some(&world.record("paris"))).unwrap().sources.is_empty());
    world.annotate(super::PRESERVE_SOURCE_ANNOTATION, "true");
    world.at("ohio").settings.egress_ranges = vec!["198.51.100.0/24".to_owned()];
    for cluster in ["paris", "rome"] {
        world.at(cluster).settings.network = "flat".to_owned();
    }
    let (writes, _) = world.hub_writes("paris", None);
    assert_eq!(writes[0]["spec"]["externalTrafficPolicy"], "Local");
    let sources = json!({"paris": ["local"], "rome": ["192.0.2.2/32", "10.2.0.0/24"], "ohio": ["198.51.100.0/24"]});
    assert_eq!(writes[1]["spec"]["sources"], sources);

    let node = |name, address| {
        let status = json!({"addresses": [{"type": "InternalIP", "address": address}], "conditions": [{"type": "Ready", "status": "True"}]});
        Arc::new(offer::project_node(&json!({"metadata": {"name": name}, "status": status})))
    };
    let nodes = Nodes::of(&[node("a", "192.0.2.1"), node("b", "192.0.2.9")], &[]).unwrap();
    let offers = world.0["paris"].site().offers.unwrap();
    assert_eq!(json!(nodes.gateways_of(&offers[&key()])), json!(["192.0.2.1"]));
}

#[test]
fn an_export_that_preserves_sources_is_found_on_another_node_by_probes_alone() {
    let mut world = World::new();
    world.annotate(super::PRESERVE_SOURCE_ANNOTATION, "true");
    (world.at("paris").export, world.at("ohio").export, world.at("rome").has_spare_node) = (None, None, true);
    assert_eq!(world.rotation("paris", &["192.0.2.12"]), ["http 192.0.2.2:30000"]);
    assert_eq!(world.rotation("paris", &[]), ["http 192.0.2.2:30000"], "a terminating pod answers too");
    assert_eq!(world.rotation("paris", &["192.0.2.2"]), ["http 192.0.2.12:30000"]);
    assert_eq!(world.rotation("paris", &["192.0.2.2", "192.0.2.12"]), ["http 192.0.2.2:30000"]);
    world.annotate(super::PROBE_ANNOTATION, "false");
    assert_eq!(world.rotation("paris", &[]), ["http 192.0.2.2:30000"]);
}

#[test]
fn a_named_port_is_imported_beside_an_unnamed_one() {
    let mut world = World::new();
    world.at("paris").spec["ports"] = json!([{ "port": 80 }]);
    world.at("rome").spec["ports"] = json!([{ "name": "unnamed", "port": 90 }]);
    assert_eq!(
        world.rotation("paris", &[]),
        ["unnamed-1 10.1.0.1:8080", "unnamed-1 10.1.0.2:8080", "unnamed 192.0.2.2:30000"]
    );
    let names = |object: Value| items(&object, "/spec/ports").iter().map(|it| it["name"].clone()).collect::<Vec<_>>();
    let mut written = world.imported("paris", &[]);
    assert_eq!([0, 1].map(|_| names(written.pop().unwrap())), [["", "unnamed"], ["unnamed-1", "unnamed"]]);
}

#[test]
fn an_export_can_refuse_probes() {
    let mut world = World::new();
    for (value, targets, reason) in [("false", 1, "Exported"), ("no", 2, "InvalidSetting")] {
        world.at("rome").export.as_mut().unwrap()["metadata"]["annotations"] =
            json!({ super::PROBE_ANNOTATION: value });
        assert_eq!(import_plan::targets(&Record::of(Some(&world.record("paris"))).unwrap()).len(), targets);
        assert_eq!(world.reasons("rome")[1], reason);
    }
}

#[test]
fn a_headless_peer_that_does_not_listen_keeps_its_name() {
    let mut world = World::new();
    for member in world.0.values_mut() {
        (member.settings.network, member.spec["clusterIP"]) = ("flat".to_owned(), json!("None"));
    }
    let targets = import_plan::targets(&Record::of(Some(&world.record("paris"))).unwrap());
    assert_eq!(targets.iter().map(|target| target.listens).collect::<Vec<_>>(), [false; 4]);
}

#[test]
fn probes_are_ignored_when_all_of_them_fail() {
    let mut world = World::new();
    world.at("ohio").export = None;
    assert_eq!(world.rotation("ohio", &["192.0.2.1"]), ["http 192.0.2.2:30000"]);
    assert_eq!(world.rotation("ohio", &["192.0.2.1", "192.0.2.2"]), ["http 192.0.2.1:30000", "http 192.0.2.2:30000"]);
}

#[test]
fn the_threshold_is_configurable_and_a_bad_one_is_reported() {
    let mut world = World::new();
    let set = |world: &mut World, value: &str| {
        world.at("paris").export.as_mut().unwrap()["metadata"]["annotations"] =
            json!({ super::SPILL_OVER_ANNOTATION: value });
    };
    set(&mut world, "5");
    assert_eq!(world.rotation("paris", &[]).len(), 4);
    set(&mut world, "many");
    assert_eq!(world.rotation("paris", &[]).len(), 2);
    assert_eq!(world.reasons("paris"), ["Valid", "InvalidSetting", "NoConflicts"]);
    for bad in ["", "0", "0%", "101%", "-1", "1.5"] {
        assert!(bad.parse::<SpillOver>().is_err(), "{bad}");
    }
}

#[test]
fn node_ports_admit_only_the_clusters_that_need_them() {
    let mut world = World::new();
    let admitted = |world: &World| {
        let gateway = world.hub_writes("paris", None).0.into_iter().find(|object| object["kind"] == "Service")?;
        Some(gateway["metadata"]["annotations"]["quorate.io/node-port-source-ranges"].clone())
    };
    assert_eq!(admitted(&world), Some(json!("192.0.2.2/32,192.0.2.3/32")));
    world.at("ohio").settings.egress_ranges = vec!["198.51.100.0/24".to_owned()];
    for cluster in ["paris", "rome"] {
        world.at(cluster).settings.network = "flat".to_owned();
    }
    assert_eq!(admitted(&world), Some(json!("198.51.100.0/24")));
    world.at("ohio").settings.network = "flat".to_owned();
    assert_eq!(admitted(&world), None);
    world.at("ohio").number = 1;
    assert_eq!(admitted(&world), Some(json!("198.51.100.0/24")), "overlapping pod ranges are not routable");
}

#[test]
fn exports_of_a_cluster_that_the_hub_has_not_reached_are_kept() {
    let mut world = World::new();
    let before = world.record("paris");
    world.at("rome").reached = false;
    let (writes, _) = world.hub_writes("paris", Some(&before));
    assert_eq!(writes.iter().map(name).collect::<Vec<_>>(), [gateway_name("web")], "the record is unchanged");
    world.0.remove("rome");
    let after = Record::of(world.hub_writes("paris", Some(&before)).0.last()).unwrap();
    assert_eq!(after.exports.iter().map(|export| &export.cluster).collect::<Vec<_>>(), ["paris", "ohio"]);
    assert_eq!(after.admitted.keys().collect::<Vec<_>>(), ["ohio"]);
}

#[test]
fn a_record_that_does_not_decode_is_not_taken_for_an_empty_one() {
    assert_eq!(Record::of(Some(&json!({"spec": {"exports": [{"route": "Tunnel"}]}}))), None);
    assert_eq!(
        [Record::of(None), Record::of(Some(&json!({"spec": {"exports": null}})))],
        [0, 1].map(|_| Some(Record::default()))
    );
}

#[test]
fn absent_null_and_unknown_fields_of_a_service_and_its_slices_are_accepted() {
    let spec = json!({
        "type": "Future", "selector": null, "ipFamilies": ["IPv6", "IPv4"], "new": {"a": [1]},
        "ports": [{"port": 80, "targetPort": "http", "protocol": "QUIC", "appProtocol": null}],
        "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 60}},
    });
    let endpoints = json!([
        {"addresses": ["10.0.0.1"], "conditions": {"ready": null}, "hostname": "a"},
        {"addresses": ["10.0.0.2"], "conditions": {"ready": false, "serving": true, "terminating": true}},
        {"addresses": ["10.0.0.3"], "conditions": {"ready": false, "terminating": true}},
        {"addresses": ["fd00::1"]},
        {"addresses": null},
    ]);
    let metadata = json!({"name": "web", "labels": {"kubernetes.io/service-name": "web"}});
    let ports = json!([{"name": null, "port": 8080}, {"port": null}, {"port": -1}, {"port": 70000}]);
    let slices = [
        json!({"metadata": metadata, "ports": ports, "endpoints": endpoints}),
        json!({"metadata": metadata, "ports": null, "endpoints": null}),
    ];
    let export = json!({"metadata": metadata, "spec": {"exportedLabels": {"a": "b"}}});
    let service = Arc::new(json!({"metadata": metadata, "spec": spec}));
    let offer = offer::offer(&export, &[service], &slices.map(Arc::new)).unwrap().unwrap();
    let expected = json!([{
        "ports": [{"name": "", "protocol": "TCP", "port": 8080}],
        "endpoints": [
            {"address": "10.0.0.1", "state": "Ready", "hostname": "a"},
            {"address": "10.0.0.2", "state": "Terminating"},
        ],
    }]);
    assert_eq!(json!(offer.pods), expected);
    assert_eq!(json!(offer.properties.ports), json!([{"name": "", "protocol": "QUIC", "port": 80}]));
    assert_eq!(
        (offer.properties.affinity_seconds, &*offer.properties.labels["a"], offer.has_selector),
        (60, "b", false)
    );
}

#[test]
fn an_object_that_does_not_decode_takes_no_endpoints_away() {
    let world = World::new();
    let (before, paris, rome) = (world.record("paris"), &world.0["paris"], &world.0["rome"]);
    let slices = [Arc::new(json!({"endpoints": "a newer form"}))];
    let error = offer::offer(rome.export.as_ref().unwrap(), &rome.services(), &slices).unwrap_err();
    let mut directory = Directory::default();
    directory.sites.extend(world.0.iter().map(|(name, member)| ((*name).to_owned(), member.site())));
    // A new leader has no earlier offer to fall back on.
    directory.sites.get_mut("rome").unwrap().offers = None;
    directory.publish_offers("rome", vec![(key(), Err(error))]);
    let (changes, _) = export_plan::plan(&export_plan::Observed {
        firewalls: &Firewalls::default(),
        key: &key(),
        cluster: "paris",
        site: &directory.sites["paris"],
        sites: &directory.sites,
        zones: None,
        has_namespace: true,
        record: Some(&before),
        export: paris.export.as_ref(),
        invalid: None,
        services: &paris.services(),
        slices: &paris.slices(),
        refusal: None,
        now: NOW,
    });
    assert_eq!(applied(changes.writes).iter().map(name).collect::<Vec<_>>(), [gateway_name("web")]);
    directory.publish_offers("rome", vec![(key(), Ok(None))]);
    assert!(directory.sites["rome"].known_offers(&key()).is_some());

    let changes = import_plan::plan(&import_plan::Observed {
        key: &key(),
        object: Some(&before),
        record: &Record::of(Some(&before)).unwrap(),
        import: None,
        services: &[],
        slices: &slices,
        health: &BTreeMap::new(),
        proxy: Proxy::Quorate,
        refusal: None,
        now: NOW,
    });
    assert_eq!(changes.writes, []);
    let node = offer::project_node(&json!({"status": {"addresses": "a newer form"}}));
    assert_eq!([Nodes::of(&[Arc::new(node)], &[]), Nodes::of(&[], &slices)], [None, None]);
}

#[test]
fn headless_services_need_routable_ranges() {
    let mut world = World::new();
    for member in world.0.values_mut() {
        (member.spec["clusterIP"], member.ready) = (json!("None"), 1);
    }
    for cluster in ["paris", "rome"] {
        world.at(cluster).settings.network = "flat".to_owned();
    }
    assert_eq!(world.rotation("paris", &[]), ["http 10.1.0.1:8080", "http 10.2.0.1:8080"]);
    assert_eq!(world.rotation("paris", &["10.2.0.1"]), ["http 10.1.0.1:8080"]);
    assert_eq!(world.reasons("paris"), ["Valid", "NotRoutable", "NoConflicts"]);
}

#[test]
fn an_import_only_cluster_exports_nothing_to_others() {
    let mut world = World::new();
    world.at("rome").settings.import_only = true;
    world.at("paris").export = None;
    assert_eq!(world.rotation("paris", &[]), ["http 192.0.2.3:30000"]);
    assert_eq!(world.reasons("rome"), ["Valid", "ImportOnly", "NoConflicts"]);
}

#[test]
fn ports_are_united_and_each_goes_only_where_it_is_served() {
    let mut world = World::new();
    world.at("rome").spec["ports"] = json!([{ "name": "http", "port": 81 }]);
    world.at("ohio").spec["ports"] = json!([{ "name": "admin", "port": 90 }]);
    world.at("ohio").spec["sessionAffinity"] = json!("ClientIP");
    assert_eq!(world.rotation("rome", &[]), ["http 192.0.2.1:30000", "admin 192.0.2.3:30000"]);
    assert_eq!(world.reasons("paris"), ["Valid", "Exported", "PortConflict,SessionAffinityConflict"]);
    assert_eq!(
        world.imported("rome", &[]).pop().unwrap()["spec"],
        json!({
            "type": "ClusterSetIP", "ipFamilies": ["IPv4"],
            "ports": [{ "name": "http", "port": 80, "protocol": "TCP" }, { "name": "admin", "port": 90, "protocol": "TCP" }],
        })
    );
}

#[test]
fn two_failed_probes_take_an_endpoint_out_and_three_good_ones_bring_it_back() {
    let mut history = History::default();
    let seen = [true, false, true, false, false, true, true, false, true, true, true].map(|success| {
        history.record(success, 1);
        history.health.unwrap()
    });
    assert_eq!(seen, [true, true, true, true, false, false, false, false, false, false, true]);
}

#[test]
fn a_backend_leads_to_its_cluster_while_that_serves_and_else_where_the_import_does() {
    let backend = |world: &World, down: &[&str]| {
        let mut objects = world.imported("paris", down);
        objects.retain(|object| name(object).starts_with("web-import-4b5e57f6-ohio"));
        assert_eq!(objects.pop().unwrap()["kind"], "Service");
        objects
            .iter()
            .flat_map(|slice| items(slice, "/endpoints"))
            .map(|it| it["addresses"][0].clone())
            .collect::<Vec<_>>()
    };
    let mut world = World::new();
    world.annotate(super::BACKENDS_ANNOTATION, "paris, ohio");
    assert_eq!(backend(&world, &[]), ["192.0.2.3"]);
    assert_eq!(backend(&world, &["192.0.2.3"]), ["10.1.0.1", "10.1.0.2"]);

    world.annotate(super::WEIGHTS_ANNOTATION, "ohio=0,rome=1");
    assert_eq!(backend(&world, &[]), ["192.0.2.2"]);

    world.annotate(super::WEIGHTS_ANNOTATION, "rome=1");
    world.0.remove("ohio");
    assert_eq!(backend(&world, &[]), ["192.0.2.2"]);
    assert_eq!(world.reasons("paris"), ["Valid", "UnknownCluster", "NoConflicts"]);
}

#[test]
fn the_backends_of_a_long_name_are_distinct_labels() {
    let service = "a".repeat(63);
    let names = [super::backend_name(&service, "eu"), super::backend_name(&service, "us"), import_name(&service)];
    assert_eq!(std::collections::BTreeSet::from(names).iter().map(String::len).collect::<Vec<_>>(), [63; 3]);
}

#[test]
fn an_upstream_cluster_gets_node_ports_once_a_firewall_runs_and_keeps_them_without() {
    for (firewalls, had_gateway, has_gateway, reason) in [
        (vec![], false, false, "NoFirewall"),
        (vec!["a"], false, true, "NoFirewall"),
        (vec!["a", "b"], false, true, "Pending"),
        (vec!["a", "b"], true, true, "Exported"),
        (vec![], true, true, "NoFirewall"),
    ] {
        let mut world = World::new();
        let ohio = world.at("ohio");
        ohio.agent = ("v1.37.0", false);
        ohio.has_spare_node = true;
        ohio.firewalls = firewalls.iter().map(|node| Arc::new(json!(node))).collect();
        ohio.gateway = had_gateway.then(|| json!({}));

        let writes = world.hub_writes("ohio", None).0;
        assert_eq!(writes.iter().any(|it| it["kind"] == "Service"), has_gateway, "{firewalls:?}");
        assert_eq!(world.reasons("ohio")[1], reason, "{firewalls:?}");
    }
}

#[test]
fn kube_proxy_serves_a_node_port_only_by_consent_or_until_the_agents_are_upgraded() {
    let reserved = json!({ "service.kubernetes.io/service-proxy-name": "quorate" });
    let earlier = ("v1.37.0+quorate.0.3.0", false);

    for (agent, consents, labels, is_reserved) in [
        (QUORATE, false, json!({}), true),
        (("v1.37.0", false), false, json!({}), true),
        (("v1.37.0", false), true, reserved.clone(), false),
        (earlier, false, json!({}), false),
        (earlier, false, reserved, true),
    ] {
        let mut world = World::new();
        let ohio = world.at("ohio");
        ohio.agent = agent;
        ohio.settings.opens_node_ports = consents;
        ohio.gateway = Some(labels);

        let gateway = world.hub_writes("ohio", None).0.remove(0);
        let proxy = &gateway["metadata"]["labels"]["service.kubernetes.io/service-proxy-name"];
        assert_eq!(proxy == "quorate", is_reserved, "{agent:?} {consents}");
    }
}

#[test]
fn one_kubelet_among_earlier_agents_reserves_the_node_ports() {
    let mut world = World::new();
    let ohio = world.at("ohio");
    ohio.agent = ("v1.37.0+quorate.0.3.0", false);
    ohio.has_spare_node = true;
    ohio.has_spare_kubelet = true;

    let gateway = world.hub_writes("ohio", None).0.remove(0);
    assert_eq!(gateway["metadata"]["labels"]["service.kubernetes.io/service-proxy-name"], "quorate");
    assert_eq!(world.reasons("ohio")[1], "NoFirewall");
}
