//! Which nodes a node probes, and which ones it takes for dead on the word of others. Pure.
//!
//! A node probes every node that has an endpoint while there are few. Beyond that it becomes a witness: each zone's
//! witnesses stand on a hash ring, the next few after a node probe it, and they publish the failures on their own Nodes.
//! A node trusts only its own zone's witnesses, since they share its side of a partition between zones.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest, Sha256};

/// On the Node of a witness: the nodes that fail its probes, separated by commas.
pub(super) const ANNOTATION: &str = "quorate.io/unreachable-nodes";
/// Nodes that one node probes in a round.
pub(super) const PROBED_MAX: usize = 64;
const WITNESSES: usize = 4;
/// So many of a node's witnesses must report it.
const REPORTS: usize = 2;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Duties<'a> {
    pub(super) probed: BTreeSet<&'a str>,
    /// Reported by their witnesses.
    pub(super) reported: BTreeSet<&'a str>,
}

/// `witnesses` are the ready nodes of this node's zone that have [`ANNOTATION`], with its value.
pub(super) fn duties<'a>(own: &str, targets: &BTreeSet<&'a str>, witnesses: &BTreeMap<&str, &str>) -> Duties<'a> {
    if targets.len() <= PROBED_MAX {
        return Duties { probed: targets.clone(), reported: BTreeSet::new() };
    }
    let ring: BTreeMap<u64, &str> = witnesses.keys().copied().chain([own]).map(|name| (position(name), name)).collect();
    let mut duties = Duties::default();
    for target in targets {
        let at = position(target);
        let assigned = ring.range(at..).chain(ring.range(..at)).map(|(_, name)| *name).filter(|name| name != target);
        let assigned: Vec<&str> = assigned.take(WITNESSES).collect();
        if assigned.contains(&own) && duties.probed.len() < PROBED_MAX {
            duties.probed.insert(target);
        }
        let reports =
            |name: &&&str| witnesses.get(**name).is_some_and(|list| list.split(',').any(|dead| dead == *target));
        if assigned.iter().filter(reports).count() >= REPORTS {
            duties.reported.insert(target);
        }
    }
    duties
}

fn position(name: &str) -> u64 {
    Sha256::digest(name).iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_has_its_witnesses_and_only_their_reports_count() {
        let names: Vec<String> = (0..150).map(|number| format!("n{number}")).collect();
        let targets: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let zone: BTreeMap<&str, &str> = targets.iter().step_by(3).map(|name| (*name, "")).collect();
        let probed: Vec<_> = zone.keys().map(|own| (*own, duties(own, &targets, &zone).probed)).collect();
        let witnesses_of = |target: &str| -> Vec<&str> {
            probed.iter().filter(|(_, probed)| probed.contains(target)).map(|(own, _)| *own).collect()
        };
        assert!(targets.iter().all(|target| witnesses_of(target).len() == WITNESSES));

        let assigned = witnesses_of("n7");
        let others: Vec<&str> = zone.keys().copied().filter(|name| !assigned.contains(name)).collect();
        let reported_by = |reporters: &[&str]| {
            let reports = zone.keys().map(|name| (*name, if reporters.contains(name) { "n7" } else { "" })).collect();
            duties(others[0], &targets, &reports).reported
        };
        assert_eq!(reported_by(&assigned[..2]), BTreeSet::from(["n7"]));
        assert_eq!((reported_by(&assigned[..1]), reported_by(&others)), Default::default());
    }

    #[test]
    fn a_small_cluster_needs_no_witnesses() {
        let targets = BTreeSet::from(["a", "b"]);
        assert_eq!(duties("c", &targets, &BTreeMap::new()).probed, targets);
    }
}
