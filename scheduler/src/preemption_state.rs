//! What preemption needs beyond the placement of pods: disruption budgets, start times, nominations and the room
//! that a waiting gang collects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use quorate_api::selector::LabelSelector;
use serde_json::Value;

use crate::constraint::selector;
use crate::gang::Lifetime;
use crate::pod::{PodInfo, PodKey};

/// A PodDisruptionBudget.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    selector: LabelSelector,
    pub(crate) allowed: i64,
    /// Pods whose disruption `allowed` already accounts for.
    disrupted: BTreeSet<String>,
}

impl Budget {
    pub(crate) fn from_json(budget: &Value) -> Self {
        let disrupted = budget["status"]["disruptedPods"].as_object().into_iter().flatten();
        Self {
            selector: selector(budget.pointer("/spec/selector")),
            allowed: budget["status"]["disruptionsAllowed"].as_i64().unwrap_or(0),
            disrupted: disrupted.map(|(name, _)| name.clone()).collect(),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct PreemptionState {
    pub(crate) budgets: BTreeMap<PodKey, Budget>,
    pub(crate) started: BTreeMap<PodKey, Timestamp>,
    /// Of the pods that end by themselves.
    pub(crate) lifetimes: BTreeMap<PodKey, Lifetime>,
    /// The members of the gang that collects room, by node.
    pub(crate) collected: BTreeMap<String, Vec<PodInfo>>,
    /// Whether that room is closed to the pod that is being decided on.
    pub(crate) holds_collected: bool,
    /// Victims, from the decision on: the watch shows their deletion only later. Shared with a policy while the planner
    /// changes the view.
    pub(crate) victims: Arc<BTreeSet<PodKey>>,
    /// Pending pods for which room is being made, by node.
    nominees: BTreeMap<String, BTreeMap<PodKey, PodInfo>>,
    nominations: BTreeMap<PodKey, String>,
}

impl PreemptionState {
    /// The budgets that the pod's deletion would spend.
    pub(crate) fn budgets_of<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = (&'a PodKey, &'a Budget)> {
        let first = (pod.namespace().to_owned(), String::new());
        let in_namespace = self.budgets.range(first..).take_while(|(key, _)| key.0 == pod.namespace());
        in_namespace.filter(|(_, budget)| {
            budget.selector.matches(&*pod.labels) && !budget.disrupted.contains(&pod.key.1) && !self.is_leaving(pod)
        })
    }

    pub(crate) fn is_leaving(&self, pod: &PodInfo) -> bool {
        pod.deleting || self.victims.contains(&pod.key)
    }

    /// Spends the victim's budgets at once, so that the next preemptor does not count on them too.
    pub(crate) fn mark_victim(&mut self, pod: &PodInfo) {
        self.spend_budgets(pod);
        Arc::make_mut(&mut self.victims).insert(pod.key.clone());
    }

    /// The pod is no victim any more.
    pub(crate) fn spare(&mut self, key: &PodKey) {
        Arc::make_mut(&mut self.victims).remove(key);
    }

    pub(crate) fn spend_budgets(&mut self, pod: &PodInfo) {
        let spent: Vec<PodKey> = self.budgets_of(pod).map(|(key, _)| key.clone()).collect();
        for key in spent {
            self.budgets.entry(key).and_modify(|budget| budget.allowed -= 1);
        }
    }

    pub(crate) fn nomination(&self, key: &PodKey) -> Option<&str> {
        self.nominations.get(key).map(String::as_str)
    }

    /// The pods for which room on the node is held.
    pub(crate) fn nominees(&self, node: &str) -> impl Iterator<Item = &PodInfo> {
        let collected = if self.holds_collected { self.collected.get(node) } else { None };
        self.nominated(node).chain(collected.into_iter().flatten())
    }

    pub(crate) fn nominated(&self, node: &str) -> impl Iterator<Item = &PodInfo> {
        self.nominees.get(node).into_iter().flat_map(BTreeMap::values)
    }

    /// Each with its node.
    pub(crate) fn all_nominated(&self) -> impl Iterator<Item = (&PodInfo, &str)> {
        self.nominees.iter().flat_map(|(node, pods)| pods.values().map(move |pod| (pod, node.as_str())))
    }

    pub(crate) fn nominate(&mut self, pod: &PodInfo, node: &str) {
        self.withdraw(&pod.key);
        self.nominations.insert(pod.key.clone(), node.to_owned());
        self.nominees.entry(node.to_owned()).or_default().insert(pod.key.clone(), pod.clone());
    }

    /// Returns whether the pod had a nomination.
    pub(crate) fn withdraw(&mut self, key: &PodKey) -> bool {
        self.take_nominee(key).is_some()
    }

    /// Withdraws the nomination, and returns it with its node.
    pub(crate) fn take_nominee(&mut self, key: &PodKey) -> Option<(PodInfo, String)> {
        let node = self.nominations.remove(key)?;
        let nominees = self.nominees.get_mut(&node)?;
        let pod = nominees.remove(key)?;
        if nominees.is_empty() {
            self.nominees.remove(&node);
        }
        Some((pod, node))
    }
}
