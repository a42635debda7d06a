//! The Jobs, CronJobs and Pods whose creation by a former leader may still land.
//!
//! A creation has no precondition that the new leader could fail. So each leader notes on the template where it is about
//! to send one, and its successor starts the workload elsewhere only once that can no longer land.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::clock::Instant;

use super::Planner;
use crate::propagate::LEAD_PROOF_VALIDITY;
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::writes::write::MEMBER_TIMEOUT;

/// For how long after the end of its term a leader's creation may land.
const LATE_CREATION: Duration = LEAD_PROOF_VALIDITY.saturating_add(MEMBER_TIMEOUT);

#[derive(Default)]
pub(super) struct Unseen {
    sent_to: BTreeMap<ObjectKey, Arc<str>>,
    until: Option<Instant>,
}

impl Unseen {
    /// Where a former leader's creation of the object may still land.
    pub(super) fn cluster_of(&self, key: &ObjectKey) -> Option<&str> {
        self.sent_to.get(key).map(Arc::as_ref)
    }
}

impl Planner {
    /// Call it at the start of the term.
    pub(super) fn inherit_creations(&mut self) {
        let until = self.inputs.hub.rest.env().clock.now() + LATE_CREATION;
        self.inputs.index.unseen = Unseen { sent_to: self.inputs.store.sent(), until: Some(until) };
    }

    pub(super) fn check_unseen(&mut self) {
        let (index, now) = (&mut self.inputs.index, self.inputs.hub.rest.env().clock.now());
        if index.unseen.until.is_some_and(|until| until <= now) {
            index.unseen = Unseen::default();
            self.dirty.objects.extend(index.handovers.iter().cloned());
        }
    }
}
