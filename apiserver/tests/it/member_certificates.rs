//! Members that run for longer than their certificates are valid, over real connections between them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_apiserver_pki::Pki;
use quorate_env::{Env, Scope};
use quorate_net::peer::PeerTls;
use quorate_raft_store::{
    Compare, Config, Consistency, Disk, Numbering, Op, Outcome, SimulatedDisk, Store, Transaction,
};

const NAMES: [&str; 2] = ["m1", "m2"];
/// Certificates are valid for 365 days.
const YEAR_AND_MORE: Duration = Duration::from_hours(24 * 370);
/// Time within which whatever is waited for must have happened.
const PATIENCE: Duration = Duration::from_secs(30);

/// A loopback address that no other process listens on.
fn host() -> IpAddr {
    let [.., high, low] = std::process::id().to_be_bytes();
    IpAddr::from([127, high.max(1), low, 2])
}

/// What outlives a restart of the store within the process.
struct Member {
    name: &'static str,
    address: SocketAddr,
    tls: PeerTls,
    disk: SimulatedDisk,
}

impl Member {
    async fn open(&self, all: &BTreeMap<String, String>, env: &Env) -> Store {
        let config = Config {
            peer_listen: vec![self.address],
            peer_advertise: self.address.to_string(),
            initial_members: all.clone(),
            peer_tls: Some(self.tls.clone()),
            disk: Disk::Simulated(self.disk.clone()),
            ..Config::in_memory(self.name)
        };
        let opened = Store::open(config, env.clone(), Scope::root(self.name));
        env.clock.timeout(PATIENCE, opened).await.expect("the members meet").unwrap()
    }
}

async fn create(store: &Store, key: &'static str, env: &Env) {
    let put = Op::Put { key: key.into(), value: "x".into(), ttl: None };
    let transaction = Transaction {
        compares: vec![Compare::Absent { key: key.into() }],
        then: vec![put],
        numbering: Numbering::PerObject,
    };
    let committed = async {
        // Until a leader is known again nothing is proposed.
        while !matches!(store.commit(transaction.clone()).await, Ok(Outcome::Committed { .. })) {
            env.clock.sleep(Duration::from_millis(10)).await;
        }
    };
    env.clock.timeout(PATIENCE, committed).await.expect("a quorum");
}

#[tokio::test]
async fn members_meet_again_when_the_certificates_of_their_start_have_expired() {
    let home = tempfile::tempdir().unwrap();
    let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7);
    let pki = Arc::new(Pki::create(&home.path().join("pki"), &env).unwrap());
    let members = [0, 1].map(|index: u16| Member {
        name: NAMES[usize::from(index)],
        address: SocketAddr::new(host(), 2380 + index),
        tls: pki.peer_tls(NAMES[usize::from(index)], &[host().to_string()]).unwrap(),
        disk: SimulatedDisk::default(),
    });
    let all = members.iter().map(|member| (member.name.to_owned(), member.address.to_string())).collect();
    let (first, second) = tokio::join!(members[0].open(&all, &env), members[1].open(&all, &env));
    create(&first, "before", &env).await;

    env.clock.set_offset(YEAR_AND_MORE.as_millis().try_into().unwrap());
    second.halt().await;
    let second = members[1].open(&all, &env).await;
    // Both are needed for it, in both directions.
    create(&first, "after", &env).await;
    for key in ["before", "after"] {
        assert!(second.get(key, Consistency::Linearizable).await.unwrap().0.is_some(), "{key}");
    }
    first.close().await;
    second.close().await;
}
