use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::foreign::Foreign;
use super::limits::{Budget, over_budget};
use super::model::{Pod, Pool, Spec, in_force, validate_pool};
use super::plan::{Plan, plan};
use super::units::{Observed, Outlook, Pods, Unit};
use crate::gang::{Lifetime, Member, Rules};
use crate::link::{Admission, Standing, Verdict};
use crate::node::NodeInfo;
use crate::planner::{self, Claim};
use crate::pod::PodInfo;
use crate::schedule::{Decision, schedule};
use crate::view::View;
use crate::{profile, reclaim};

/// A pool of whole CPUs whose evicted pods go at once and are replaced, as a controller would.
struct World {
    spec: Spec,
    view: View,
    pods: Vec<Pods>,
    groups: Vec<BTreeMap<String, Rules>>,
    protected: BTreeSet<String>,
    outlooks: BTreeMap<String, Outlook>,
    foreign: Foreign,
    created: usize,
    /// Bindings and evictions, in order.
    log: Vec<String>,
}

fn choose(view: &View, pod: &PodInfo) -> Decision {
    schedule(&profile::DEFAULT, view, pod, 0)
}

/// Without the number that makes it unique.
fn name(pod: &Pod) -> &str {
    pod.key.1.split('.').next().unwrap()
}

impl World {
    /// Weight and guarantee of each tenant. One node is large enough for all.
    fn new(capacity: i64, tenants: &[(i64, i64)]) -> Self {
        Self::on(&[1000], capacity, tenants)
    }

    fn on(nodes: &[i64], capacity: i64, tenants: &[(i64, i64)]) -> Self {
        let tenant = |(at, (weight, cpu)): (usize, &(i64, i64))| json!({"namespace": format!("t{at}"), "weight": weight, "guarantee": {"cpu": cpu}});
        let specs: Vec<Value> = tenants.iter().enumerate().map(tenant).collect();
        let mut view = View::default();
        for (at, cpus) in nodes.iter().enumerate() {
            let node =
                json!({"metadata": {"name": format!("n{at}")}, "status": {"allocatable": {"cpu": cpus, "pods": 999}}});
            view.put_node(NodeInfo::from_json(&node).unwrap());
        }
        Self {
            spec: Spec::from_json(&json!({"capacity": {"cpu": capacity}, "tenants": specs})).unwrap(),
            view,
            pods: vec![Vec::new(); tenants.len()],
            groups: vec![BTreeMap::new(); tenants.len()],
            protected: BTreeSet::new(),
            outlooks: BTreeMap::new(),
            foreign: Foreign::default(),
            created: 0,
            log: Vec::new(),
        }
    }

    fn create(&mut self, tenant: usize, pod: Pod) {
        self.created += 1;
        let id = format!("{:06}", self.created);
        let key = (format!("t{tenant}"), format!("{}.{id}", name(&pod)));
        let placement =
            pod.placement.clone().map(|own| Box::new(PodInfo { key: key.clone(), uid: id.clone(), ..*own }));
        self.pods[tenant].push(Arc::new(Pod { key, uid: id.clone(), created: id, bound: false, placement, ..pod }));
    }

    fn submit(&mut self, tenant: usize, name: &str, count: usize, cpus: i64, priority: i64) {
        self.submit_with(tenant, name, count, cpus, json!({"priority": priority}));
    }

    fn submit_with(&mut self, tenant: usize, name: &str, count: usize, cpus: i64, mut spec: Value) {
        spec["containers"] = json!([{"resources": {"requests": {"cpu": cpus}}}]);
        let group = self.groups[tenant].contains_key(name).then(|| (name.to_owned(), Member::default()));
        let pod = Pod::from_json(&json!({"metadata": {"name": name}, "spec": spec})).unwrap();
        for _ in 0..count {
            self.create(tenant, Pod { group: group.clone(), ..pod.clone() });
        }
    }

    fn end(&mut self, tenant: usize, prefix: &str) {
        for pod in self.pods[tenant].extract_if(.., |pod| pod.key.1.starts_with(prefix)) {
            self.view.remove_pod(&pod.key);
        }
    }

