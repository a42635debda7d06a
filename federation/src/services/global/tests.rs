//! From the offers of all clusters to the DNS answers of one.

use std::collections::BTreeMap;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use quorate_env::Random;

use super::answer::{MAX_UDP_BYTES, Table};
use super::choice::{self, Choice};
use super::claims;
use super::name::GlobalName;
use crate::services::changes::Condition;
use crate::services::directory::{Site, Zone, ZoneSpec, Zones};
use crate::services::model::{Entry, Port};
use crate::services::offer::Offer;

const HOST: &str = "web.shop.global.test";
const EU: &str = "192.0.2.1";
const US: &str = "192.0.2.2";

/// `eu` and `us` export `shop/web` as [`HOST`]. The name server is in `eu`.
struct World {
    sites: BTreeMap<String, Site>,
    zones: Zones,
    down: Vec<&'static str>,
    random: Random,
}

impl World {
    fn new() -> Self {
        let spec = ZoneSpec {
            name_servers: vec!["ns.test".into()],
            ttl_seconds: 2,
            regions: [("us".into(), vec!["198.51.100.0/24".into()])].into(),
            ..ZoneSpec::default()
        };
        let zone = Zone { uid: "uid".into(), spec, delegated: Some(Condition::new("Delegated", true, "", "")) };
        let zones = [("global.test".into(), zone)].into();
        let mut world = Self { sites: BTreeMap::new(), zones, down: Vec::new(), random: Random::seeded(1) };
        world.export("eu", "shop/web", HOST, EU);
        world.export("us", "shop/web", HOST, US);
        world
    }

    /// Returns the reason of the export's condition. Each export is newer than those before.
    fn export(&mut self, cluster: &str, service: &str, host: &str, address: &str) -> String {
        let entry = Entry {
            host: host.into(),
            created: self.sites.values().flat_map(|site| site.offers.iter().flatten()).count().to_string(),
            addresses: address.parse().into_iter().collect(),
            ports: vec![Port { protocol: "TCP".into(), number: 80, ..Port::default() }],
            has_ready_pods: true,
            ..Entry::default()
        };
        let key = service.split_once('/').map(|(namespace, name)| (namespace.to_owned(), name.to_owned())).unwrap();
        let site = self.sites.entry(cluster.into()).or_default();
        site.settings.region = cluster.into();
        site.offers
            .get_or_insert_default()
            .insert(key.clone(), Offer { entry: Some(entry.clone()), ..Offer::default() });
        claims::condition((cluster, &key, &entry), &self.sites, &self.zones).reason
    }

    fn edit(&mut self, change: impl Fn(&mut Entry)) {
        let offers = self.sites.values_mut().flat_map(|site| site.offers.iter_mut().flatten());
        offers.filter_map(|(_, offer)| offer.entry.as_mut()).for_each(change);
    }

    fn names(&self, previous: Vec<GlobalName>) -> BTreeMap<String, GlobalName> {
        claims::names(&self.sites, &self.zones, "eu", previous)
    }

    fn table(&self) -> Table {
        let mut table = Table::default();
        for (name, spec) in self.names(Vec::new()) {
            let probes = spec.targets.iter().flat_map(|target| choice::probes(&target.entry));
            let health = probes.map(|it| (it.clone(), Some(!self.down.contains(&&*it.address.to_string())))).collect();
            table.set(&name, spec.zone, Choice::new(&spec.targets, &health));
        }
        table.is_complete = true;
        table
    }

    fn ask(&self, name: &str, kind: RecordType, client: &str) -> Message {
        let mut query = Message::query();
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(Name::from_ascii(format!("{name}.")).unwrap(), kind));
        let response =
            self.table().respond(&query.to_vec().unwrap(), client.parse().unwrap(), MAX_UDP_BYTES, &self.random);
        Message::from_vec(&response.unwrap()).unwrap()
    }

    fn resolve_from(&self, name: &str, client: &str) -> Vec<String> {
        let mut found: Vec<_> =
            self.ask(name, RecordType::A, client).answers.iter().map(|it| it.data.to_string()).collect();
        found.sort();
        found
    }

    fn resolve(&self, name: &str) -> Vec<String> {
        self.resolve_from(name, "203.0.113.1")
    }
}

