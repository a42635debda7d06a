//! Ready and unready nodes by zone. It follows each change, so that a zone's state costs no walk over all nodes.

use std::collections::{BTreeMap, BTreeSet};

use crate::objects::{Node, Projected};

/// Nodes with this label do not count for the rate of evictions.
pub(crate) const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";

/// Region and zone.
pub(crate) type Domain = (String, String);

#[derive(Debug, Default)]
pub(crate) struct Census {
    nodes: BTreeMap<String, Entry>,
    zones: BTreeMap<Domain, Zone>,
    ready: usize,
}

#[derive(Debug)]
struct Entry {
    domain: Domain,
    is_ready: bool,
    counts: bool,
}

#[derive(Debug, Default)]
struct Zone {
    ready: usize,
    unready: BTreeSet<String>,
    /// Unready and ready nodes without [`EXCLUDED`].
    counted: [usize; 2],
}

impl Census {
    /// `None`: the node is gone.
    pub(crate) fn note(&mut self, name: &str, node: Option<&Node>) {
        if let Some(old) = self.nodes.remove(name)
            && let Some(zone) = self.zones.get_mut(&old.domain)
        {
            zone.counted[usize::from(old.is_ready)] -= usize::from(old.counts);
            zone.ready -= usize::from(old.is_ready);
            zone.unready.remove(name);
            self.ready -= usize::from(old.is_ready);
            if zone.ready == 0 && zone.unready.is_empty() {
                self.zones.remove(&old.domain);
            }
        }
        let Some(node) = node else { return };
        let new = Entry {
            domain: node.failure_domain(),
            is_ready: node.is_ready(),
            counts: !node.labels().contains_key(EXCLUDED),
        };
        let zone = self.zones.entry(new.domain.clone()).or_default();
        zone.counted[usize::from(new.is_ready)] += usize::from(new.counts);
        zone.ready += usize::from(new.is_ready);
        zone.unready.extend((!new.is_ready).then(|| name.to_owned()));
        self.ready += usize::from(new.is_ready);
        self.nodes.insert(name.to_owned(), new);
    }

    pub(crate) fn has_ready(&self) -> bool {
        self.ready > 0
    }

    /// The zone's unready and ready nodes, without the excluded ones.
    pub(crate) fn counted(&self, domain: &Domain) -> [usize; 2] {
        self.zones.get(domain).map_or([0, 0], |zone| zone.counted)
    }

    /// No node of this zone is ready, but one of another zone is.
    pub(crate) fn is_lost(&self, domain: &Domain) -> bool {
        !domain.1.is_empty() && self.has_ready() && self.zones.get(domain).is_some_and(|zone| zone.ready == 0)
    }

    pub(crate) fn unready_in(&self, domain: &Domain) -> impl Iterator<Item = &String> {
        self.zones.get(domain).into_iter().flat_map(|zone| &zone.unready)
    }

    pub(crate) fn unready(&self) -> impl Iterator<Item = &String> {
        self.zones.values().flat_map(|zone| &zone.unready)
    }
}
