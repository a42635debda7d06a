use std::time::Duration;

use quorate_api::quorate::federation::DRAIN_TAINT;
use serde_json::{Value, json};

use super::*;
use crate::cluster::{Cluster, Taint};
use crate::placement::fleet::brakes;

const UP: Health = Health::Reachable;
const DOWN: Health = Health::Lost(Some(Duration::from_secs(600)));

fn policy(spec: Value) -> Policy {
    let policy = Policy::parse(&json!({"metadata": {"namespace": "shop", "name": "shop"}, "spec": spec}));
    assert_eq!(policy.invalid, None);
    policy
}

/// A cluster's region is the first letter of its name.
fn fleet(clusters: &[(&str, Health)]) -> Fleet {
    let candidate = |(name, health): &(&str, Health)| Candidate {
        name: (*name).to_owned(),
        region: name[..1].to_owned(),
        ..Candidate::new(&Cluster::default(), *health)
    };
    Fleet::new(clusters.iter().map(candidate).collect(), false)
}

fn taint(fleet: &mut Fleet, cluster: &str, key: &str, effect: TaintEffect) {
    fleet.clusters.get_mut(cluster).unwrap().taints.push(Taint { key: key.to_owned(), value: String::new(), effect });
}

fn first(policy: &Policy, fleet: &Fleet, namespace: &str) -> Decision {
    decide(policy, &Decision { namespace: namespace.to_owned(), ..Decision::default() }, fleet, &[]).0
}

/// The clusters, the reason and the notes, after checking that deciding again changes nothing.
fn step(policy: &Policy, decision: &mut Decision, fleet: &Fleet) -> String {
    let (next, notes) = decide(policy, decision, fleet, &[]);
    assert_eq!(decide(policy, &next, fleet, &[]).0, next);
    *decision = next;
    let notes = notes.iter().map(|note| note.reason.as_str());
    let words: Vec<_> = decision.involved().into_iter().chain([decision.reason.as_str()]).chain(notes).collect();
    words.join(" ")
}

#[test]
fn a_flapping_cluster_fails_over_once_and_returns_only_on_request() {
    let mut policy = policy(json!({"strategy": "Divide", "failover": {"after": "2s"}}));
    let mut decision = first(&policy, &fleet(&[("eu", UP), ("us", UP)]), "shop");
    assert_eq!(step(&policy, &mut decision, &fleet(&[("eu", Health::Lost(None)), ("us", UP)])), "eu us Scheduled");
    for health in [DOWN, UP, DOWN, UP, Health::Stable] {
        assert_eq!(step(&policy, &mut decision, &fleet(&[("eu", health), ("us", UP)])), "us FailedOver");
    }
    policy.rebalance = "now".to_owned();
    assert_eq!(step(&policy, &mut decision, &fleet(&[("eu", UP), ("us", UP)])), "eu us Rebalanced");
}

#[test]
fn automatic_failback_waits_for_a_stable_cluster() {
    let policy = policy(json!({"strategy": "Divide", "failover": {"failback": "Automatic"}}));
    let mut decision = first(&policy, &fleet(&[("eu", UP), ("us", UP)]), "shop");
    for (health, expected) in [(DOWN, "us FailedOver"), (UP, "us FailedOver"), (Health::Stable, "eu us FailedBack")] {
        assert_eq!(step(&policy, &mut decision, &fleet(&[("eu", health), ("us", UP)])), expected);
    }
}

#[test]
fn nothing_moves_without_failover_without_a_target_or_under_the_brake() {
    let healthy = fleet(&[("a", UP), ("b", UP), ("c", UP)]);
    let after = |spec: Value, fleet: &Fleet| {
        let policy = policy(spec);
        step(&policy, &mut first(&policy, &healthy, "shop"), fleet)
    };
    let failover = json!({"strategy": "Divide", "failover": {}});
    let mut two_down = fleet(&[("a", DOWN), ("b", DOWN), ("c", UP)]);
    assert_eq!(after(json!({"strategy": "Divide"}), &two_down), "a b c Scheduled");
    assert_eq!(after(json!({"failover": {}}), &two_down), "a b c Scheduled NoFailoverTarget");
    two_down.braking = true;
    assert_eq!(after(failover.clone(), &two_down), "a b c Scheduled FailoverHeld");
    assert_eq!(after(failover, &fleet(&[])), "a b c Scheduled NoCluster");
}

#[test]
fn the_brake_needs_two_clusters_and_more_than_a_third_within_30_seconds() {
    let holds = |lost: &[u64], total| brakes(&lost.iter().map(|s| Duration::from_secs(*s)).collect::<Vec<_>>(), total);
    assert!(holds(&[5, 35], 3) && holds(&[900, 901], 5) && holds(&[1, 2, 3], 8));
    assert!(!holds(&[5], 2) && !holds(&[5, 36], 3) && !holds(&[1, 2], 6));
}

