use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::limits::{Budget, could_fit, over_budget};
use super::model::{Group, Pod, Pool, Spec, in_force};
use super::plan::{Observed, Plan, plan};

/// A pool of whole CPUs whose evicted pods are replaced, as a controller would.
struct World {
    spec: Spec,
    pods: Vec<Vec<Arc<Pod>>>,
    groups: Vec<BTreeMap<String, Group>>,
    protected: BTreeSet<String>,
    unfit: BTreeSet<String>,
    created: usize,
    /// Bindings and evictions, in order.
    log: Vec<String>,
}

impl World {
    /// Weight and guarantee of each tenant.
    fn new(capacity: i64, tenants: &[(i64, i64)]) -> Self {
        let tenant = |(at, (weight, cpu)): (usize, &(i64, i64))| json!({"namespace": format!("t{at}"), "weight": weight, "guarantee": {"cpu": cpu}});
        let specs: Vec<Value> = tenants.iter().enumerate().map(tenant).collect();
        Self {
            spec: Spec::from_json(&json!({"capacity": {"cpu": capacity}, "tenants": specs})).unwrap(),
            pods: vec![Vec::new(); tenants.len()],
            groups: vec![BTreeMap::new(); tenants.len()],
            protected: BTreeSet::new(),
            unfit: BTreeSet::new(),
            created: 0,
            log: Vec::new(),
        }
    }

    fn create(&mut self, tenant: usize, pod: Pod) {
        self.created += 1;
        let id = format!("{:06}", self.created);
        self.pods[tenant].push(Arc::new(Pod { uid: id.clone(), created: id, bound: false, ..pod }));
    }

    fn submit(&mut self, tenant: usize, name: &str, count: usize, cpus: i64, priority: i64) {
        let requests = [("cpu".to_owned(), cpus * 1000)].into_iter().collect();
        let group = self.groups[tenant].contains_key(name).then(|| name.to_owned());
        let pod = Pod { key: (format!("t{tenant}"), name.to_owned()), requests, priority, group, ..Pod::default() };
        for _ in 0..count {
            self.create(tenant, pod.clone());
        }
    }

    fn plan(&self) -> Plan {
        let (evicted, unfit) = (&BTreeSet::new(), &self.unfit);
        plan(
            "p",
            &self.spec,
            &Observed { pods: &self.pods, groups: &self.groups, evicted, protected: &self.protected, unfit },
        )
    }

    /// Runs to a fixed point; gives the CPUs that each tenant uses.
    fn settle(&mut self) -> Vec<i64> {
        for _ in 0..20 {
            let plan = self.plan();
            let used: Vec<i64> = plan.accounts.iter().map(|account| account.used[0] / 1000).collect();
            assert!(used.iter().sum::<i64>() * 1000 <= self.spec.capacity[0]);
            if plan.admitted.is_empty() && plan.victims.is_empty() {
                return used;
            }
            for tenant in 0..self.pods.len() {
                for pod in std::mem::take(&mut self.pods[tenant]) {
                    if plan.victims.contains(&pod) {
                        self.log.push(format!("evict {}", pod.key.1));
                        self.create(tenant, Pod::clone(&pod));
                    } else if plan.admitted.contains(&pod) {
                        self.log.push(format!("bind {}", pod.key.1));
                        self.pods[tenant].push(Arc::new(Pod { bound: true, ..Pod::clone(&pod) }));
                    } else {
                        self.pods[tenant].push(pod);
                    }
                }
            }
        }
        panic!("no fixed point: {:?}", self.log);
    }

    fn evictions(&self) -> Vec<&str> {
        self.log.iter().filter_map(|line| line.strip_prefix("evict ")).collect()
    }
}

#[test]
fn weights_6_and_1_asking_for_5_and_6_get_all_where_there_is_room_and_5_and_2_of_7() {
    for (capacity, wanted) in [(11, [5, 6]), (7, [5, 2])] {
        let mut world = World::new(capacity, &[(6, 0), (1, 0)]);
        world.submit(1, "b", 6, 1, 0);
        assert_eq!(world.settle(), [0, 6]);
        world.submit(0, "a", 5, 1, 0);
        assert_eq!(world.settle(), wanted);
        let shares: Vec<i64> = world.plan().accounts.iter().map(|account| account.share[0]).collect();
        assert_eq!(shares, wanted.map(|cpus| cpus * 1000));
    }
}