    fn plan(&self) -> Plan {
        let (Self { pods, groups, protected, outlooks, .. }, evicted) = (self, &BTreeSet::new());
        plan("p", &self.spec, &Observed { pods, groups, evicted, protected, outlooks, now: 0 })
    }

    fn prove(&mut self, plan: &Plan, claimant: &Unit) -> Result<planner::Plan, Verdict> {
        let request = self.foreign.limit(plan.reclaim(&self.spec, claimant));
        reclaim::prove(&mut self.view, &request, &Claim::all_of(&request.members), &mut choose)
    }

    /// Serves the first claimant that can be served; false if there is none.
    fn step(&mut self) -> bool {
        self.outlooks.clear();
        let proof = loop {
            let plan = self.plan();
            let Some(claimant) = plan.claimants().find(|unit| unit.outlook == Outlook::Open) else { return false };
            match self.prove(&plan, claimant) {
                Ok(proof) => break proof,
                Err(Verdict::Unfit) => self.outlooks.insert(claimant.pods[0].uid.clone(), Outlook::Unfit),
                Err(_) => self.outlooks.insert(claimant.pods[0].uid.clone(), Outlook::Blocked),
            };
        };
        for (tenant, pod) in
            (0..).zip(self.pods.clone()).flat_map(|(at, pods)| pods.into_iter().map(move |pod| (at, pod)))
        {
            if proof.victims.iter().any(|victim| victim.key == pod.key) {
                self.log.push(format!("evict {}", name(&pod)));
                self.end(tenant, &pod.key.1);
                self.create(tenant, Pod::clone(&pod));
            }
        }
        self.outlooks.extend(proof.placements.iter().map(|pod| (pod.uid.clone(), Outlook::Promised)));
        let admitted = self.plan().admitted;
        for placed in proof.placements {
            assert!(admitted.iter().any(|pod| pod.uid == placed.uid), "{:?} is not admitted", placed.key);
            let pod = self.pods.iter_mut().flatten().find(|pod| pod.uid == placed.uid).unwrap();
            Arc::make_mut(pod).bound = true;
            self.log.push(format!("bind {}", name(pod)));
            self.view.put_pod(placed);
        }
        true
    }

    /// Runs to a fixed point; gives the CPUs that each tenant uses.
    fn settle(&mut self) -> Vec<i64> {
        assert!((0..200).any(|_| !self.step()), "no fixed point: {:?}", self.log);
        let used: Vec<i64> = self.plan().accounts.iter().map(|account| account.used[0] / 1000).collect();
        assert!(used.iter().sum::<i64>() * 1000 <= self.spec.capacity[0]);
        assert!(self.view.nodes().all(|node| node.free("cpu") >= 0));
        used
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
    world.end(0, "high");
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
    world.end(0, "a");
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

#[test]
fn a_pod_that_has_had_its_reclaims_evicts_nothing_and_takes_idle_capacity() {
    let mut world = World::new(2, &[(1, 1), (1, 0)]);
    world.submit(1, "b", 2, 1, 0);
    world.settle();
    world.submit(0, "a", 1, 1, 0);
    for _reclaim in 0..2 {
        world.foreign.note_reclaim(&world.pods[0][0].uid, true, BTreeSet::new());
    }
    assert_eq!((world.settle(), world.evictions().len()), (vec![0, 2], 0));
    world.end(1, "b");
    assert_eq!(world.settle(), [1, 0]);
}

fn gang(name: &str, min_count: usize, leaves_together: bool) -> (String, Rules) {
    (name.to_owned(), Rules { min_count, leaves_together, ..Rules::default() })
}

#[test]
fn a_group_that_leaves_together_is_reclaimed_whole() {
    for (leaves_together, victims) in [(false, 2), (true, 8)] {
        let mut world = World::new(8, &[(1, 4), (1, 0)]);
        world.groups[1] = [gang("b", 4, leaves_together)].into();
        world.submit(1, "b", 8, 1, 0);
        assert_eq!(world.settle(), [0, 8]);
        world.submit(0, "a", 1, 2, 0);
        world.step();
        assert_eq!(world.evictions().len(), victims);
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
fn a_pod_that_no_eviction_could_help_claims_nothing() {
    let typo = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "absent"}}]});
    for (cpus, spec) in [(5, json!({})), (4, typo)] {
        let mut world = World::on(&[4, 4], 8, &[(1, 0), (1, 8)]);
        world.submit(0, "small", 8, 1, 0);
        world.settle();
        world.submit_with(1, "unfit", 1, cpus, spec);
        assert_eq!((world.settle(), world.evictions().len()), (vec![8, 0], 0));
        assert_eq!(world.plan().accounts[1].demand, [0]);
    }
}

