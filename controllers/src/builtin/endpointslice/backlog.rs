//! What has changed for each Service since its slices were last right, so that a pass reads only the slices concerned.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::name::ObjectKey;

use crate::builtin::slices::MAX_ENDPOINTS;
use crate::informer::Delta;
use crate::objects::{Endpoint, EndpointSlice, Projected};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Changed {
    /// By name.
    Pods(BTreeSet<String>),
    Anything,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    new: BTreeMap<ObjectKey, Changed>,
    /// What the last pass was given, for as long as its writes may not have been made.
    begun: BTreeMap<ObjectKey, Changed>,
}

impl Default for Changed {
    fn default() -> Self {
        Self::Pods(BTreeSet::new())
    }
}

impl Changed {
    pub(super) fn pod(name: &str) -> Self {
        Self::Pods([name.to_owned()].into())
    }

    /// The pods whose endpoints differ, by this controller's write or by another client's.
    pub(super) fn in_slice(delta: &Delta<EndpointSlice>) -> Self {
        // A write to a deleted slice is lost without a failure, and may have had other pods.
        let Some(new) = &delta.new else { return Self::Anything };
        if let Some(old) = &delta.old
            && (old.labels() != new.labels()
                || old.ports != new.ports
                || old.uid() != new.uid()
                || old.is_deleting() != new.is_deleting())
        {
            return Self::Anything;
        }

        let [old, new] = [&delta.old, &delta.new]
            .map(|slice| slice.iter().flat_map(|slice| &slice.endpoints).collect::<BTreeSet<_>>());
        let names = old.symmetric_difference(&new).map(|own| own.endpoint.pod().map(str::to_owned));
        names.collect::<Option<BTreeSet<_>>>().filter(|names| !names.is_empty()).map_or(Self::Anything, Self::Pods)
    }

    fn add(&mut self, more: Self) {
        match (&mut *self, more) {
            (Self::Pods(own), Self::Pods(more)) => own.extend(more),
            _ => *self = Self::Anything,
        }
    }
}

impl Backlog {
    pub(super) fn note(&mut self, service: &ObjectKey, changed: Changed) {
        self.new.entry(service.clone()).or_default().add(changed);
    }

    pub(super) fn begin(&mut self, service: &ObjectKey, is_unfinished: bool) -> Changed {
        let mut changed = self.new.remove(service).unwrap_or_default();
        if let Some(before) = self.begun.remove(service).filter(|_| is_unfinished) {
            changed.add(before);
        }
        self.begun.insert(service.clone(), changed.clone());
        changed
    }

    /// The pass has found nothing to write.
    pub(super) fn end(&mut self, service: &ObjectKey) {
        self.begun.remove(service);
    }
}

/// The slices that list one of the `pods`, and in each group of slices enough others to have room for them.
pub(super) fn concerned(slices: &[Arc<EndpointSlice>], pods: &BTreeSet<String>) -> Vec<Arc<EndpointSlice>> {
    let room = |slice: &EndpointSlice| MAX_ENDPOINTS.saturating_sub(slice.endpoints.len());
    let lists_one = |slice: &EndpointSlice| slice.endpoints().filter_map(Endpoint::pod).any(|pod| pods.contains(pod));

    let mut ranked: Vec<_> =
        slices.iter().map(|slice| (!lists_one(slice), room(slice) == 0, room(slice), slice)).collect();
    ranked.sort_by_key(|&(is_settled, is_full, room, _)| (is_settled, is_full, room));

    let mut rooms: BTreeMap<_, usize> = BTreeMap::new();
    ranked.retain(|&(is_settled, is_full, room, slice)| {
        let group = (&slice.address_type, &slice.ports);
        let is_needed = !is_settled || rooms.get(&group).is_none_or(|found| *found < pods.len() && !is_full);
        *rooms.entry(group).or_default() += room;
        is_needed
    });
    ranked.into_iter().map(|(.., slice)| Arc::clone(slice)).collect()
}