#[test]
fn idle_share_is_lent_and_reclaimed_by_priority() {
    let mut world = World::new(200, &[(1, 100), (9, 100)]);
    world.submit(1, "low", 5, 10, 1);
    world.submit(1, "high", 10, 10, 9);
    assert_eq!(world.settle(), [0, 150]);
    world.submit(0, "owner", 12, 10, 0);
    assert_eq!(world.settle(), [100, 100]);
    assert_eq!(world.evictions(), ["low"; 5]);
}

#[test]
fn pre_3_a_borrower_is_preempted_once_and_does_not_return_before_its_preemptor() {
    let mut world = World::new(10, &[(1, 2), (1, 2)]);
    world.submit(0, "base", 1, 3, 5);
    world.submit(1, "low", 1, 7, 1);
    assert_eq!(world.settle(), [3, 7]);
    world.submit(0, "high", 1, 4, 9);
    assert_eq!(world.settle(), [7, 0]);
    world.pods[0].retain(|pod| pod.key.1 != "high");
    assert_eq!(world.settle(), [3, 7]);
    assert_eq!(world.log, ["bind base", "bind low", "evict low", "bind high", "bind low"]);
}

#[test]
fn gangs_are_admitted_whole_and_one_that_exceeds_the_pool_evicts_nothing() {
    let mut world = World::new(5, &[(1, 0), (1, 0)]);
    world.groups = vec![[gang("a", 3, false), gang("huge", 6, false)].into(), [gang("b", 3, false)].into()];
    world.submit(0, "a", 3, 1, 0);
    world.submit(1, "b", 4, 1, 0);
    world.submit(0, "huge", 6, 1, 9);
    assert_eq!(world.settle(), [3, 0]);
    world.pods[0].retain(|pod| pod.key.1 != "a");
    assert_eq!(world.settle(), [0, 4]);
    assert!(world.evictions().is_empty());
    assert_eq!(world.plan().waiting[0].1, "it needs more cpu than QuotaPool p has in all");
}

#[test]
fn nothing_is_evicted_for_room_that_a_protected_pod_keeps_incomplete() {
    let mut world = World::new(4, &[(1, 4), (1, 0)]);
    world.submit(1, "b", 2, 2, 0);
    world.settle();
    world.protected.insert(world.pods[1][0].uid.clone());
    world.submit(0, "a", 1, 4, 0);
    assert_eq!(world.settle(), [0, 4]);
    assert!(world.plan().is_blocked && world.evictions().is_empty());
}

fn gang(name: &str, min_count: usize, leaves_together: bool) -> (String, Group) {
    (name.to_owned(), Group { min_count, leaves_together })
}

#[test]
fn a_group_that_leaves_together_is_reclaimed_whole() {
    for (leaves_together, victims) in [(false, 2), (true, 8)] {
        let mut world = World::new(8, &[(1, 4), (1, 0)]);
        world.groups[1] = [gang("b", 4, leaves_together)].into();
        world.submit(1, "b", 8, 1, 0);
        assert_eq!(world.settle(), [0, 8]);
        world.submit(0, "a", 1, 2, 0);
        assert_eq!(world.plan().victims.len(), victims);
    }
}

#[test]
fn a_small_pod_of_low_priority_does_not_displace_its_tenants_large_one() {
    let mut world = World::new(10, &[(1, 0), (1, 0)]);
    world.submit(0, "large", 1, 6, 9);
    world.submit(1, "b", 1, 4, 0);
    world.settle();
    world.submit(1, "waiting", 1, 3, 0);
    world.submit(0, "small", 1, 1, -5);
    assert_eq!(world.settle(), [6, 4]);
    assert!(world.evictions().is_empty());
}

