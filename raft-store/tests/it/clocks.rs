//! Members whose machines' clocks differ. Time is simulated.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_env::{Clock, Env, Random, Scope};
use quorate_raft_store::{Consistency, Op, Seconds, Store, Timers};

use crate::support::{Group, eventually, metric, put, then};

const HOUR_MS: i64 = 3_600_000;
const TTL_SECONDS: u32 = 120;

struct Cluster {
    group: Group,
    /// The right time.
    reference: Clock,
    clocks: BTreeMap<String, Clock>,
}

impl Cluster {
    /// Holds a key that expires after [`TTL_SECONDS`].
    async fn new(names: &[&str], witness: &'static str) -> Self {
        let configure = move |config: &mut quorate_raft_store::Config| {
            config.timers = Timers::default();
            config.witness = config.name == witness;
        };
        let group = Group::configured(names, configure).await;
        group.settled_leader().await;
        let mut cluster = Self { group, reference: Clock::simulated(Clock::real().wall()), clocks: BTreeMap::new() };
        for name in names {
            cluster.stop(name).await;
        }
        cluster.start(&names.iter().map(|name| (*name, 0)).collect::<Vec<_>>()).await;
        cluster.group.settled_leader().await;
        // Restarts leave members avoided for a while.
        cluster.pass(35).await;

        let expiring = Op::Put { key: "event".into(), value: "v".into(), ttl: Some(Seconds(TTL_SECONDS)) };
        cluster.leader().await.commit(then(vec![expiring])).await.unwrap();
        cluster
    }

    async fn stop(&mut self, name: &str) {
        self.group.stores.remove(name).unwrap().close().await;
        self.clocks.remove(name);
    }

    /// Starts members whose machines are so many milliseconds ahead.
    async fn start(&mut self, members: &[(&str, i64)]) {
        let mut starts = Vec::new();
        for (seed, (name, offset)) in (0..).zip(members) {
            let clock = Clock::simulated(self.reference.wall());
            clock.set_offset(*offset);
            self.clocks.insert((*name).to_owned(), clock.clone());

            let random = Random::seeded(self.reference.wall().as_millisecond().unsigned_abs() + seed);
            let opening = Store::open(self.group.config(name), Env { clock, random }, Scope::root("test"));
            starts.push(async move { ((*name).to_owned(), opening.await.unwrap()) });
        }
        self.group.stores.extend(futures::future::join_all(starts).await);
    }

    async fn pass(&self, seconds: u64) {
        self.reference.sleep(Duration::from_secs(seconds)).await;
    }

    async fn leader(&self) -> &Store {
        &self.group.stores[&self.group.leader().await]
    }

    /// By how many hours each running member's time is ahead.
    fn hours_ahead(&self) -> Vec<i64> {
        let ahead = |clock: &Clock| clock.wall().duration_since(self.reference.wall()).as_millis() + 60_000;
        self.clocks.values().map(|clock| i64::try_from(ahead(clock)).unwrap().div_euclid(HOUR_MS)).collect()
    }

    async fn has_key(&self) -> bool {
        self.leader().await.get("event", Consistency::Linearizable).await.unwrap().0.is_some()
    }

    /// The key outlives half its TTL under one leader, and not the whole.
    async fn expect_calm_and_expiry_on_time(self) {
        let term = self.leader().await.status().term;
        self.pass(u64::from(TTL_SECONDS / 2)).await;
        assert!(self.has_key().await);

        self.pass(u64::from(TTL_SECONDS / 2) + 5).await;
        assert!(!self.has_key().await);
        assert_eq!(self.leader().await.status().term, term);
        self.group.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_clock_steps_hands_over_and_stamps_nothing_with_it() {
    for offset in [2 * HOUR_MS, -2 * HOUR_MS] {
        let cluster = Cluster::new(&["a", "b", "c"], "").await;
        let wrong = cluster.group.leader().await;
        let store = &cluster.group.stores[&wrong];

        cluster.clocks[&wrong].set_offset(offset);
        assert_eq!(cluster.hours_ahead(), [0, 0, 0]);
        store.commit(then(vec![put("k", "v")])).await.unwrap();

        eventually("another member leads", async || cluster.group.leader().await != wrong).await;
        assert_eq!(metric(&store.metrics(), "store_step_downs_total"), 1);
        cluster.expect_calm_and_expiry_on_time().await;
    }
}

#[tokio::test(start_paused = true)]
async fn it_leads_by_the_time_of_the_majority_if_no_other_member_can() {
    let cluster = Cluster::new(&["a", "b", "c"], "").await;
    let wrong = cluster.group.leader().await;
    for (_, store) in cluster.group.stores.iter().filter(|(name, _)| **name != wrong) {
        store.decline_leadership(Some("no link".into()));
    }

    cluster.clocks[&wrong].set_offset(2 * HOUR_MS);
    cluster.pass(10).await;

    assert_eq!((cluster.group.leader().await, cluster.hours_ahead()), (wrong, vec![0, 0, 0]));
    cluster.expect_calm_and_expiry_on_time().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_starts_with_a_wrong_clock_beside_a_single_peer_takes_the_right_one() {
    for offset in [2 * HOUR_MS, -2 * HOUR_MS] {
        let mut cluster = Cluster::new(&["a", "b", "c"], "b").await;
        for name in ["a", "b", "c"] {
            cluster.stop(name).await;
        }

        cluster.start(&[("a", offset)]).await;
        cluster.pass(3).await;
        cluster.start(&[("b", 0)]).await;
        cluster.pass(10).await;

        assert_eq!((cluster.group.leader().await.as_str(), cluster.hours_ahead()), ("a", vec![0, 0]));
        cluster.expect_calm_and_expiry_on_time().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_follows_a_step_of_all_clocks_and_that_of_a_lone_member() {
    for names in [&["a", "b", "c"][..], &["a"]] {
        let cluster = Cluster::new(names, "").await;

        for clock in cluster.clocks.values() {
            clock.set_offset(2 * HOUR_MS);
        }
        cluster.pass(10).await;

        assert_eq!(cluster.hours_ahead(), vec![2; names.len()]);
        assert!(!cluster.has_key().await);
        cluster.group.close().await;
    }
}
