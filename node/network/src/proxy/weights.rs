//! Weighted endpoints: how many slots of its pool each gets. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::maps::Backend;
use crate::catalog::{Group, UNIT_WEIGHT};

/// With this many slots for the lightest endpoint, rounding is off by at most 1 % for every other.
const MAX_SLOTS_OF_LIGHTEST: u64 = 50;
/// From this many slots on, a pool is not enlarged for the sake of precision.
const PRECISE_SLOTS: u64 = 256;

/// The weights of a Service's endpoints that do not have the default.
#[derive(Debug, Default)]
pub(crate) struct Weights(BTreeMap<Backend, u64>);

impl Weights {
    pub(crate) fn of<'a>(groups: impl Iterator<Item = (&'a Group, u64)>) -> Self {
        let mut weights = BTreeMap::new();
        for (group, weight) in groups {
            for endpoint in group.endpoints.iter().filter(|endpoint| endpoint.ready) {
                let address = endpoint.address;
                let ports = group.ports.iter().filter_map(|port| port.port);
                weights.extend(ports.map(|port| (Backend { address, port }, weight)));
            }
        }
        Self(weights)
    }

    /// The slots of each backend: few, and at most `most` in all unless there are more backends. If that is too few
    /// for the lightest, some of them get none, and those of one weight still have their share together.
    pub(super) fn slots(&self, backends: &BTreeSet<Backend>, most: usize) -> BTreeMap<Backend, u64> {
        let weight = |backend| self.0.get(backend).copied().unwrap_or(UNIT_WEIGHT);
        let mut sorted: Vec<(u64, Backend)> = backends.iter().map(|backend| (weight(backend), *backend)).collect();
        sorted.sort_unstable();
        let Some(&(lightest, _)) = sorted.first() else { return BTreeMap::new() };
        let total: u64 = sorted.iter().map(|(weight, _)| weight).sum();
        let is_precise = |slots: &u64| {
            let error = |weight: u64| (weight * slots % lightest).min(lightest - weight * slots % lightest);
            total * slots / lightest >= PRECISE_SLOTS
                || sorted.iter().all(|(weight, _)| error(*weight) <= weight * slots / 100)
        };
        let of_lightest = (1..MAX_SLOTS_OF_LIGHTEST).find(is_precise).unwrap_or(MAX_SLOTS_OF_LIGHTEST);
        let most = u64::try_from(most.max(sorted.len())).unwrap_or(u64::MAX);
        let slots = ((total * of_lightest + lightest / 2) / lightest).min(most);
        // Rounding the running sum keeps the errors from adding up.
        let (mut sum, mut given) = (0, 0);
        let share = |(weight, backend)| {
            sum += weight;
            let before = std::mem::replace(&mut given, (sum * slots + total / 2) / total);
            (backend, given - before)
        };
        sorted.into_iter().map(share).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(weights: &[u64]) -> Vec<u64> {
        let backends = (0..).map(|port| Backend { address: [10, 0, 0, 1].into(), port });
        let weights = Weights(backends.zip(weights.iter().copied()).collect());
        weights.slots(&weights.0.keys().copied().collect(), 4096).into_values().collect()
    }

    #[test]
    fn a_pool_has_the_fewest_slots_that_keep_the_ratio() {
        assert_eq!(slots(&[7, 7, 7]), [1, 1, 1]);
        assert_eq!(slots(&[90, 10]), [9, 1]);
        assert_eq!(slots(&[3, 2]), [3, 2]);
        assert_eq!(slots(&[90_000_000, 3_333_333, 3_333_333, 3_333_333]), [27, 1, 1, 1]);
    }

    #[test]
    fn many_light_endpoints_keep_their_joint_share_within_the_bound() {
        let found = slots(&[vec![90_000], vec![10; 1000]].concat());
        assert_eq!((found[0], found.iter().sum::<u64>()), (3686, 4096));
        assert_eq!(slots(&[vec![crate::catalog::MAX_WEIGHT; 4095], vec![1]].concat()).iter().sum::<u64>(), 4096);
    }
}
