//! The pod's device claims must be usable on the node, or be allocated there.

use std::sync::{Arc, OnceLock};

use super::{Candidate, CycleState, Filter, Status};
use crate::devices::{Budget, Demand, Failure, WhatIf};
use crate::pod::PodInfo;
use crate::view::View;

#[derive(Clone, Debug)]
pub(super) struct Needs<'a> {
    pub(super) demand: Demand<'a>,
    budget: Budget,
    /// A selector that fails on one device keeps the pod off all nodes, so that the mistake is noticed.
    pub(super) error: Arc<OnceLock<String>>,
}

impl<'a> Needs<'a> {
    pub(super) fn of(view: &'a View, pod: &'a PodInfo) -> Option<Self> {
        let mut demand = Demand::of(&view.devices, pod)?;
        let holds = |other: &PodInfo| other.priority >= pod.priority && other.key != pod.key && other.devices.is_some();
        let nominees = view.preemption.all_nominated().filter(|(other, _)| holds(other));
        demand.nominees = nominees.filter_map(|(other, node)| Some((other, &view.node(node)?.node))).collect();
        if !demand.nominees.is_empty() && !view.devices.span_nodes() {
            demand.nominees.clear();
        }
        Some(Self { demand, budget: Budget::default(), error: Arc::default() })
    }
}

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    let Needs { demand, budget, error } = cycle.devices.as_ref()?;
    if let Some(why) = error.get() {
        return Some(Status::unresolvable(Filter::Resources, why));
    }
    let what_if = WhatIf { removed: &candidate.removed, added: &candidate.added };
    Some(match demand.check(candidate.node(), what_if, budget).err()? {
        Failure::Invalid(why) => Status::unresolvable(Filter::Resources, error.get_or_init(|| why)),
        failure @ Failure::Taken(_) => Status::unschedulable(Filter::Resources, &failure.to_string()),
        failure => Status::unresolvable(Filter::Resources, &failure.to_string()),
    })
}
