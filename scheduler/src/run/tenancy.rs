//! The loop's side of quota pools and reservations.
//!
//! A pod that its pool has not admitted is parked, so it neither takes a node nor preempts. A reservation is a nominee of its
//! node: it holds the room against pods of equal or lower priority until the pod that it is for takes its place. So is the
//! claimant of a reclaim, which holds its room against every priority that users can give.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_reflector::client::{items, text};
use tokio::sync::{oneshot, watch};

use super::panics::Suspect;
use super::{Done, Scheduler, bind};
use crate::filter::{CycleState, FilterSet};
use crate::gang::Need;
use crate::link::{Link, Reclaim, Reservations, Standing, State, Verdict};
use crate::pod::{PodInfo, PodKey};
use crate::reclaim;

/// The highest priority of a user's PriorityClass. A borrower's replacement may outrank the pod that it was evicted for.
const PROMISED_PRIORITY: i64 = 1_000_000_000;

#[derive(Default)]
pub(super) struct Tenancy {
    link: Option<watch::Receiver<State>>,
    state: State,
    /// Pending pods that are in no queue until their pool admits them.
    parked: BTreeSet<PodKey>,
    /// For each reservation, the pod that was assumed in its place.
    claims: BTreeMap<PodKey, PodKey>,
    /// The claimants of reclaims, each on its node.
    promised: BTreeMap<PodKey, PodInfo>,
    /// Sends a verdict after its dry run. The loop has yet to start it.
    answer: Option<BoxFuture<'static, Done>>,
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

    pub(super) fn take_answer(&mut self) -> Option<BoxFuture<'static, Done>> {
        self.answer.take()
    }

    pub(super) fn holds_back(&self, pod: &PodInfo) -> bool {
        let admission = self.state.admission.as_ref();
        admission.is_some_and(|own| own.namespaces.contains_key(pod.namespace()) && !own.pods.contains(&pod.uid))
            || self.reclaiming_pool(pod).is_some()
    }

    fn reclaiming_pool(&self, pod: &PodInfo) -> Option<&str> {
        self.state.admission.as_ref()?.reclaims_for_another(pod, self.promised.keys())
    }

    pub(super) fn is_promised(&self, pod: &PodKey) -> bool {
        self.promised.contains_key(pod)
    }

    /// False for a pod that its pool passes on only for a diagnosis: its binding could be refused.
    pub(super) fn may_displace(&self, pod: &PodInfo) -> bool {
        let admission = self.state.admission.as_ref();
        admission.is_none_or(|own| !own.namespaces.contains_key(pod.namespace()) || own.standing.contains_key(&pod.uid))
    }

    pub(super) fn shields(&self, victim: &PodInfo, pod: &PodInfo) -> bool {
        self.state.admission.as_ref().is_some_and(|admission| admission.shields(victim, pod))
    }
}

impl Scheduler {
    pub(super) fn sync_tenancy(&mut self) {
        let Some(link) = &mut self.tenancy.link else { return };
        let state = link.borrow_and_update().clone();
        let State { reservations, admission: earlier, .. } = std::mem::replace(&mut self.tenancy.state, state);
        let old = reservations.unwrap_or_default();
        if let Some(new) = self.tenancy.state.reservations.clone().filter(|new| !Arc::ptr_eq(new, &old)) {
            self.sync_reservations(&old, &new);
        }
        let is_new = |new: &Arc<_>| earlier.is_none_or(|earlier| !Arc::ptr_eq(new, &earlier));
        if let Some(admission) = self.tenancy.state.admission.clone().filter(is_new) {
            let ended = self.tenancy.promised.values().filter(|pod| !admission.promised.contains(&pod.uid));
            for key in ended.map(|pod| pod.key.clone()).collect::<Vec<_>>() {
                self.end_promise(&key);
            }
            self.release_admitted();
        }
        let question = self.tenancy.state.question.lock().take();
        if let Some((request, reply)) = question
            && self.is_listed()
            && (self.gangs.is_listed() || !request.members.iter().any(PodInfo::is_in_group))
        {
            self.suspect = request.members.first().map(Suspect::pod);
            let is_held = self.suspect.as_ref().is_some_and(|suspect| suspect.is_held(&self.held));
            let verdict = if is_held { Verdict::Unfit } else { self.reserve(&request) };
            self.suspect = None;
            self.answer(request.members, verdict, reply);
        }
    }

