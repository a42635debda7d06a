//! The loop's side of quota pools and reservations.
//!
//! A pod that its pool has not admitted is parked, so it neither takes a node nor preempts. A reservation is a nominee of its
//! node: it holds the room against pods of equal or lower priority until the pod that it is for takes its place.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;

use super::{Done, Scheduler};
use crate::filter::{CycleState, RuleSet};
use crate::link::{Link, Reservations, State};
use crate::pod::{PodInfo, PodKey};

#[derive(Default)]
pub(super) struct Tenancy {
    link: Option<watch::Receiver<State>>,
    state: State,
    /// Pending pods that are in no queue until their pool admits them.
    parked: BTreeSet<PodKey>,
    /// For each reservation, the pod that was assumed in its place.
    claims: BTreeMap<PodKey, PodKey>,
}

impl Tenancy {
    pub(super) fn new(link: Option<&Link>) -> Self {
        let mut link = link.map(Link::subscribe);
        link.iter_mut().for_each(watch::Receiver::mark_changed);
        Self { link, ..Self::default() }
    }

    /// A new leader must not place a pod before it knows the pod's reservation.
    pub(super) fn is_listed(&self) -> bool {
        self.link.is_none() || (self.state.admission.is_some() && self.state.reservations.is_some())
    }

    pub(super) async fn changed(&mut self) {
        if let Some(link) = &mut self.link
            && link.changed().await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }

    pub(super) fn holds_back(&self, pod: &PodInfo) -> bool {
        let admission = self.state.admission.as_ref();
        admission.is_some_and(|own| own.namespaces.contains(pod.namespace()) && !own.pods.contains(&pod.uid))
    }
}

impl Scheduler {
    pub(super) fn sync_tenancy(&mut self) {
        let Some(link) = &mut self.tenancy.link else { return };
        let state = link.borrow_and_update().clone();
        let old = std::mem::replace(&mut self.tenancy.state, state).reservations.unwrap_or_default();
        if let Some(new) = self.tenancy.state.reservations.clone().filter(|new| !Arc::ptr_eq(new, &old)) {
            self.sync_reservations(&old, &new);
        }
        for key in std::mem::take(&mut self.tenancy.parked) {
            match self.pending.get(&key) {
                Some(pod) if self.tenancy.holds_back(pod) => drop(self.tenancy.parked.insert(key)),
                Some(pod) if !self.assumed.contains_key(&key) => self.queue.put(key, pod.priority),
                _ => {}
            }
        }
    }

    fn sync_reservations(&mut self, old: &Reservations, new: &Reservations) {
        for (_, gone) in old.iter().filter(|(key, _)| !new.contains_key(*key)) {
            self.view.preemption.withdraw(&gone.placeholder.key);
            self.wake(RuleSet::FREED);
        }
        let view = &mut self.view;
        self.tenancy.claims.retain(|reservation, pod| new.contains_key(reservation) && view.placed(pod).is_some());
        for (_, reservation) in new.iter().filter(|(key, _)| !self.tenancy.claims.contains_key(*key)) {
            view.preemption.nominate(&reservation.placeholder, &reservation.placeholder.node_name);
        }
    }

    /// Parks the pod if its pool has not admitted it.
    pub(super) fn waits_for_quota(&mut self, pod: &PodInfo) -> bool {
        // A pod that is being decided on must not be queued a second time.
        self.tenancy.parked.remove(&pod.key);
        if self.tenancy.link.as_ref().is_some_and(|link| link.has_changed().unwrap_or(false)) {
            self.sync_tenancy();
        }
        if !self.tenancy.holds_back(pod) {
            return false;
        }
        self.withdraw_nomination(&pod.key);
        self.tenancy.parked.insert(pod.key.clone());
        true
    }

    /// Breaks, with the binding if there is one, where a reservation settles what becomes of the pod.
    pub(super) fn decide_reserved(
        &mut self,
        pod: &PodInfo,
        attempts: u32,
    ) -> ControlFlow<Option<BoxFuture<'static, Done>>> {
        let Some(reservations) = self.tenancy.state.reservations.clone() else { return ControlFlow::Continue(()) };
        let mut awaits_predecessor = false;
        for (key, reservation) in reservations.iter().filter(|(_, reservation)| reservation.is_for(pod)) {
            if self.tenancy.claims.get(key).is_some_and(|other| self.view.placed(other).is_some()) {
                continue;
            }
            let (placeholder, node) = (&reservation.placeholder, &reservation.placeholder.node_name);
            self.view.preemption.withdraw(&placeholder.key);
            let cycle = CycleState::new(&self.view, pod);
            if cycle.pre_filter().is_none()
                && self.view.node_ref(node).is_some_and(|state| cycle.filter(state).is_none())
            {
                self.tenancy.claims.insert(key.clone(), pod.key.clone());
                return ControlFlow::Break(self.assume(pod.clone(), attempts, node.clone()));
            }
            self.view.preemption.nominate(placeholder, node);
            // Until it is gone, the evicted pod may repel its replacement from the reserved node, or hold its volume.
            let predecessor = self.view.placed(&(key.0.clone(), reservation.replaces.clone()));
            awaits_predecessor |= predecessor.is_some_and(|old| old.deleting);
        }
        if awaits_predecessor {
            self.queue.put_backoff(pod.key.clone(), pod.priority, 1, self.env.clock.now());
            return ControlFlow::Break(None);
        }
        ControlFlow::Continue(())
    }
}