#[test]
fn a_pod_that_no_node_could_hold_claims_nothing() {
    let mut empty = crate::view::View::default();
    let node = json!({"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": 3, "pods": 9}}});
    empty.put_node(crate::node::NodeInfo::from_json(&node).unwrap());
    let pod = |name: usize| {
        let spec = json!({"containers": [{"resources": {"requests": {"cpu": 2}}}]});
        Arc::new(Pod::from_json(&json!({"metadata": {"name": name.to_string()}, "spec": spec})).unwrap())
    };
    assert_eq!([vec![pod(0)], vec![pod(0), pod(1)]].map(|unit| could_fit(&mut empty, &unit)), [true, false]);
    let mut world = World::new(4, &[(1, 4), (1, 0)]);
    world.submit(1, "b", 4, 1, 0);
    world.settle();
    world.submit(0, "a", 1, 4, 0);
    world.unfit.insert(world.pods[0][0].uid.clone());
    assert!(world.plan().victims.is_empty());
}

#[test]
fn nothing_is_evicted_if_a_budget_allows_only_some_of_the_victims() {
    for (allowed, victims) in [(3, 0), (4, 4)] {
        let mut world = World::new(8, &[(1, 4), (1, 0)]);
        world.submit(1, "b", 8, 1, 0);
        world.settle();
        world.pods[1].iter_mut().for_each(|pod| Arc::make_mut(pod).labels = Some(BTreeMap::new()));
        world.submit(0, "a", 1, 4, 0);
        let budget = json!({"metadata": {"namespace": "t1"}, "spec": {"selector": {}}, "status": {"disruptionsAllowed": allowed}});
        let budgets = [Arc::new(Budget::from_json(&budget).unwrap())];
        world.protected = over_budget(&world.plan().victims, &world.pods, &budgets).into_keys().collect();
        assert_eq!((world.plan().victims.len(), world.plan().is_blocked), (victims, victims == 0));
    }
}

#[test]
fn a_pool_that_makes_no_sense_says_why() {
    let pool = |name: &str, spec: Value| Arc::new(Pool::from_json(&json!({"metadata": {"name": name}, "spec": spec})));
    let pools = [
        pool("a", json!({"capacity": {"cpu": 1}, "tenants": [{"namespace": "x", "guarantee": {"cpu": "1500m"}}]})),
        pool("b", json!({"capacity": {"cpus": 1}})),
        pool("c", json!({"capacity": {"cpu": 1}, "tenants": [{"namespace": "x"}]})),
        pool("d", json!({"capacity": {"cpu": 1}, "tenants": [{"namespace": "x"}]})),
        pool("e", json!({"capacity": {"cpu": 1}, "tenants": [{"namespace": "y", "guarantee": {"memory": 1}}]})),
    ];
    let said: Vec<String> =
        in_force(&pools).into_iter().map(|(_, spec)| spec.err().map(|why| why.1).unwrap_or_default()).collect();
    let wanted = [
        "the guarantees of cpu add up to 1500m, the capacity is 1: lower them or raise it",
        "no pod can request \"cpus\" (examples: cpu, memory, pods, example.com/gpu)",
        "",
        "namespace x is in QuotaPool c: remove it from one of the two",
        "namespace y is guaranteed memory: add that to spec.capacity",
    ];
    assert_eq!(said, wanted);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(16), ..ProptestConfig::default() })]

    /// `settle` asserts the capacity and the fixed point.
    #[test]
    fn any_arrivals_settle_with_no_pod_evicted_twice_and_none_waiting_beside_idle_room(
        tenants in prop::collection::vec((1..5_i64, 0..5_i64), 3),
        jobs in prop::collection::vec((0..3_usize, 1..7_i64, 0..3_i64), 1..16),
    ) {
        let mut world = World::new(12, &tenants);
        for (at, (tenant, cpus, priority)) in jobs.into_iter().enumerate() {
            world.log.clear();
            world.submit(tenant, &format!("job{at}"), 1, cpus, priority);
            let idle = 12 - world.settle().iter().sum::<i64>();
            let evictions = world.evictions();
            prop_assert_eq!(evictions.iter().collect::<BTreeSet<_>>().len(), evictions.len());
            prop_assert!(world.plan().waiting.iter().all(|(pod, _)| pod.requests.get("cpu") > idle * 1000));
        }
    }
}