#[test]
fn the_victims_are_on_one_node_although_older_pods_are_among_them() {
    let mut world = World::on(&[64, 64], 128, &[(1, 64), (1, 64)]);
    world.submit(0, "small", 8, 16, 0);
    world.settle();
    world.submit(1, "big", 1, 64, 0);
    assert_eq!((world.settle(), world.evictions().len()), (vec![64, 64], 4));
}

#[test]
fn a_guarantee_is_delivered_on_full_nodes_and_a_mere_share_is_not() {
    for (guarantee, used) in [(64, [96, 16]), (0, [112, 0])] {
        let mut world = World::on(&[64, 48], 128, &[(1, 64), (1, guarantee)]);
        world.submit(0, "small", 7, 16, 9);
        world.settle();
        world.submit(1, "owner", 1, 16, 0);
        assert_eq!(world.settle(), used);
    }
}

#[test]
fn a_borrowers_replacement_cannot_preempt_the_pod_that_it_was_evicted_for() {
    let pod = |namespace: &str, uid: &str| {
        PodInfo::from_json(&json!({"metadata": {"namespace": namespace, "name": "p", "uid": uid}, "spec": {}})).unwrap()
    };
    let standing = [("borrowed", Standing::Borrowed), ("share", Standing::Share), ("guarantee", Standing::Guarantee)];
    let admission = Admission {
        namespaces: ["a", "b"].map(|name| (name.to_owned(), "p".to_owned())).into(),
        standing: standing.map(|(uid, own)| (uid.to_owned(), own)).into(),
        ..Admission::default()
    };
    let shields = |victim: &str, namespace: &str, uid: &str| admission.shields(&pod("a", victim), &pod(namespace, uid));
    assert!(shields("share", "b", "borrowed") && shields("guarantee", "b", "guarantee"));
    assert!(
        !shields("share", "b", "share")
            && !shields("guarantee", "a", "borrowed")
            && !shields("guarantee", "outside", "")
    );
}

#[test]
fn a_pod_that_the_plan_does_not_count_waits_while_its_pool_reclaims_for_another() {
    let admission = Admission {
        namespaces: [("a", "p"), ("b", "p"), ("c", "q")].map(|(name, pool)| (name.to_owned(), pool.to_owned())).into(),
        pods: ["counted", "passed"].map(str::to_owned).into(),
        standing: [("counted".to_owned(), Standing::Share)].into(),
        ..Admission::default()
    };
    let waits = |name: &str, promised: (&str, &str)| {
        let pod = json!({"metadata": {"namespace": "a", "name": name, "uid": name}, "spec": {}});
        let promised = (promised.0.to_owned(), promised.1.to_owned());
        admission.reclaims_for_another(&PodInfo::from_json(&pod).unwrap(), [&promised].into_iter())
    };
    assert_eq!([waits("passed", ("a", "other")), waits("passed", ("b", "other"))], [Some("p"); 2]);
    assert_eq!([waits("passed", ("c", "other")), waits("passed", ("a", "passed"))], [None; 2]);
    assert_eq!([waits("counted", ("a", "other")), waits("waiting", ("a", "other"))], [None; 2]);
}

