//! The rotation of the token key, on members whose PKI directories and flags differ.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use quorate_apiserver::bootstrap;
use quorate_apiserver_auth::access::ServiceAccounts;
use quorate_apiserver_outbound::body::no_body;
use quorate_apiserver_pki::Pki;
use quorate_apiserver_pki::rotate::{Step, rotate_token_key};
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::Services;
use quorate_env::{Env, Scope};
use quorate_raft_store::{Config as StoreConfig, Network, SimulatedNetwork, Store};
use serde_json::json;

use crate::world::{World, configured};

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const TOKEN: &str = "/api/v1/namespaces/a/serviceaccounts/default/token";
const ALL_STEPS: [Step; 3] = [Step::Trust, Step::Sign, Step::Retire];

/// Three stores that keep running, each with an API server that can be restarted.
struct Cluster {
    env: Env,
    stores: Vec<Store>,
    servers: Vec<(World, Scope)>,
    home: tempfile::TempDir,
}

impl Cluster {
    /// All members have the directory `pki`, of which `old` is a copy.
    async fn new() -> Self {
        let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7);
        let network = SimulatedNetwork::default();
        let stores = MEMBERS.map(|name| {
            let config = StoreConfig {
                initial_members: MEMBERS.iter().map(|name| ((*name).to_owned(), format!("{name}:2380"))).collect(),
                network: Network::Simulated(network.clone()),
                ..StoreConfig::in_memory(name)
            };
            Store::open(config, env.clone(), Scope::root(name))
        });
        let stores = futures::future::try_join_all(stores).await.unwrap();
        let mut cluster = Self { env, stores, servers: Vec::new(), home: tempfile::tempdir().unwrap() };

        Pki::create(&cluster.path("pki"), &cluster.env).unwrap();
        copy(&cluster.path("pki"), &cluster.path("old"));
        cluster.servers =
            (0..3).map(|member| cluster.start(member, "pki", ServiceAccounts::default()).unwrap()).collect();
        for (world, scope) in &cluster.servers {
            bootstrap::start(&world.server, scope);
        }
        cluster.until(|| cluster.servers.iter().all(|(world, _)| world.server.ready())).await;

        cluster.servers[0].0.namespace("a").await;
        cluster.servers[0].0.default_account("a").await;
        cluster
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn rotate(&self, steps: &[Step]) {
        steps.iter().try_for_each(|step| rotate_token_key(&self.path("pki"), *step, &self.env)).unwrap();
    }

    fn start(&self, member: usize, directory: &str, flags: ServiceAccounts) -> Result<(World, Scope), String> {
        let config = configured(|config| {
            config.pki = Some(Arc::new(Pki::open(&self.path(directory), &self.env).unwrap()));
            config.access.service_accounts = flags;
        });
        let (store, scope) = (self.stores[member].clone(), Scope::root("api"));
        let server = Server::start(config, Services::default().routes(), store, self.env.clone(), scope.clone());
        Ok((World::of(server.map_err(|error| error.to_string())?), scope))
    }

    async fn restart(&mut self, member: usize, directory: &str, flags: ServiceAccounts) {
        self.servers[member].1.cancel();
        self.servers[member] = self.start(member, directory, flags).unwrap();
        // Simulated time: the members' caches of valid tokens run out.
        self.env.clock.sleep(Duration::from_secs(3)).await;
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        let waiting = async {
            while !holds() {
                self.env.clock.sleep(Duration::from_millis(20)).await;
            }
        };
        self.env.clock.timeout(Duration::from_secs(20), waiting).await.unwrap();
    }

    async fn token(&self, member: usize) -> String {
        let answer = self.servers[member].0.post(TOKEN, &json!({"spec": {}})).await.expect(201);
        answer.field("/status/token").as_str().unwrap().to_owned()
    }

    /// What each member answers to the token.
    async fn codes(&self, token: &str) -> Vec<u16> {
        let mut codes = Vec::new();
        for (world, _) in &self.servers {
            let request = Request::get("/api").header("authorization", format!("Bearer {token}"));
            codes.push(world.server.handle(request.body(no_body()).unwrap()).await.status().as_u16());
        }
        codes
    }

