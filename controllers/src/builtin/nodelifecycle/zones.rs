//! How fast nodes may lose their pods: so many a minute in each zone, and none where the trouble looks like the zone's
//! own, since pods that may well still run have nowhere better to go.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_env::clock::Instant;

use crate::census::{Census, Domain};
use crate::objects::{Node, Projected};

/// Time between two nodes of a zone (upstream's `--node-eviction-rate` 0.1).
const PERIOD: Duration = Duration::from_secs(10);
/// The same in a large zone of which much is not ready (`--secondary-node-eviction-rate` 0.01).
const REDUCED_PERIOD: Duration = Duration::from_secs(100);
/// More nodes than this are a large zone (`--large-cluster-size-threshold`).
const LARGE_ZONE: usize = 50;
/// From this share of nodes on, in percent, much is not ready (`--unhealthy-zone-threshold`) …
const UNHEALTHY_PERCENT: usize = 55;
/// … if it is more nodes than this.
const FEW: usize = 2;

/// Whether a node that is not ready may be tainted so that its pods go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    Allowed,
    After(Duration),
    /// Not while its zone is as it is.
    Held,
}

#[derive(Debug, Default)]
pub(super) struct Zones {
    /// When a node of the zone was last given up.
    last: BTreeMap<Domain, Instant>,
    /// Nodes that were given up and do not have their taint yet.
    given_up: BTreeSet<String>,
    /// The nodes of a zone without any ready node are given up all at once.
    fails_over: bool,
    pub(super) census: Census,
}

impl Zones {
    pub(super) fn new(fails_over: bool) -> Self {
        Self { fails_over, ..Self::default() }
    }

    /// Notes a change of a node. Returns the unready nodes, if their eviction may have been released or held by it.
    pub(super) fn note(&mut self, name: &str, old: Option<&Node>, new: Option<&Node>) -> Vec<String> {
        let domains = [old, new].map(|node| node.map(Node::failure_domain));
        let states = |census: &Census| {
            let state = |domain: &Domain| (census.is_lost(domain), period(census.counted(domain)));
            (census.has_ready(), domains.each_ref().map(|domain| domain.as_ref().map(state)))
        };
        let before = states(&self.census);
        self.census.note(name, new);
        if states(&self.census) == before { Vec::new() } else { self.census.unready().cloned().collect() }
    }

    pub(super) fn eviction(&mut self, node: &Node, now: Instant) -> Eviction {
        if self.given_up.contains(node.name()) {
            return Eviction::Allowed;
        }
        let zone = node.failure_domain();
        if self.fails_over && self.census.is_lost(&zone) {
            return Eviction::Allowed;
        }
        let Some(period) = period(self.census.counted(&zone)) else {
            return Eviction::Held;
        };
        let next = self.last.get(&zone).map_or(now, |last| *last + period);
        if next > now {
            return Eviction::After(next - now);
        }
        self.last.insert(zone, now);
        self.given_up.insert(node.name().to_owned());
        Eviction::Allowed
    }

    /// The node has its taint, or needs none any more.
    pub(super) fn settle(&mut self, node: &str) {
        self.given_up.remove(node);
    }
}

