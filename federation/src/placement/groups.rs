//! `spec.clusterGroups`: clusters in the order of preference.
//!
//! A divided decision gives weights only to its best group. The later ones have the weight 0 and are listed as its
//! overflow, so pins, ordinals and moves treat them like any cluster without a share.

use std::collections::BTreeMap;

use super::decision::Assignment;
use super::divide::divide;
use super::fleet::{Candidate, Fleet};
use super::policy::{Selection, Spec};

/// The weights by cluster, for each group after the best one.
pub(crate) type Overflow = Vec<BTreeMap<String, u32>>;

/// A cluster belongs to the first group that selects it. Those of no group come last.
pub(super) fn position(groups: &[Selection], cluster: &Candidate) -> usize {
    groups.iter().position(|group| group.matches(&cluster.name, &cluster.labels)).unwrap_or(groups.len())
}

pub(super) fn keep_weights_of_best(groups: &[Selection], fleet: &Fleet, clusters: &mut [Assignment]) {
    let position = |assignment: &Assignment| position(groups, &fleet.clusters[&assignment.name]);
    let best = clusters.iter().filter(|it| it.weight > 0).map(position).min();
    for assignment in clusters.iter_mut().filter(|it| Some(position(it)) > best) {
        assignment.weight = 0;
    }
}

pub(super) fn overflow(spec: &Spec, groups: &[Selection], fleet: &Fleet, clusters: &[Assignment]) -> Overflow {
    let mut overflow: BTreeMap<usize, BTreeMap<_, _>> = BTreeMap::new();
    let later = clusters.iter().filter(|it| it.weight == 0 && !groups.is_empty());
    for cluster in later.filter_map(|it| fleet.clusters.get(&it.name)) {
        let weight = spec.share(&cluster.name).map_or(0, |share| share.weight.unwrap_or(1));
        if weight > 0 {
            overflow.entry(position(groups, cluster)).or_default().insert(cluster.name.clone(), weight);
        }
    }
    overflow.into_values().collect()
}

/// As [`divide`], but what exceeds the maximums of one group goes to the next.
pub(crate) fn fill(total: u32, clusters: &[Assignment], overflow: &[BTreeMap<String, u32>], object: &str) -> Vec<u32> {
    let mut shares = divide(total, clusters, object);
    for weights in overflow {
        let open = clusters.iter().zip(shares).map(|(cluster, share)| Assignment {
            weight: weights.get(&cluster.name).copied().unwrap_or_default(),
            min_replicas: share,
            ..cluster.clone()
        });
        shares = divide(total, &open.collect::<Vec<_>>(), object);
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_gets_only_its_minimum_until_the_earlier_ones_are_full() {
        let clusters = [("a", 1, 0, Some(4)), ("b", 0, 0, Some(4)), ("c", 0, 0, Some(2)), ("d", 0, 1, None)].map(
            |(name, weight, min_replicas, max_replicas)| Assignment {
                name: name.into(),
                weight,
                min_replicas,
                max_replicas,
            },
        );
        let overflow = [[("b".into(), 2), ("c".into(), 1)].into(), [("d".into(), 1)].into()];

        for (total, shares) in [(0, [0; 4]), (4, [3, 0, 0, 1]), (8, [4, 2, 1, 1]), (20, [4, 4, 2, 10])] {
            assert_eq!(fill(total, &clusters, &overflow, "web"), shares);
        }
    }
}
