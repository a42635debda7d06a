//! Placements and evictions that are tried on the view, and undone when the trial is dropped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Plan;
use crate::filter::CycleState;
use crate::pod::{PodInfo, PodKey};
use crate::preemption_state::Budget;
use crate::victims::{self, LEAVING, Policy};
use crate::view::View;

/// Placements that are filtered again in search of victims that are not needed.
const MAX_RECHECKS: usize = 50_000;
/// Pods on any nodes that are tried as victims for devices that span nodes.
const MAX_DISTANT_VICTIMS: usize = 1024;

pub(super) struct Trial<'v, 'p> {
    pub(super) view: &'v mut View,
    pub(super) policy: Option<Policy<'p>>,
    placements: Vec<PodInfo>,
    /// Each victim with its companions.
    evicted: Vec<Vec<PodInfo>>,
    leaving: Vec<PodInfo>,
    /// Withdrawn, so that no member counts twice; each with its node.
    nominees: Vec<(PodInfo, String)>,
    /// As they were before the first victim spent one.
    budgets: Option<BTreeMap<PodKey, Budget>>,
}

impl Drop for Trial<'_, '_> {
    fn drop(&mut self) {
        // The view is discarded after a panic, and a second one here would abort the process.
        if std::thread::panicking() {
            return;
        }
        for placed in &self.placements {
            self.view.remove_pod(&placed.key);
        }
        for pod in self.evicted.drain(..).flatten().chain(self.leaving.drain(..)) {
            self.view.put_pod(pod);
        }
        for (pod, node) in &self.nominees {
            self.view.preemption.nominate(pod, node);
        }
        if let Some(budgets) = self.budgets.take() {
            self.view.preemption.budgets = budgets;
        }
    }
}

impl<'v, 'p> Trial<'v, 'p> {
    pub(super) fn new(view: &'v mut View, policy: Option<Policy<'p>>) -> Self {
        let (placements, evicted, leaving, nominees) = Default::default();
        Self { view, policy, placements, evicted, leaving, nominees, budgets: None }
    }

    pub(super) fn placed(&self) -> usize {
        self.placements.len()
    }

    pub(super) fn withdraw(&mut self, key: &PodKey) {
        self.nominees.extend(self.view.preemption.take_nominee(key));
    }

    pub(super) fn place(&mut self, pod: PodInfo) {
        self.withdraw(&pod.key);
        self.view.put_pod(pod.clone());
        self.placements.push(pod);
    }

    fn rank(&self, pod: &PodInfo) -> Option<i64> {
        (self.policy.as_ref()?.rank)(pod)
    }

    pub(super) fn clear_leaving(&mut self, node: &str) {
        let pods = self.view.node(node).into_iter().flat_map(|state| state.pods.values());
        let keys: Vec<PodKey> = pods.filter(|pod| self.rank(pod) == Some(LEAVING)).map(|pod| pod.key.clone()).collect();
        for key in &keys {
            self.evict(key);
        }
    }

    /// Takes the holders of devices that span nodes off the view: those that leave anyway, and with `evicts` the least important
    /// of the others, of which [`Self::finish`] puts back the needless ones. Returns whether there were any.
    pub(super) fn clear_distant_holders(&mut self, pod: &PodInfo, evicts: bool) -> bool {
        if !pod.awaits_devices() || !self.view.devices.span_nodes() {
            return false;
        }
        let ranked = |key: &PodKey| Some((self.rank(self.view.placed(key)?)?, key.clone()));
        let mut holders: Vec<(i64, PodKey)> = self.view.devices.distant_holders().filter_map(ranked).collect();
        holders.retain(|(rank, key)| (evicts || *rank == LEAVING) && self.placements.iter().all(|own| own.key != *key));
        holders.sort();
        for (rank, key) in holders.iter().take(MAX_DISTANT_VICTIMS) {
            let (Some(policy), Some(holder)) = (&self.policy, self.view.placed(key)) else { continue };
            if *rank == LEAVING || policy.allows(&policy.whole(self.view, &[holder])) {
                self.evict(key);
            }
        }
        !holders.is_empty()
    }

    /// Takes the pod and its companions off the view, and spends their budgets so that the next choice sees that.
    pub(super) fn evict(&mut self, key: &PodKey) {
        let (Some(policy), Some(pod)) = (&mut self.policy, self.view.placed(key)) else { return };
        let all = if (policy.rank)(pod) == Some(LEAVING) { vec![pod] } else { policy.whole(self.view, &[pod]) };
        let keys: Vec<PodKey> = all.into_iter().map(|pod| pod.key.clone()).collect();
        let mut unit = Vec::new();
        for key in keys {
            let Some(pod) = self.view.remove_pod(&key) else { continue };
            if (policy.rank)(&pod) == Some(LEAVING) {
                self.leaving.push(pod);
                continue;
            }
            if policy.spends_budgets && self.view.preemption.budgets_of(&pod).next().is_some() {
                self.budgets.get_or_insert_with(|| self.view.preemption.budgets.clone());
                self.view.preemption.spend_budgets(&pod);
            }
            policy.spend(&pod, 1);
            unit.push(pod);
        }
        self.evicted.extend((!unit.is_empty()).then_some(unit));
    }