/// The time between two evictions in a zone of these nodes; none if there may be none.
fn period([unready, ready]: [usize; 2]) -> Option<Duration> {
    let size = ready + unready;
    let much = unready > FEW && unready * 100 >= size * UNHEALTHY_PERCENT;
    match (ready == 0, much) {
        (false, true) => (size > LARGE_ZONE).then_some(REDUCED_PERIOD),
        // A zone without any ready node is on fire as a whole: its pods belong elsewhere.
        (true, _) | (_, false) => Some(PERIOD),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::census::EXCLUDED;

    fn nodes(zone: &str, count: usize, unready: usize) -> Vec<Node> {
        let node = |index: usize| {
            let status = if index < unready { "Unknown" } else { "True" };
            let labels = json!({"topology.kubernetes.io/zone": zone});
            serde_json::from_value(json!({
                "metadata": {"name": format!("{zone}{index}"), "labels": labels},
                "status": {"conditions": [{"type": "Ready", "status": status}]},
            }))
            .unwrap()
        };
        (0..count).map(node).collect()
    }

    fn zones_of(all: &[Node]) -> Zones {
        let mut zones = Zones::default();
        for node in all {
            zones.note(node.name(), None, Some(node));
        }
        zones
    }

    #[test]
    fn other_nodes_are_woken_only_when_the_state_of_a_zone_changes() {
        let (down, up) = (nodes("a", 20, 20), nodes("a", 20, 0));
        let mut zones = zones_of(&[down.clone(), nodes("b", 1, 0)].concat());
        let woken: Vec<usize> =
            down.iter().zip(&up).map(|(old, new)| zones.note(old.name(), Some(old), Some(new)).len()).collect();
        assert_eq!(woken, [19, 0, 0, 0, 0, 0, 0, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    }

    fn now() -> Instant {
        quorate_env::Clock::real().now()
    }

    #[test]
    fn one_node_of_a_zone_at_a_time() {
        let all = [nodes("a", 5, 2), nodes("b", 2, 1)].concat();
        let (mut zones, start) = (zones_of(&all), now());
        assert_eq!(zones.eviction(&all[0], start), Eviction::Allowed);
        assert_eq!(zones.eviction(&all[1], start), Eviction::After(PERIOD));
        assert_eq!(zones.eviction(&all[0], start), Eviction::Allowed, "until it has its taint");
        assert_eq!(zones.eviction(&all[5], start), Eviction::Allowed, "another zone");
        zones.settle("a0");
        assert_eq!(zones.eviction(&all[0], start), Eviction::After(PERIOD));
        assert_eq!(zones.eviction(&all[1], start + PERIOD), Eviction::Allowed);
    }

    #[test]
    fn much_of_a_zone_is_slowed_down_or_held() {
        let judged = |count, unready| {
            let all = nodes("a", count, unready);
            let mut zones = zones_of(&all);
            let first = zones.eviction(&all[0], now());
            (first, period(zones.census.counted(&all[0].failure_domain())))
        };
        assert_eq!(judged(3, 2), (Eviction::Allowed, Some(PERIOD)), "few");
        assert_eq!(judged(20, 10), (Eviction::Allowed, Some(PERIOD)), "half");
        assert_eq!(judged(20, 11), (Eviction::Held, None));
        assert_eq!(judged(60, 33), (Eviction::Allowed, Some(REDUCED_PERIOD)));
        assert_eq!(judged(20, 20), (Eviction::Allowed, Some(PERIOD)), "the whole zone");
    }

    #[test]
    fn with_zone_failover_only_a_lost_zone_is_given_up_at_once() {
        let all = [nodes("a", 3, 3), nodes("b", 5, 2)].concat();
        let mut zones = Zones { fails_over: true, ..zones_of(&all) };
        let judged: Vec<Eviction> = all[..5].iter().map(|node| zones.eviction(node, now())).collect();
        assert_eq!(judged[..4], [Eviction::Allowed; 4]);
        assert!(matches!(judged[4], Eviction::After(_)));
        assert!(
            !zones_of(&all[..3]).census.is_lost(&all[0].failure_domain()),
            "without another zone the pods have nowhere to go"
        );
    }

    #[test]
    fn excluded_nodes_do_not_count() {
        let mut all = nodes("a", 20, 11);
        let mut zones = zones_of(&all);
        assert_eq!(zones.eviction(&all[1], now()), Eviction::Held, "11 of 20");
        all[0].metadata.labels.get_or_insert_default().insert(EXCLUDED.to_owned(), String::new());
        zones.note("a0", None, Some(&all[0]));
        assert_eq!(zones.eviction(&all[1], now()), Eviction::Allowed, "10 of 19");
    }
}
