//! What the API server stores from feature level 7 on: a directory of the level before is upgraded, and one of each level opens.
//!
//! `tests/golden/level-7` is what [`write`] leaves: the mark of a federation hub, the anchors and version counters of the
//! binding guards, and a PodGroup. `tests/golden/level-8` is a cluster that was bootstrapped with
//! [`ipv6_only`], and has one Node. `tests/golden/level-8-ranges` has an added pod range, and `level-8-waiting` a Node that
//! waits for one. `level-10` has a store that has retired a token key, and the files of the keys before and after.
//! Left out are RocksDB's own logs and option files, and files without content.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_apiserver::founding;
use quorate_apiserver_pki::Pki;
use quorate_apiserver_pki::rotate::{Step, rotate_token_key};
use quorate_apiserver_registry::pod_cidr;
use quorate_apiserver_registry::settings::PodFamilies;
use quorate_apiserver_server::config::ServerConfig;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::Services;
use quorate_apiserver_storage::key;
use quorate_env::{Env, Scope};
use quorate_raft_store::{Config as StoreConfig, Consistency, FEATURE_LEVEL, Store};
use serde_json::json;

use crate::binding_guards::{avoiding, bind, pod};
use crate::world::{World, configured};

/// To keep what this version writes, run the tests with this set to a directory.
const KEEP: &str = "QUORATE_TEST_GOLDEN";
const GROUPS: &str = "/apis/scheduling.k8s.io/v1beta1/namespaces/a/podgroups";

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

async fn open(golden: &str, directory: &Path) -> World {
    copy(Path::new(golden), directory);
    start(ServerConfig::default(), directory, &Scope::root("test")).await
}

async fn start(config: ServerConfig, directory: &Path, scope: &Scope) -> World {
    let env = Env::real();
    let store = Store::open(StoreConfig::single("a", directory), env.clone(), scope.child("store")).await.unwrap();
    let world =
        World::of(Server::start(config, Services::default().routes(), store.clone(), env, scope.child("api")).unwrap());
    world.await_field("/version", "", |_| store.is_ready() && store.feature_level() == FEATURE_LEVEL).await;
    world
}

async fn write(world: &World) {
    founding::record_hub(world.server.storage()).await.unwrap();
    world.namespace("a").await;
    world.default_account("a").await;
    world.post("/api/v1/nodes", &json!({"metadata": {"name": "n0", "labels": {"host": "n0"}}})).await.expect(201);
    let group = json!({"metadata": {"name": "g"}, "spec": {"schedulingPolicy": {"gang": {"minCount": 2}}}});
    world.post(GROUPS, &group).await.expect(201);
    pod(world, "shy", "shy", avoiding("web", "host")).await.expect(201);
    pod(world, "web", "web", json!({})).await.expect(201);
    bind(world, "shy", "n0").await.expect(201);
}