    /// None unless the deficit can be covered, and every placement then passes the filters.
    pub(super) fn finish(&mut self) -> Option<Plan> {
        if self.policy.is_some() {
            while self.policy.as_ref().is_some_and(Policy::has_deficit) {
                let key = self.best_spare()?;
                self.evict(&key);
            }
            if !self.holds(None) {
                return None;
            }
            // A victim may matter beyond its node in ways that `prune` does not foresee, as by a shared device.
            if self.prune() && !self.holds(None) {
                return None;
            }
        }
        Some(Plan { placements: self.placements.clone(), victims: self.evicted.concat() })
    }

    /// Of the least important pods, the one whose eviction covers most of the deficit for each pod that it costs.
    fn best_spare(&self) -> Option<PodKey> {
        let policy = self.policy.as_ref()?;
        let quota = policy.quota.as_ref()?;
        let rate = |key: &PodKey| {
            let pod = self.view.placed(key)?;
            let all = policy.whole(self.view, &[pod]);
            let (mut covered, mut size) = (0, 0);
            for (at, deficit) in quota.deficit.iter().enumerate().filter(|(_, deficit)| **deficit > 0) {
                let amounts = all.iter().filter_map(|pod| (quota.amounts)(&pod.key).get(at));
                let part = amounts.map(|amount| i128::from(*amount)).sum::<i128>() * 1_000_000 / i128::from(*deficit);
                (covered, size) = (covered + part.min(1_000_000), size + part);
            }
            let is_protected = victims::protected(self.view, policy, &all).contains(&true);
            let cost = (is_protected, (policy.rank)(pod)?, Reverse(covered / i128::try_from(all.len()).ok()?), size);
            (covered > 0 && policy.allows(&all)).then_some(cost)
        };
        let rated = quota.spare.iter().filter_map(|key| Some((rate(key)?, *key)));
        rated.min_by_key(|(cost, _)| *cost).map(|(_, key)| key.clone())
    }

    /// Whether the placements, or those on these nodes, pass the filters one after the other.
    fn holds(&mut self, nodes: Option<&BTreeSet<&str>>) -> bool {
        let some = || self.placements.iter().filter(|pod| nodes.is_none_or(|nodes| nodes.contains(&*pod.node_name)));
        for placed in some() {
            self.view.remove_pod(&placed.key);
        }
        let mut holds = true;
        for placed in some() {
            if holds {
                let pending = PodInfo { node_name: String::new(), ..placed.clone() };
                let (cycle, node) = (CycleState::new(self.view, &pending), self.view.node_ref(&placed.node_name));
                holds = cycle.pre_filter().is_none() && node.is_some_and(|node| cycle.filter(node).is_none());
            }
            self.view.put_pod(placed.clone());
        }
        holds
    }

    /// Puts back the victims that others have made needless, the most important first. Returns whether there were any.
    fn prune(&mut self) -> bool {
        let count = self.evicted.len();
        if count < 2 {
            return false;
        }
        let reaches_beyond_node =
            |pod: &PodInfo| !pod.affinity.is_empty() || !pod.spread.is_empty() || !pod.claims.is_empty();
        let are_entangled = self.placements.iter().any(reaches_beyond_node)
            || (self.placements.iter().any(PodInfo::awaits_devices) && self.view.devices.span_nodes());
        let mut units = std::mem::take(&mut self.evicted);
        units.sort_by_cached_key(|unit| Reverse((self.rank(&unit[0]), unit.len())));
        let mut rechecks = 0;
        for unit in units {
            let is_local = !are_entangled && !unit.iter().any(reaches_beyond_node);
            rechecks += if is_local { unit.len() } else { self.placements.len() };
            if rechecks > MAX_RECHECKS || !self.can_stay(&unit, is_local) {
                self.evicted.push(unit);
            }
        }
        self.evicted.len() < count
    }

    /// If so, the unit is back on the view.
    fn can_stay(&mut self, unit: &[PodInfo], is_local: bool) -> bool {
        for pod in unit {
            self.policy.iter_mut().for_each(|policy| policy.spend(pod, -1));
            self.view.put_pod(pod.clone());
        }
        let nodes = unit.iter().map(|pod| pod.node_name.as_str()).collect();
        if !self.policy.as_ref().is_some_and(Policy::has_deficit) && self.holds(is_local.then_some(&nodes)) {
            return true;
        }
        for pod in unit {
            self.policy.iter_mut().for_each(|policy| policy.spend(pod, 1));
            self.view.remove_pod(&pod.key);
        }
        false
    }
}