#[test]
fn a_host_resolves_to_the_addresses_that_pass_probes_or_else_to_all() {
    let mut world = World::new();
    assert_eq!(world.resolve(HOST), [EU, US]);
    world.down = vec![EU];
    assert_eq!(world.resolve(HOST), [US]);
    world.down = vec![EU, US];
    assert_eq!(world.resolve(HOST), [EU, US]);
    world.down = vec![];
    world.edit(|entry| entry.has_ready_pods = entry.addresses[0].to_string() == EU);
    assert_eq!(world.resolve(HOST), [EU], "a load balancer without pods may accept connections");
    world.down = vec![EU];
    assert_eq!(world.resolve(HOST), [US], "its pods may have become ready since the hub went away");
}

#[test]
fn failover_weights_and_regions_choose_among_the_healthy() {
    let mut world = World::new();
    world.edit(|entry| entry.routing = "failover=us,eu".parse().unwrap());
    assert_eq!(world.resolve(HOST), [US]);
    world.down = vec![US];
    assert_eq!(world.resolve(HOST), [EU]);

    world.edit(|entry| entry.routing = "region".parse().unwrap());
    assert_eq!(world.resolve_from(HOST, "198.51.100.7"), [EU]);
    world.down = vec![];
    assert_eq!([world.resolve_from(HOST, "198.51.100.7"), world.resolve(HOST)], [[US], [EU]]);

    world.edit(|entry| (entry.routing, entry.weights) = ("weighted".parse().unwrap(), "eu=90,us=10".into()));
    let to_eu = (0..2000).filter(|_| world.resolve(HOST) == [EU]).count();
    assert!((1740..=1860).contains(&to_eu), "{to_eu}");
    world.edit(|entry| entry.weights = "eu=0,us=1".into());
    world.down = vec![US];
    assert_eq!(world.resolve(HOST), [US], "a drained cluster is no last resort");
}

#[test]
fn a_tenant_gets_only_the_hosts_of_its_namespace() {
    let mut world = World::new();
    for host in [HOST, "shop.global.test", "evil.shop.global.test", "global.test", "www.global.test"] {
        assert_eq!(world.export("eu", "evil/web", host, "192.0.2.66"), "NotPermitted", "{host}");
        assert!(!world.resolve(host).contains(&"192.0.2.66".to_owned()), "{host}");
    }
    for host in ["evil.example.com", "evil.xglobal.test", "evilglobal.test", "test"] {
        assert_eq!(world.export("eu", "evil/web", host, "192.0.2.66"), "NoZone", "{host}");
        assert!(!world.names(Vec::new()).contains_key(host));
    }
    assert_eq!(world.export("eu", "shop/api", HOST, "192.0.2.9"), "HostTaken");
    assert_eq!(world.resolve(HOST), [EU, US]);
    assert_eq!(world.export("eu", "shop/api", "shop.global.test", "pending"), "NoAddress");

    world.zones.get_mut("global.test").unwrap().spec.hosts.insert("www.global.test".into(), "shop".into());
    assert_eq!(world.export("eu", "www/web", "www.global.test", "192.0.2.66"), "NotPermitted");
    assert_eq!(world.export("eu", "shop/api", "www.global.test", "192.0.2.9"), "Published");
    assert_eq!(world.resolve("www.global.test"), ["192.0.2.9"]);
}

#[test]
fn the_addresses_of_a_cluster_that_the_hub_has_not_reached_are_kept_until_it_leaves() {
    let mut world = World::new();
    let before = world.names(Vec::new());
    world.sites.get_mut("us").unwrap().offers = None;
    assert_eq!(world.names(before.values().cloned().collect()), before);
    world.sites.remove("us");
    assert_eq!(world.names(before.into_values().collect())[HOST].targets.len(), 1);
}