#[test]
fn a_pod_that_never_preempts_comes_first_by_its_priority_and_displaces_nothing() {
    let mut world = World::new(2, &[(1, 0)]);
    world.submit(0, "running", 1, 1, 0);
    world.settle();
    world.submit(0, "older", 1, 1, 0);
    world.submit_with(0, "patient", 2, 1, json!({"priority": 9, "preemptionPolicy": "Never"}));
    world.settle();
    assert_eq!(world.log, ["bind running", "bind patient"]);
}

#[test]
fn a_gang_collects_its_tenants_share_and_only_short_pods_pass_it() {
    let mut world = World::new(4, &[(1, 0)]);
    let lasting = |seconds: i64| json!({"restartPolicy": "Never", "activeDeadlineSeconds": seconds});
    world.groups[0] = [gang("gang", 4, false)].into();
    world.submit_with(0, "running", 2, 1, lasting(100));
    world.settle();
    world.pods[0]
        .iter_mut()
        .for_each(|pod| Arc::make_mut(pod).stops_at = pod.lifetime.and_then(|own: Lifetime| own.stopped_at(0)));
    world.submit_with(0, "gang", 4, 1, lasting(100));
    world.submit_with(0, "long", 1, 1, lasting(101));
    world.submit_with(0, "short", 1, 1, lasting(100));
    assert_eq!(world.settle(), [3]);
    assert!(world.plan().waiting.iter().any(|(pod, why)| name(pod) == "long" && why.ends_with("older PodGroup gang")));
    world.end(0, "running");
    world.end(0, "short");
    world.settle();
    assert_eq!(world.log[2..], ["bind short", "bind gang", "bind gang", "bind gang", "bind gang"]);
}

#[test]
fn the_rest_of_a_gang_whose_eviction_has_begun_is_found_by_its_mark() {
    let mut world = World::new(8, &[(1, 0)]);
    world.groups[0] = [gang("gang", 4, true)].into();
    world.submit(0, "gang", 4, 1, 0);
    world.settle();
    for (until, doomed) in [(1, 4), (0, 0)] {
        Arc::make_mut(&mut world.pods[0][3]).doomed_until = Some(until);
        assert_eq!(world.plan().doomed.len(), doomed);
    }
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
        world.protected = over_budget(&world.pods[1][4..], &world.pods, &budgets).into_keys().collect();
        world.settle();
        assert_eq!((world.evictions().len(), world.plan().is_blocked), (victims, victims == 0));
    }
}

#[test]
fn an_invalid_pool_says_why_and_keeps_what_it_can_enforce() {
    let pool = |name: &str, spec: Value| Arc::new(Pool::from_json(&json!({"metadata": {"name": name}, "spec": spec})));
    let pools = [
        pool("a", json!({"capacity": {"cpu": 1}, "tenants": [{"namespace": "u", "guarantee": {"cpu": "1500m"}}]})),
        pool("b", json!({"capacity": {"cpus": 1}, "tenants": [{"namespace": "v"}]})),
        pool("c", json!({"capacity": {"cpu": 1}, "tenants": [{"namespace": "x"}]})),
        pool("d", json!({"capacity": {"cpu": 1}, "tenants": [{"namespace": "x"}, {"namespace": "z"}]})),
        pool("e", json!({"capacity": {"cpu": 1}, "tenants": [{"namespace": "y", "guarantee": {"memory": 1}}]})),
    ];

    let summary = |spec: &Spec| {
        let tenants: Vec<_> = spec.tenants.iter().map(|own| format!("{} {:?}", own.namespace, own.guarantee)).collect();
        let cause = spec.invalid.as_ref().map_or("", |invalid| &invalid.1);
        format!("{:?} for {}: {cause}", spec.capacity, tenants.join(", "))
    };
    let enforced: Vec<String> = in_force(&pools).iter().map(|(_, spec)| summary(spec)).collect();

    let wanted = [
        "[1000] for u [0]: the guarantees of cpu add up to 1500m, the capacity is 1: lower them or raise it",
        "[0, 0, 0] for v [0, 0, 0]: no pod can request \"cpus\" (examples: cpu, memory, pods, example.com/gpu)",
        "[1000] for x [0]: ",
        "[1000] for z [0]: namespace x is in QuotaPool c: remove it from one of the two",
        "[1000] for y [0]: namespace y is guaranteed memory: add that to spec.capacity",
    ];
    assert_eq!(enforced, wanted);
}

