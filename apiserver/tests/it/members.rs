//! Several members, some of them cut off: what they refuse to say or to do twice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::Method;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::config::ServerConfig;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::Services;
use quorate_env::{Env, Scope};
use quorate_raft_store::{Config as StoreConfig, Disk, Network, SimulatedDisk, SimulatedNetwork, Store, Timers};
use serde_json::json;

use crate::remote::Remote;
use crate::watch::Events;
use crate::world::{CONFIG_MAPS, World};
use crate::{custom, webhooks};

const NAMES: [&str; 3] = ["m1", "m2", "m3"];
/// Time within which whatever a test waits for must have happened.
const PATIENCE: Duration = Duration::from_secs(30);
/// For tests that wait until a member gives up. A crowd of writers takes longer than this on a busy machine.
const SOON: Duration = Duration::from_secs(1);

/// Members on simulated disks that outlive them, in one process.
struct Group {
    env: Env,
    /// Of commits and of reads.
    deadline: Duration,
    network: SimulatedNetwork,
    disks: BTreeMap<&'static str, SimulatedDisk>,
    members: BTreeMap<&'static str, (World, Scope)>,
}

fn address(name: &str) -> String {
    format!("{name}:2380")
}

impl Group {
    /// Three members, and the namespace `a`.
    async fn new() -> Self {
        Self::giving_up_after(PATIENCE).await
    }

    async fn giving_up_after(deadline: Duration) -> Self {
        let env = Env::real();
        let disks = NAMES.map(|name| (name, SimulatedDisk::default())).into();
        let mut group = Self { env, deadline, network: SimulatedNetwork::default(), disks, members: BTreeMap::new() };
        let opened = futures::future::join_all(NAMES.map(|name| group.open(name))).await;
        group.members = NAMES.into_iter().zip(opened).collect();
        group.world(group.leader().await).namespace("a").await;
        group
    }

    async fn open(&self, name: &str) -> (World, Scope) {
        let config = StoreConfig {
            initial_members: NAMES.map(|name| (name.to_owned(), address(name))).into(),
            disk: Disk::Simulated(self.disks[name].clone()),
            network: Network::Simulated(self.network.clone()),
            // Test machines are busy; these still elect within a second.
            timers: Timers {
                heartbeat: Duration::from_millis(50),
                election_min: Duration::from_millis(300),
                election_max: Duration::from_millis(600),
                commit_deadline: self.deadline,
                read_deadline: self.deadline,
                ..Timers::default()
            },
            ..StoreConfig::in_memory(name)
        };
        let scope = Scope::root(name);
        let store = Store::open(config, self.env.clone(), scope.child("store")).await.unwrap();
        let server = Server::start(
            ServerConfig::default(),
            Services::default().routes(),
            store,
            self.env.clone(),
            scope.child("api"),
        )
        .unwrap();
        (World::of(server), scope)
    }

    fn world(&self, name: &str) -> &World {
        &self.members[name].0
    }

    async fn eventually(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let waited = self.env.clock.timeout(PATIENCE, async {
            while !holds().await {
                self.env.clock.sleep(Duration::from_millis(10)).await;
            }
        });
        assert!(waited.await.is_ok(), "timed out: {what}");
    }