#[test]
fn no_schedule_keeps_what_is_there_and_no_execute_moves_it_unless_tolerated() {
    let plain = policy(json!({}));
    let tolerant = policy(json!({"tolerations": [{"key": "edge"}, {"key": DRAIN_TAINT}]}));
    let mut fleet = fleet(&[("a", UP), ("b", UP), ("c", UP)]);
    let mut decision = first(&plain, &fleet, "shop");
    taint(&mut fleet, "a", "edge", TaintEffect::NoSchedule);
    taint(&mut fleet, "b", "edge", TaintEffect::NoExecute);
    assert_eq!(step(&plain, &mut Decision::default(), &fleet), "c Scheduled");
    assert_eq!(step(&plain, &mut decision, &fleet), "a c Scheduled");
    taint(&mut fleet, "c", DRAIN_TAINT, TaintEffect::NoExecute);
    assert_eq!(step(&tolerant, &mut decision, &fleet), "a b Drained");
}

#[test]
fn homes_are_spread_over_regions() {
    let policy = policy(json!({"strategy": "Hashed", "clusterCount": 2, "minRegions": 2}));
    let fleet = fleet(&[("e1", UP), ("e2", UP), ("e3", UP), ("u1", UP)]);
    for index in 0..50 {
        let decision = first(&policy, &fleet, &format!("tenant-{index}"));
        assert!(decision.clusters.len() == 2 && decision.assigns("u1"), "{decision:?}");
    }
}

#[test]
fn free_capacity_is_read_once_and_again_at_a_rebalance() {
    let mut policy = policy(json!({"strategy": "Divide", "divide": {"by": "FreeCapacity"}}));
    let mut decision = Decision::default();
    let mut weights = |policy: &Policy, capacities: [u32; 2]| {
        let mut fleet = fleet(&[("eu", UP), ("us", UP)]);
        fleet.clusters.values_mut().zip(capacities).for_each(|(cluster, capacity)| cluster.capacity = capacity);
        step(policy, &mut decision, &fleet);
        decision.clusters.iter().map(|assignment| assignment.weight).collect::<Vec<_>>()
    };
    assert_eq!(weights(&policy, [3000, 1000]), [3000, 1000]);
    assert_eq!(weights(&policy, [500, 900]), [3000, 1000]);
    policy.rebalance = "now".to_owned();
    assert_eq!(weights(&policy, [500, 900]), [500, 900]);
}

#[test]
fn a_workload_with_claims_stays_behind() {
    let policy = policy(json!({"strategy": "Divide", "failover": {}}));
    let before = first(&policy, &fleet(&[("eu", UP), ("us", UP)]), "shop");
    let (after, notes) = decide(&policy, &before, &fleet(&[("eu", DOWN), ("us", UP)]), &["db".to_owned()]);
    assert!(!after.assigns("eu") && after.former.is_empty());
    assert_eq!((&after.pinned["db"], notes[0].reason.as_str()), (&before.clusters, "ClaimsPinned"));
}

#[test]
fn a_fourth_cluster_takes_a_quarter_of_the_homes_and_only_at_a_rebalance() {
    let mut policy = policy(json!({"strategy": "Hashed"}));
    let three = fleet(&[("a", UP), ("b", UP), ("c", UP)]);
    let four = fleet(&[("a", UP), ("b", UP), ("c", UP), ("d", UP)]);
    let homes: Vec<_> = (0..1000).map(|index| first(&policy, &three, &format!("tenant-{index}"))).collect();
    let moved = |policy: &Policy, fleet: &Fleet| -> Vec<(String, String)> {
        let pairs = homes.iter().map(|old| (old.clusters[0].name.clone(), decide(policy, old, fleet, &[]).0));
        pairs.map(|(old, new)| (old, new.clusters[0].name.clone())).filter(|(old, new)| old != new).collect()
    };
    assert_eq!(moved(&policy, &four), []);
    assert!(moved(&policy, &fleet(&[("a", UP), ("c", UP)])).iter().all(|(old, _)| old == "b"));
    policy.rebalance = "now".to_owned();
    let moved = moved(&policy, &four);
    assert!((220..=280).contains(&moved.len()), "{}", moved.len());
    assert!(moved.iter().all(|(_, new)| new == "d"));
}

#[test]
fn at_most_one_keeps_the_selected_duplicate_and_is_not_forced_onto_another() {
    let mut fleet = fleet(&[("asia", UP), ("eu", UP), ("us", UP)]);
    for cluster in fleet.clusters.values_mut() {
        cluster.fencing_refusal = None;
    }
    let before = first(&policy(json!({"clusters": {"names": ["eu", "us"]}})), &fleet, "shop");
    let only = |cluster: &str| {
        let policy = policy(json!({"atMostOne": {"leaseSeconds": 10}, "clusters": {"names": [cluster]}}));
        let (after, notes) = decide(&policy, &before, &fleet, &["db".to_owned()]);
        (after.involved().into_iter().collect::<Vec<_>>().join(" "), after.lease_seconds, notes.is_empty())
    };
    assert_eq!(only("us"), ("us".to_owned(), Some(10), true));
    assert_eq!(only("asia"), ("eu us".to_owned(), None, false));
}