#[test]
fn answers_are_authoritative_and_everything_else_is_refused() {
    let world = World::new();
    for (name, kind, code, answers) in [
        ("WeB.sHoP.Global.tesT", RecordType::A, ResponseCode::NoError, 2),
        (HOST, RecordType::AAAA, ResponseCode::NoError, 0),
        (HOST, RecordType::NS, ResponseCode::NoError, 0),
        ("shop.global.test", RecordType::A, ResponseCode::NoError, 0),
        ("sho.global.test", RecordType::A, ResponseCode::NXDomain, 0),
        ("global.test", RecordType::NS, ResponseCode::NoError, 1),
        ("global.test", RecordType::SOA, ResponseCode::NoError, 1),
        ("_delegation.global.test", RecordType::TXT, ResponseCode::NoError, 1),
        ("global.test", RecordType::AXFR, ResponseCode::Refused, 0),
        ("example.com", RecordType::A, ResponseCode::Refused, 0),
    ] {
        let response = world.ask(name, kind, EU);
        let (header, is_ours) = (&response.metadata, code != ResponseCode::Refused);
        assert_eq!((header.response_code, response.answers.len()), (code, answers), "{name} {kind}");
        assert_eq!((header.authoritative, header.recursion_available), (is_ours, false));
        assert_eq!(response.authorities.len(), usize::from(is_ours && answers == 0), "the SOA, for negative caching");
        assert_eq!(response.queries[0].name().to_ascii(), format!("{name}."));
    }
    let response = world.ask(HOST, RecordType::A, EU).to_vec().unwrap();
    for no_query in [&response[..], &response[..7], b""] {
        assert_eq!(world.table().respond(no_query, EU.parse().unwrap(), MAX_UDP_BYTES, &world.random), None);
    }
}

#[test]
fn ipv6_draws_no_client_to_a_standby_and_takes_no_answer_from_ipv4() {
    let answers = |world: &World| {
        let records = [RecordType::A, RecordType::AAAA].into_iter().flat_map(|kind| world.ask(HOST, kind, EU).answers);
        records.map(|record| record.data.to_string()).collect::<Vec<_>>()
    };
    let mut world = World::new();
    world.edit(|entry| {
        entry.routing = "failover=eu,us".parse().unwrap();
        if entry.addresses[0].to_string() == US {
            entry.add_addresses("2001:db8::2".parse().ok());
        }
    });
    assert_eq!(answers(&world), [EU]);
    world.down = vec![EU];
    assert_eq!(answers(&world), [US, "2001:db8::2"]);

    world.edit(|entry| entry.routing = "failover=us,eu".parse().unwrap());
    world.down = vec![US];
    assert_eq!(answers(&world), [EU, "2001:db8::2"]);
}

#[test]
fn an_unresolved_balancer_gives_no_empty_answer() {
    let mut world = World::new();
    world.edit(|entry| {
        entry.addresses.clear();
        entry.hostnames = vec!["lb.test".into()];
    });
    assert_eq!(world.ask(HOST, RecordType::A, EU).metadata.response_code, ResponseCode::ServFail);
}

#[test]
fn the_acme_challenge_of_an_existing_name_is_an_alias() {
    let mut world = World::new();
    let challenge = format!("_acme-challenge.{HOST}");
    assert_eq!(world.resolve(&challenge), [""; 0]);

    world.zones.get_mut("global.test").unwrap().spec.acme_domain = "acme.test".into();
    assert_eq!(world.resolve(&challenge), ["_acme-challenge.web.shop.acme.test."]);
    assert_eq!(world.resolve("_ACME-challenge.global.test"), ["_acme-challenge.acme.test."]);
    assert_eq!(world.resolve("_acme-challenge.missing.global.test"), [""; 0]);
}

/// Member clusters have stored this, and name servers of earlier releases read it.
#[test]
fn the_stored_format_opens() {
    let stored: serde_json::Value = serde_json::from_str(include_str!("name-level-9.json")).unwrap();
    let name: GlobalName = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(serde_json::json!(name), stored);
}