    async fn leader(&self) -> &'static str {
        let mut found = None;
        self.eventually("a leader", async || {
            let leads = |name: &&str| self.world(name).server.storage().store().leadership().borrow().is_self;
            found = NAMES.into_iter().find(leads);
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    /// Ends a member without a farewell; its disk stays.
    async fn kill(&mut self, name: &str) {
        let (world, scope) = self.members.remove(name).unwrap();
        world.server.storage().store().clone().halt().await;
        scope.close(PATIENCE).await;
    }
}

#[tokio::test]
async fn a_write_of_unknown_fate_is_not_made_again() {
    let group = Group::giving_up_after(SOON).await;
    let leader = group.leader().await;
    let world = group.world(leader);
    world.config_map("c", &json!({"k": "v"})).await.expect(201);
    let path = format!("{CONFIG_MAPS}/c");
    group.network.isolate(&address(leader));
    // The leader still leads by its own word, takes the change into its log and cannot learn what becomes of it.
    let add = json!([{"op": "add", "path": "/metadata/finalizers", "value": ["example.com/x"]}]);
    let (patched, deleted) = tokio::join!(
        world.patch(&path, "application/json-patch+json", &add),
        world.delete(&path, &serde_json::Value::Null),
    );
    for answer in [patched, deleted] {
        let answer = answer.expect(504);
        assert!(answer.message().contains("outcome is unknown"), "judged a second time: {}", answer.message());
    }
}

#[tokio::test]
async fn members_that_debit_at_once_fill_a_quota_exactly() {
    let group = Group::new().await;
    crate::plugins::quota(group.world(NAMES[0]), "configmaps", "50").await;
    for name in NAMES {
        group.world(name).get(crate::plugins::QUOTA).await.expect(200);
    }
    let create =
        async |index: usize| group.world(NAMES[index % 3]).config_map(&format!("c{index}"), &json!({})).await.code;
    let codes = futures::future::join_all((0..90).map(create)).await;
    assert_eq!([201, 403].map(|wanted| codes.iter().filter(|code| **code == wanted).count()), [50, 40]);
    let world = group.world(NAMES[1]);
    assert_eq!(world.get(CONFIG_MAPS).await.field("/items").as_array().unwrap().len(), 50);
    assert_eq!(world.get(crate::plugins::QUOTA).await.field("/status/used"), json!({"configmaps": "50"}));
}

#[tokio::test]
async fn members_that_allocate_at_once_give_nothing_out_twice_and_leak_nothing() {
    let group = Group::new().await;
    let create = async |index: usize| {
        // Each named port is wanted through all three members.
        let ports = json!([{"name": "a", "port": 1, "nodePort": 30_000 + index / 3}, {"name": "b", "port": 2}]);
        let service = json!({"metadata": {"name": format!("s{index}")}, "spec": {"type": "NodePort", "ports": ports}});
        group.world(NAMES[index % 3]).post("/api/v1/namespaces/a/services", &service).await
    };
    let answers = futures::future::join_all((0..18).map(create)).await;
    let (made, refused): (Vec<_>, Vec<_>) = answers.into_iter().partition(|answer| answer.field("/kind") == "Service");
    assert_eq!(refused.iter().map(|answer| answer.field("/code")).collect::<Vec<_>>(), [422; 12]);
    let all = |pointer| made.iter().map(|answer| answer.field(pointer).to_string()).collect::<BTreeSet<_>>();
    assert_eq!(["/spec/clusterIP", "/spec/ports/0/nodePort", "/spec/ports/1/nodePort"].map(|of| all(of).len()), [6; 3]);
    let held = group.world("m1").get("/apis/networking.k8s.io/v1/ipaddresses").await.field("/items");
    let held = held.as_array().unwrap().iter().map(|address| address["metadata"]["name"].to_string());
    assert_eq!(held.collect::<BTreeSet<_>>(), all("/spec/clusterIP"));
}

#[tokio::test]
async fn a_member_that_has_not_caught_up_says_nothing_old() {
    let mut group = Group::giving_up_after(SOON).await;
    let leader = group.leader().await;
    let behind = NAMES.into_iter().find(|name| *name != leader).unwrap();
    group.world(leader).config_map("c", &json!({"k": "old"})).await.expect(201);
    let path = format!("{CONFIG_MAPS}/c");
    let local = format!("{path}?resourceVersion=0");
    group.eventually("replication", async || group.world(behind).get(&local).await.code == 200).await;
    group.kill(behind).await;
    group.world(leader).merge(&path, &json!({"data": {"k": "new"}})).await.expect(200);

    group.network.isolate(&address(behind));
    let reopened = group.open(behind).await;
    group.members.insert(behind, reopened);
    let world = group.world(behind);
    let list = format!("{CONFIG_MAPS}?resourceVersion=0");
    let watch = format!("{CONFIG_MAPS}?watch=1&resourceVersion=0");
    let change = json!({"data": {"k": "newest"}});
    let (read, listed, watched, changed) =
        tokio::join!(world.get(&local), world.get(&list), world.get(&watch), world.merge(&path, &change));
    for refused in [read, listed, watched, changed] {
        let refused = refused.expect(503);
        assert_eq!(refused.headers["retry-after"], "1");
        assert_eq!(refused.field("/reason"), "ServiceUnavailable");
    }
    for path in ["/livez", "/version", "/metrics", "/quorate/v1/status"] {
        world.call(Method::GET, path, &[], "").await.expect(200);
    }
    world.get("/readyz").await.expect(500);

    group.network.heal();
    group.eventually("the member catches up", async || world.get("/readyz").await.code == 200).await;
    assert_eq!(world.get(&local).await.expect(200).field("/data/k"), "new");
}

#[tokio::test]
async fn a_member_that_crashed_answers_probes_without_a_quorum() {
    let mut group = Group::giving_up_after(SOON).await;
    let name = group.leader().await;
    for name in NAMES {
        group.kill(name).await;
    }
    group.disks.insert(name, group.disks[name].after_power_cut());
    let (alone, _scope) = group.open(name).await;

    let anonymous = async |path| alone.by(Identity::anonymous(), Method::GET, path, &json!(null)).await.code;
    for (path, expected) in [
        ("/livez", 200),
        ("/readyz", 500),
        ("/healthz", 500),
        ("/readyz/etcd", 503),
        ("/metrics", 503),
        ("/version", 503),
    ] {
        assert_eq!(anonymous(path).await, expected, "{path}");
    }

    // From then on the roles decide, and this cluster has none.
    let _others = futures::future::join_all(NAMES.iter().filter(|it| **it != name).map(|it| group.open(it))).await;
    group.eventually("the roles are read", async || anonymous("/livez").await == 403).await;
}

#[tokio::test]
async fn all_members_tell_one_order_and_go_on_with_each_others_pages() {
    const EACH: usize = 10;
    let group = Group::new().await;
    let worlds = NAMES.map(|name| group.world(name));
    let from = format!("resourceVersion={}&timeoutSeconds=60", worlds[0].get(CONFIG_MAPS).await.version());
    let watches = futures::future::join_all(worlds.map(|world| Events::open(world, &from))).await;
    let write = async |index: usize| {
        let version = worlds[index % 3].config_map(&format!("c{index}"), &json!({})).await.expect(201).version();
        (version.parse::<u64>().unwrap(), format!("ADDED c{index}@{version}"))
    };
    let written = BTreeMap::from_iter(futures::future::join_all((0..3 * EACH).map(write)).await);
    for mut events in watches {
        for line in written.values() {
            assert_eq!(events.line().await, *line);
        }
    }
    let (mut token, mut items) = (String::new(), Vec::new());
    for (world, left) in worlds.into_iter().zip([Some(2 * EACH), Some(EACH), None]) {
        let page = world.get(&format!("{CONFIG_MAPS}?limit={EACH}&continue={token}")).await.expect(200);
        assert_eq!(page.field("/metadata/remainingItemCount"), json!(left));
        items.extend_from_slice(page.field("/items").as_array().unwrap());
        token = page.field("/metadata/continue").as_str().unwrap_or_default().into();
    }
    assert_eq!(json!(items), worlds[0].get(CONFIG_MAPS).await.field("/items"));
}

#[tokio::test]
async fn an_established_definition_is_served_by_every_member_at_once_and_after_a_restart() {
    let mut group = Group::new().await;
    let leader = group.leader().await;
    let behind = NAMES.into_iter().find(|name| *name != leader).unwrap();
    group.kill(behind).await;
    custom::define(group.world(leader)).await;
    for (name, (world, _)) in group.members.iter().filter(|(name, _)| **name != leader) {
        world.post(custom::THINGS, &custom::thing(name, json!({}))).await.expect(201);
    }
    let (restarted, _scope) = group.open(behind).await;
    assert_eq!(restarted.get(custom::THINGS).await.expect(200).field("/items/0/kind"), "Thing");
}

#[tokio::test]
async fn a_member_that_shows_a_webhook_calls_it() {
    let group = Group::new().await;
    let remote = Remote::json(|asked| webhooks::answer(asked, json!({"allowed": false}))).await;
    for name in NAMES {
        group.world(name).config_map(name, &json!({})).await.expect(201);
    }
    webhooks::register(group.world(NAMES[0]), &remote, "validating", "no", json!({})).await;
    for world in NAMES.map(|name| group.world(name)) {
        world.get("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/no").await.expect(200);
        world.config_map("refused", &json!({})).await.expect(400);
    }
    assert_eq!(remote.asked().len(), NAMES.len());
}

#[tokio::test]
async fn all_who_patch_one_object_at_once_get_through() {
    const WRITERS: usize = 90;
    let group = Group::new().await;
    group.world(NAMES[0]).config_map("c", &json!({})).await.expect(201);
    let path = format!("{CONFIG_MAPS}/c");
    let patch = async |index: usize| {
        group.world(NAMES[index % 3]).merge(&path, &json!({"data": {index.to_string(): ""}})).await.code
    };
    assert_eq!(futures::future::join_all((0..WRITERS).map(patch)).await, [200; WRITERS]);
    assert_eq!(group.world(NAMES[0]).get(&path).await.field("/data").as_object().unwrap().len(), WRITERS);
}

#[tokio::test]
async fn nodes_that_are_created_at_once_all_get_a_range() {
    const NODES: usize = 45;
    let group = Group::new().await;
    let create = async |index: usize| {
        let node = json!({"metadata": {"name": format!("n{index}")}});
        group.world(NAMES[index % 3]).post("/api/v1/nodes", &node).await.expect(201).field("/spec/podCIDR").to_string()
    };
    assert_eq!(BTreeSet::from_iter(futures::future::join_all((0..NODES).map(create)).await).len(), NODES);
}

#[tokio::test]
async fn a_dry_run_is_not_judged_by_an_old_state() {
    let group = Group::giving_up_after(SOON).await;
    let leader = group.leader().await;
    let behind = NAMES.into_iter().find(|name| *name != leader).unwrap();
    let (world, path) = (group.world(behind), format!("{CONFIG_MAPS}/c"));
    world.config_map("c", &json!({})).await.expect(201);
    group.network.isolate(&address(behind));
    group.world(leader).delete(&path, &json!({})).await.expect(200);
    let (dry, change) = (format!("{path}?dryRun=All"), json!({"data": {"k": "v"}}));
    let (patched, deleted) = tokio::join!(world.merge(&dry, &change), world.delete(&dry, &serde_json::Value::Null));
    assert_eq!([patched.code, deleted.code], [503; 2]);
}