    fn ready(&self) -> Vec<bool> {
        self.stores.iter().map(|store| store.problem().is_none()).collect()
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_rolling_rotation_refuses_no_current_token() {
    let mut cluster = Cluster::new().await;
    let old = cluster.token(0).await;

    for step in ALL_STEPS {
        cluster.rotate(&[step]);
        for member in 0..3 {
            cluster.restart(member, "pki", ServiceAccounts::default()).await;

            for issuer in 0..3 {
                assert_eq!(cluster.codes(&cluster.token(issuer).await).await, [200; 3], "{step:?} {member} {issuer}");
            }
            assert_eq!(cluster.ready(), [true; 3]);
            let expected = match (step, member) {
                (Step::Trust | Step::Sign, _) => [200; 3],
                (Step::Retire, 0) => [401, 200, 200],
                (Step::Retire, _) => [401; 3],
            };
            assert_eq!(cluster.codes(&old).await, expected, "{step:?} {member}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_missed_the_rotation_is_unready_and_revives_no_key() {
    let mut cluster = Cluster::new().await;
    let old = cluster.token(0).await;

    for (steps, old_code) in [(&ALL_STEPS[..2], 200), (&ALL_STEPS[2..], 401)] {
        cluster.rotate(steps);
        for (member, directory) in [(0, "pki"), (1, "pki"), (2, "old")] {
            cluster.restart(member, directory, ServiceAccounts::default()).await;
        }

        assert_eq!(cluster.ready(), [true, true, false]);
        assert_eq!(cluster.codes(&old).await, [old_code; 3]);
        assert_eq!(cluster.codes(&cluster.token(0).await).await, [200, 200, 503]);
    }
    let stale = &cluster.servers[2].0;
    stale.post(TOKEN, &json!({"spec": {}})).await.expect(503);
    assert_eq!(stale.get("/openid/v1/jwks").await.expect(200).field("/keys"), json!([]));

    let naming_it = ServiceAccounts { key_files: vec![cluster.path("old/sa.pub")], ..ServiceAccounts::default() };
    cluster.restart(2, "pki", naming_it).await;
    assert_eq!(cluster.ready(), [true; 3]);
    assert_eq!(cluster.codes(&old).await, [401; 3]);
    assert_eq!(cluster.codes(&cluster.token(2).await).await, [200; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_flags_replaced_stays_retired_and_the_directory_can_take_over() {
    let mut cluster = Cluster::new().await;
    let old = cluster.token(0).await;
    Pki::create(&cluster.path("other"), &cluster.env).unwrap();
    let key = cluster.path("other/sa.key");
    let signing = || ServiceAccounts { signing_key_file: Some(key.clone()), ..ServiceAccounts::default() };
    let accepting = || ServiceAccounts { key_files: vec![key.clone()], ..ServiceAccounts::default() };

    for member in 0..3 {
        cluster.restart(member, "pki", signing()).await;
    }
    let by_flag = cluster.token(0).await;
    cluster.restart(2, "pki", ServiceAccounts::default()).await;
    assert_eq!(cluster.ready(), [true, true, false]);
    assert_eq!(cluster.codes(&old).await, [401; 3]);

    cluster.rotate(&[Step::Trust]);
    for member in 0..3 {
        cluster.restart(member, "pki", signing()).await;
    }
    cluster.rotate(&[Step::Sign]);
    let refusal = cluster.start(0, "pki", signing()).err().unwrap();
    assert!(refusal.contains("--service-account-signing-key-file would override the rotated token key"), "{refusal}");

    for member in 0..3 {
        cluster.restart(member, "pki", accepting()).await;
        assert_eq!(cluster.codes(&cluster.token(member).await).await, [200; 3]);
        assert_eq!(cluster.codes(&by_flag).await, [200; 3]);
        assert_eq!(cluster.codes(&old).await, [401; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_member_to_drop_a_stolen_key_is_ready() {
    let mut cluster = Cluster::new().await;
    let stolen = cluster.token(0).await;

    cluster.rotate(&ALL_STEPS);
    cluster.restart(0, "pki", ServiceAccounts::default()).await;
    assert_eq!(cluster.ready(), [true; 3]);
    assert_eq!(cluster.codes(&stolen).await, [401, 200, 200]);

    cluster.restart(1, "pki", ServiceAccounts::default()).await;
    assert_eq!(cluster.ready(), [true, true, false]);
    assert_eq!(cluster.codes(&stolen).await, [401; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_key_of_a_flag_is_retired_by_its_successor_but_not_by_a_forgotten_flag() {
    let mut cluster = Cluster::new().await;
    let [first, second] = ["first", "second"].map(|name| {
        Pki::create(&cluster.path(name), &cluster.env).unwrap();
        Some(cluster.path(name).join("sa.key"))
    });
    let signing =
        |key: &Option<PathBuf>| ServiceAccounts { signing_key_file: key.clone(), ..ServiceAccounts::default() };

    for key in [&first, &None, &first] {
        for member in 0..3 {
            cluster.restart(member, "pki", signing(key)).await;
        }
    }
    let token = cluster.token(0).await;
    assert_eq!((cluster.ready(), cluster.codes(&token).await), (vec![true; 3], vec![200; 3]));

    cluster.restart(0, "pki", signing(&second)).await;
    assert_eq!(cluster.ready(), [true; 3]);
    cluster.restart(1, "pki", signing(&second)).await;
    cluster.restart(2, "pki", signing(&first)).await;
    assert_eq!((cluster.ready(), cluster.codes(&token).await), (vec![true, true, false], vec![401; 3]));
}