async fn expect_whole(world: &World) {
    assert_eq!(founding::is_hub(world.server.storage()).await.unwrap(), Some(true));
    assert_eq!(world.get(&format!("{GROUPS}/g")).await.field("/spec/schedulingPolicy/gang/minCount"), 2);
    assert_eq!(bind(world, "web", "n0").await.expect(409).field("/details/causes/0/reason"), "PodAntiAffinity");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_level_6_rises_to_the_guards_and_gangs() {
    let directory = tempfile::tempdir().unwrap();
    let world = open("../raft-store/tests/golden/level-6", directory.path()).await;
    write(&world).await;
    expect_whole(&world).await;
    world.server.storage().store().clone().close().await;
    if let Some(place) = std::env::var_os(KEEP) {
        copy(directory.path(), &Path::new(&place).join("level-7"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_level_7_opens_whole() {
    let directory = tempfile::tempdir().unwrap();
    let world = open("tests/golden/level-7", directory.path()).await;
    expect_whole(&world).await;
    world.server.storage().store().clone().close().await;
}

fn ipv6_only() -> ServerConfig {
    configured(|config| {
        config.cluster.pod_families = PodFamilies::Ipv6Only("fd00:10:244::/56".parse().unwrap());
        config.cluster.pod_network.cidr = "240.0.0.0/16".parse().unwrap();
        config.cluster.service_cidr = "fd00:10:96::/112".parse().unwrap();
        config.cluster.cluster_dns = "fd00:10:96::a".parse().unwrap();
        "corp.example".clone_into(&mut config.cluster.cluster_domain);
    })
}

async fn expect_ipv6_only(world: &World) {
    let storage = world.server.storage();
    assert_eq!(founding::ipv6_only(storage).await.unwrap(), ipv6_only().cluster.pod_families.ipv6());
    assert_eq!(founding::cluster_domain(storage).await.unwrap().as_deref(), Some("corp.example"));
    founding::check(storage, &ipv6_only().cluster, None).await.unwrap();
    assert_eq!(world.get("/api/v1/nodes/n0").await.field("/spec/podCIDRs"), json!(["fd00:10:244::/64"]));
    let taken = json!({"metadata": {"name": "n1"}, "spec": {"podCIDR": "fd00:10:244::/64"}});
    let refusal = world.post("/api/v1/nodes", &taken).await.expect(403).message();
    assert!(refusal.contains("pod CIDR fd00:10:244::/64 belongs to node \"n0\";"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_records_its_domain_and_that_it_is_ipv6_only() {
    let (directory, scope) = (tempfile::tempdir().unwrap(), Scope::root("test"));
    let world = start(ipv6_only(), directory.path(), &scope).await;
    quorate_apiserver::bootstrap::start(&world.server, &scope);
    world.await_field("/version", "", |_| world.server.ready()).await;
    world.post("/api/v1/nodes", &json!({"metadata": {"name": "n0"}})).await.expect(201);
    expect_ipv6_only(&world).await;
    world.server.storage().store().clone().close().await;
    if let Some(place) = std::env::var_os(KEEP) {
        copy(directory.path(), &Path::new(&place).join("level-8"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_level_8_opens_whole() {
    let directory = tempfile::tempdir().unwrap();
    copy(Path::new("tests/golden/level-8"), directory.path());
    let world = start(ipv6_only(), directory.path(), &Scope::root("test")).await;
    expect_ipv6_only(&world).await;
    world.server.storage().store().clone().close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn added_pod_ranges_are_stored_and_open() {
    let expected = [("10.244.0.0/16".parse().unwrap(), 256, 0), ("10.245.0.0/20".parse().unwrap(), 16, 1)];
    let directory = tempfile::tempdir().unwrap();
    let world = start(ServerConfig::default(), directory.path(), &Scope::root("test")).await;
    pod_cidr::add(world.server.storage(), expected[1].0, &[]).await.unwrap();
    pod_cidr::reserve(world.server.storage(), "n0").await.unwrap();
    assert_eq!(pod_cidr::usage(world.server.storage()).await.unwrap(), expected);
    world.server.storage().store().clone().close().await;
    if let Some(place) = std::env::var_os(KEEP) {
        copy(directory.path(), &Path::new(&place).join("level-8-ranges"));
    }
    let directory = tempfile::tempdir().unwrap();
    let world = open("tests/golden/level-8-ranges", directory.path()).await;
    assert_eq!(pod_cidr::usage(world.server.storage()).await.unwrap(), expected);
    world.server.storage().store().clone().close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_waits_for_a_range_is_stored_and_opens() {
    let directory = tempfile::tempdir().unwrap();
    let world = start(ServerConfig::default(), directory.path(), &Scope::root("test")).await;
    let network = pod_cidr::PodNetwork { cidr: "10.244.0.0/24".parse().unwrap(), node_prefix: 24 };
    pod_cidr::record(world.server.storage(), network).await.unwrap();
    for name in ["n0", "n1"] {
        world.post("/api/v1/nodes", &json!({"metadata": {"name": name}})).await.expect(201);
    }
    world.server.storage().store().clone().close().await;
    if let Some(place) = std::env::var_os(KEEP) {
        copy(directory.path(), &Path::new(&place).join("level-8-waiting"));
    }
    let directory = tempfile::tempdir().unwrap();
    let world = open("tests/golden/level-8-waiting", directory.path()).await;
    let waiting = pod_cidr::waiting::nodes(world.server.storage());
    assert_eq!(Env::real().clock.timeout(Duration::from_mins(1), waiting).await.unwrap().unwrap(), ["n1"]);
    world.server.storage().store().clone().close().await;
}

fn copy_token_keys(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for name in ["sa.key", "sa.pub", "sa.retired.pub"].into_iter().filter(|name| from.join(name).exists()) {
        std::fs::write(to.join(name), std::fs::read(from.join(name)).unwrap()).unwrap();
    }
}

async fn start_with_pki(home: &Path) -> World {
    let config = configured(|config| config.pki = Some(Arc::new(Pki::open(&home.join("pki"), &Env::real()).unwrap())));
    start(config, &home.join("store"), &Scope::root("test")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retired_token_key_is_stored() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let (pki, kept) = (home.path().join("pki"), home.path().join("kept"));
    Pki::create(&pki, &env).unwrap();
    copy_token_keys(&pki, &kept.join("old"));
    for step in [Step::Trust, Step::Sign, Step::Retire] {
        rotate_token_key(&pki, step, &env).unwrap();
    }
    copy_token_keys(&pki, &kept.join("rotated"));

    let world = start_with_pki(home.path()).await;
    let store = world.server.storage().store().clone();
    let recorded = async {
        while store.get(key::internal("pki", "token-keys"), Consistency::Linearizable).await.unwrap().0.is_none() {
            env.clock.sleep(Duration::from_millis(20)).await;
        }
    };
    env.clock.timeout(Duration::from_mins(1), recorded).await.unwrap();
    store.close().await;
    copy(&home.path().join("store"), &kept.join("store"));

    expect_retired(&kept).await;
    if let Some(place) = std::env::var_os(KEEP) {
        copy(&kept, &Path::new(&place).join("level-10"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_level_10_keeps_its_token_key_retired() {
    expect_retired(Path::new("tests/golden/level-10")).await;
}

async fn expect_retired(golden: &Path) {
    for (keys, accepted) in [("old", 0), ("rotated", 1)] {
        let home = tempfile::tempdir().unwrap();
        copy(&golden.join("store"), &home.path().join("store"));
        Pki::create(&home.path().join("pki"), &Env::real()).unwrap();
        copy_token_keys(&golden.join(keys), &home.path().join("pki"));

        let world = start_with_pki(home.path()).await;
        world.await_field("/openid/v1/jwks", "/keys", |keys| keys.as_array().unwrap().len() == accepted).await;
        world.server.storage().store().clone().close().await;
    }
}
