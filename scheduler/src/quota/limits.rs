//! Disruption budgets, so that a reclaim does not begin with victims that a budget allows only in part.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::selector::LabelSelector;
use serde_json::Value;

use super::model::Pod;
use crate::api::key;
use crate::constraint::selector;
use crate::pod::PodKey;

#[derive(Debug, PartialEq)]
pub(super) struct Budget {
    key: PodKey,
    selector: LabelSelector,
    allowed: usize,
}

impl Budget {
    pub(super) fn from_json(budget: &Value) -> Option<Self> {
        let allowed = usize::try_from(budget["status"]["disruptionsAllowed"].as_u64().unwrap_or(0)).ok()?;
        Some(Self { key: key(budget), selector: selector(budget.pointer("/spec/selector")), allowed })
    }

    fn covers(&self, pod: &Pod) -> bool {
        pod.key.0 == self.key.0 && pod.labels.as_ref().is_some_and(|labels| self.selector.matches(labels))
    }
}

/// Where `victims` exceed a budget: its pods but the victims that it allows, by UID, each with the reason.
pub(super) fn over_budget(
    victims: &[Arc<Pod>],
    pods: &[Vec<Arc<Pod>>],
    budgets: &[Arc<Budget>],
) -> BTreeMap<String, String> {
    let mut protected = BTreeMap::new();
    for budget in budgets {
        let covered: Vec<&String> = victims.iter().filter(|pod| budget.covers(pod)).map(|pod| &pod.uid).collect();
        if covered.len() > budget.allowed {
            let ((namespace, name), allowed) = (&budget.key, budget.allowed);
            let why =
                format!("the disruption budget {namespace}/{name} allows {allowed} of {} evictions", covered.len());
            let spent: BTreeSet<&String> = covered.into_iter().take(allowed).collect();
            let others = pods.iter().flatten().filter(|pod| budget.covers(pod) && !spent.contains(&pod.uid));
            protected.extend(others.map(|pod| (pod.uid.clone(), why.clone())));
        }
    }
    protected
}