#[test]
fn an_invalid_pool_holds_its_capacity_and_evicts_nothing() {
    let tenants = json!([{"namespace": "t0"}, {"namespace": "t1", "guarantee": {"cpu": 10}}]);
    let mut world = World::new(2, &[(1, 0), (1, 0)]);
    world.spec = Pool::from_json(&json!({"spec": {"capacity": {"cpu": 2}, "tenants": tenants}})).spec;

    world.submit(0, "first", 5, 1, 0);
    world.settle();
    world.submit(1, "second", 1, 1, 9);
    world.settle();

    let bound = world.pods.iter().flatten().filter(|pod| pod.bound).map(|pod| pod.key.1.as_str());
    assert_eq!(bound.collect::<Vec<_>>(), ["first.000001", "first.000002"]);
    let waiting = world.plan().waiting;
    assert_eq!(waiting.iter().filter(|(_, why)| why.contains("; the pool is invalid: the guarantees")).count(), 4);
}

#[test]
fn only_an_added_namespace_conflicts_with_another_pool() {
    let spec = |namespaces: &[&str]| {
        let tenants: Vec<Value> = namespaces.iter().map(|namespace| json!({"namespace": namespace})).collect();
        json!({"capacity": {"cpu": 1}, "tenants": tenants})
    };
    let other = spec(&["x"]);
    let edit = |old, new| validate_pool(&spec(new), Some(&spec(old)), &[("other", &other)]);

    assert_eq!(edit(&["x"], &["x", "y"]), Ok(()));
    assert_eq!(
        edit(&["y"], &["x", "y"]).unwrap_err(),
        "namespace x is in QuotaPool other: remove it from one of the two"
    );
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

    /// `step` asserts that each claimant is admitted, and fits, once its victims have gone.
    #[test]
    fn on_small_nodes_any_arrivals_settle_and_no_tenant_is_evicted_below_its_guarantee_for_another(
        guarantees in prop::collection::vec(0..5_i64, 3),
        jobs in prop::collection::vec((0..3_usize, 1..5_usize, 1..4_i64), 1..12),
    ) {
        let mut world = World::on(&[4, 4, 3], 12, &guarantees.iter().map(|cpus| (1, *cpus)).collect::<Vec<_>>());
        let mut before = vec![0; 3];
        for (at, (tenant, count, cpus)) in jobs.into_iter().enumerate() {
            world.submit(tenant, &format!("job{at}"), count, cpus, 0);
            let used = world.settle();
            // The pod that crosses the guarantee is a borrowed one.
            prop_assert!((0..3).all(|at| used[at] >= before[at].min(guarantees[at] - 2)), "{before:?} {used:?}");
            before = used;
        }
    }
}

fn extreme() -> impl Strategy<Value = i64> {
    prop::sample::select(vec![1, 1 << 40, i64::MAX])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(16), ..ProptestConfig::default() })]

    #[test]
    fn extreme_amounts_overflow_nothing_and_no_shares_exceed_the_capacity(
        capacity in extreme(),
        weights in prop::collection::vec(extreme(), 2),
        pods in prop::collection::vec((0..2_usize, extreme(), any::<bool>()), 1..8),
    ) {
        let mut world = World::new(capacity, &[(weights[0], 0), (weights[1], 1)]);
        for (tenant, cpus, is_bound) in pods {
            world.submit(tenant, "job", 1, cpus, 0);
            Arc::make_mut(world.pods[tenant].last_mut().unwrap()).bound = is_bound;
        }

        let shares: i128 = world.plan().accounts.iter().map(|account| i128::from(account.share[0])).sum();
        prop_assert!(shares <= i128::from(world.spec.capacity[0]));
    }
}