    /// A verdict with victims stands only if admission would let the claimant be bound. That of another scheduler's pod cannot
    /// be tried, since admission may depend on the user.
    fn answer(&mut self, members: Vec<PodInfo>, verdict: Verdict, reply: oneshot::Sender<Verdict>) {
        let placements: Vec<PodInfo> = match &verdict {
            Verdict::Reserved { nodes, victims } if !victims.is_empty() => (members.into_iter())
                .filter(|pod| self.is_ours(pod))
                .filter_map(|pod| Some(PodInfo { node_name: nodes.get(&pod.key)?.clone(), ..pod }))
                .collect(),
            _ => {
                let _the_pool_may_be_gone = reply.send(verdict);
                return;
            }
        };
        let (client, reporter) = (self.client.clone(), self.reporter.clone());
        self.tenancy.answer = Some(Box::pin(async move {
            let refusal = bind::dry_run(&client, &placements).await.err();
            for (pod, why) in placements.iter().zip(refusal.iter().cycle()) {
                reporter.unschedulable(pod, why);
            }
            let _the_pool_may_be_gone = reply.send(refusal.map_or(verdict, |_| Verdict::Unfit));
            Done::Preempted(None)
        }));
    }

    /// Proves a reclaim, and holds the claimant's nodes.
    fn reserve(&mut self, request: &Reclaim) -> Verdict {
        // The pool has yet to see their binding.
        if request.members.iter().any(|pod| self.view.placed(&pod.key).is_some()) {
            return Verdict::Fits;
        }
        let claim = self.claim(&request.members, Need::of(request.members.len()));
        let overrides = request.standing == Standing::Guarantee && self.gangs.collects_for_another(&request.members);
        self.open_collected(&request.members, overrides);
        let is_denied = request.members.iter().any(|pod| self.gangs.is_denied(&pod.key));
        let proof = if is_denied {
            Err(Verdict::Unfit)
        } else {
            let mut choose = super::gang::by_profile(&self.profiles, &mut self.sequence);
            reclaim::prove(&mut self.view, request, &claim, &mut choose)
        };
        let plan = match proof {
            Ok(plan) if plan.victims.is_empty() && !request.is_promised && !overrides => return Verdict::Fits,
            Ok(plan) => plan,
            Err(verdict) => {
                request.members.iter().for_each(|pod| self.end_promise(&pod.key));
                return verdict;
            }
        };
        let nodes = plan.placements.iter().map(|pod| (pod.key.clone(), pod.node_name.clone())).collect();
        for pod in plan.placements {
            if self.view.preemption.nomination(&pod.key) != Some(&pod.node_name) {
                self.withdraw_nomination(&pod.key);
                self.wake(FilterSet::FREED);
            }
            self.tenancy.promised.insert(pod.key.clone(), pod.clone());
            self.keep_promise(&pod);
        }
        Verdict::Reserved { nodes, victims: plan.victims.into_iter().map(|pod| pod.key).collect() }
    }

    /// Lets the pod's pool count the devices that it was assumed with.
    pub(super) fn note_tried_devices(&self, pod: &PodInfo) {
        let admission = self.tenancy.state.admission.as_ref();
        if admission.is_none_or(|own| !own.namespaces.contains_key(pod.namespace())) {
            return;
        }
        for (name, claim) in self.view.devices.writes([pod]).claims {
            let results = items(&claim, "/allocation/devices/results");
            let requests: Vec<String> = results.iter().map(|result| text(result, "/request").to_owned()).collect();
            self.tenancy
                .state
                .tried
                .lock()
                .extend((!requests.is_empty()).then(|| ((pod.key.0.clone(), name), requests)));
        }
    }

    /// Nominates the pod if a reclaim has made room for it.
    pub(super) fn keep_promise(&mut self, pod: &PodInfo) {
        if let Some(placed) = self.tenancy.promised.get(&pod.key).filter(|placed| placed.uid == pod.uid) {
            let priority = placed.priority.max(PROMISED_PRIORITY);
            self.view
                .preemption
                .nominate(&PodInfo { node_name: String::new(), priority, ..placed.clone() }, &placed.node_name);
        }
    }

    fn end_promise(&mut self, key: &PodKey) {
        if self.tenancy.promised.remove(key).is_some() && self.view.placed(key).is_none() {
            self.withdraw_nomination(key);
            self.wake(FilterSet::FREED);
        }
    }

    fn release_admitted(&mut self) {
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
            self.wake(FilterSet::FREED);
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
        if !self.tenancy.is_promised(&pod.key) {
            self.withdraw_nomination(&pod.key);
        }
        match self.tenancy.reclaiming_pool(pod) {
            // An earlier diagnosis says more.
            Some(_) if self.reporter.has_reported(&pod.key) => {}
            Some(pool) => {
                self.reporter.unschedulable(pod, &format!("QuotaPool {pool} is reclaiming resources for another pod"));
            }
            // The pool overwrites the pod's condition.
            None => self.reporter.forget(&pod.key),
        }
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
