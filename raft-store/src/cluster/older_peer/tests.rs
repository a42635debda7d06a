use std::time::Duration;

use futures::future::join_all;
use quorate_env::{Clock, Env, Scope};

use super::*;
use crate::{Config, Disk, Network, Op, SimulatedNetwork, Store, Transaction};

const NAMES: [&str; 3] = ["a", "b", "c"];

fn config(name: &str, network: &SimulatedNetwork) -> Config {
    Config {
        network: Network::Simulated(network.clone()),
        peer_advertise: format!("{name}:1"),
        initial_members: BTreeMap::from(NAMES.map(|name| (name.to_owned(), format!("{name}:1")))),
        ..Config::in_memory(name)
    }
}

async fn eventually(mut holds: impl FnMut() -> bool) {
    let clock = Clock::real();
    let waiting = async {
        while !holds() {
            clock.sleep(Duration::from_millis(10)).await;
        }
    };
    clock.timeout(Duration::from_secs(60), waiting).await.unwrap();
}

#[test]
fn an_older_peer_is_refused_until_somebody_has_stored_the_rise() {
    let met = |binary, stored| proto::Meeting {
        member: Some(proto::Member { name: format!("level-{binary}"), feature_level: binary, ..Default::default() }),
        feature_level: stored,
        ..Default::default()
    };

    let refusal = expect_none(8, &[met(9, 8), met(8, 8)]).unwrap_err().to_string();
    assert!(refusal.starts_with("member level-8 runs a release before 0.3.0"), "{refusal}");
    assert!(expect_none(8, &[met(9, 8), met(10, 8)]).is_ok());
    assert!(expect_none(9, &[met(8, 8)]).is_ok());
    assert!(expect_none(8, &[met(9, 9), met(8, 8)]).is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_refusal_comes_before_the_data_directory_is_made() {
    let network = SimulatedNetwork::default();
    let scope = Scope::root("test");
    let waiting = Store::open(config("a", &network), Env::real(), scope.clone());
    scope.spawn("a", async { drop(waiting.await) });
    eventually(|| network.reach("b:1", "a:1").is_ok()).await;
    network.reach("b:1", "a:1").unwrap().changer.group.members.update_own(|own| own.feature_level = 8);

    let home = tempfile::tempdir().unwrap();
    let on_disk = Config { data_dir: home.path().join("b"), disk: Disk::RocksDb, ..config("b", &network) };
    let refused = Store::open(on_disk, Env::real(), scope.clone()).await;

    assert!(matches!(refused, Err(OpenError::OlderPeer { level: 8, .. })), "{refused:?}");
    assert!(!home.path().join("b").exists());
    scope.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn members_whose_level_has_risen_restart_together_beside_an_older_one() {
    let (network, home) = (SimulatedNetwork::default(), tempfile::tempdir().unwrap());
    let open = async |name: &str| {
        let on_disk = Config { data_dir: home.path().join(name), disk: Disk::RocksDb, ..config(name, &network) };
        Store::open(on_disk, Env::real(), Scope::root("test")).await.unwrap()
    };
    let stores = join_all(NAMES.map(&open)).await;
    eventually(|| stores.iter().all(Store::is_ready)).await;
    join_all(stores.into_iter().map(Store::close)).await;

    // With an empty state it reports level 0, so it cannot vouch for the rise.
    let scope = Scope::root("old");
    let waiting = Store::open(config("c", &network), Env::real(), scope.clone());
    scope.spawn("c", async { drop(waiting.await) });
    eventually(|| network.reach("a:1", "c:1").is_ok()).await;
    network.reach("a:1", "c:1").unwrap().changer.group.members.update_own(|own| own.feature_level = 8);

    let stores = join_all(["a", "b"].map(&open)).await;
    eventually(|| stores.iter().all(Store::is_ready)).await;
    assert!(!home.path().join("a/level-check").exists());
    join_all(stores.into_iter().map(Store::close)).await;
    scope.cancel();
}

#[tokio::test(start_paused = true)]
async fn after_the_rise_an_older_member_gets_no_log_and_no_vote_until_it_is_upgraded() {
    let network = SimulatedNetwork::default();
    let opening = NAMES.map(|name| Store::open(config(name, &network), Env::real(), Scope::root(name)));
    let stores: Vec<Store> = join_all(opening).await.into_iter().map(Result::unwrap).collect();
    eventually(|| stores.iter().all(Store::is_ready)).await;
    let (leaders, followers): (Vec<&Store>, Vec<&Store>) = stores.iter().partition(|store| store.0.leader.is_self());
    let (leader, old, other) = (leaders[0], followers[0], followers[1]);
    let is_shown_alive = || leader.status().members.iter().any(|member| member.id == old.0.id && member.alive);

    old.0.members.update_own(|own| own.feature_level = 8);
    eventually(|| !is_shown_alive()).await;
    let put = Op::Put { key: "k".into(), value: "v".into(), ttl: None };
    other.commit(Transaction { then: vec![put], ..Transaction::default() }).await.unwrap();
    eventually(|| !old.is_ready()).await;
    assert!(old.head() < leader.head());

    let vote = proto::Vote { member: old.0.id, term: 99, ..Default::default() };
    let request = proto::VoteRequest { vote: Some(vote), receiver: other.0.id, ..Default::default() };
    let asked = network.reach("", &other.0.config.own_address()).unwrap();
    assert!(asked.vote(request).await.unwrap_err().message().contains("before 0.3.0"));

    old.0.members.update_own(|own| own.feature_level = LOWEST_LEVEL);
    eventually(|| is_shown_alive() && old.is_ready() && old.head() == leader.head()).await;
    join_all(stores.into_iter().map(Store::close)).await;
}
