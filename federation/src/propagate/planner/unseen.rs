//! The Jobs, CronJobs and Pods that a new leader finds in no cluster.
//!
//! Its predecessor may have sent a creation, which has no precondition that the new leader could fail. If the decision
//! has changed since, that went to another cluster, so they start only once it can no longer land.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::clock::Instant;
use serde_json::Value;

use super::jobs::runs_once;
use super::{Inputs, Planner, Unit};
use crate::client::{items, text};
use crate::placement::record::Record;
use crate::propagate::LEAD_PROOF_VALIDITY;
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::writes::write::MEMBER_TIMEOUT;

/// For how long after the end of its term a leader's creation may land.
const LATE_CREATION: Duration = LEAD_PROOF_VALIDITY.saturating_add(MEMBER_TIMEOUT);

#[derive(Default)]
pub(super) struct Unseen {
    keys: BTreeSet<ObjectKey>,
    until: Option<Instant>,
}

/// Whether every creation that may still land was sent under the present spec of this PlacementDecision.
pub(super) fn is_steady(decision: &Value, now: Timestamp) -> bool {
    let writers = items(decision, "/metadata/managedFields").iter().filter(|entry| entry["subresource"].is_null());
    let written = writers.filter_map(|entry| text(entry, "/time").parse::<Timestamp>().ok()).max();
    written.is_some_and(|written| now.as_second() - written.as_second() > LATE_CREATION.as_secs().cast_signed())
}

impl Inputs {
    /// Whether a former leader's creation of the object may still land in a cluster that the unit does not choose.
    pub(super) fn may_land_late(&self, key: &ObjectKey, unit: &Unit) -> bool {
        self.index.unseen.keys.contains(key)
            && unit.steady_generation != Some(unit.generation)
            && self.peers.len() > 1
            && !self.has_any_copy(key)
    }

    fn has_any_copy(&self, key: &ObjectKey) -> bool {
        let clusters = self.records(&key.namespace).flat_map(Record::footprint);
        let mut peers = clusters.filter_map(|cluster| self.peers.get(cluster));
        peers.any(|peer| peer.link.copies.lock().entries.get(key).is_some_and(|entry| entry.copy.is_some()))
    }
}

impl Planner {
    /// Call it at the start of the term.
    pub(super) fn inherit_creations(&mut self) {
        let inputs = &self.inputs;
        let placed = inputs.units.keys().filter(|namespace| inputs.records(namespace).any(runs_once));
        let templates = placed.flat_map(|namespace| inputs.store.templates(namespace));
        let keys = templates.filter(|it| it.is_indivisible() && !it.finished).map(|it| it.key.clone()).collect();

        let until = inputs.hub.rest.env().clock.now() + LATE_CREATION;
        self.inputs.index.unseen = Unseen { keys, until: Some(until) };
    }

    pub(super) fn check_unseen(&mut self) {
        let is_over = self.inputs.index.unseen.until <= Some(self.inputs.hub.rest.env().clock.now());
        let mut keys = std::mem::take(&mut self.inputs.index.unseen.keys);
        self.dirty.objects.extend(keys.extract_if(.., |key| is_over || self.inputs.has_any_copy(key)));
        self.inputs.index.unseen.keys = keys;
    }
}
