//! What the pod requests must be free.

use quorate_api::requests::{CPU, MEMORY};

use super::{Candidate, CycleState, Filter, Status};
use crate::pod::PodInfo;
use crate::view::row::Amounts;

/// A pod's requests, taken apart once for a decision.
#[derive(Clone, Debug)]
pub(super) struct Requests<'a> {
    common: Amounts,
    others: Vec<(&'a str, i64)>,
}

impl<'a> Requests<'a> {
    pub(super) fn of(pod: &'a PodInfo) -> Self {
        let others = pod.requests.iter().filter(|(name, wanted)| *wanted > 0 && ![CPU, MEMORY].contains(name));
        Self { common: Amounts::of(&pod.requests), others: others.collect() }
    }
}

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    let (Requests { common, others }, whole) = (&cycle.requests, candidate.row.allocatable);
    let mut status = Status { rule: Filter::Resources, reasons: Vec::new(), is_resolvable: true };
    if candidate.free_pods < 1 {
        status.reasons.push("Too many pods".to_owned());
    }
    let mut check = |name: &str, wanted: i64, free: i64, allocatable: i64| {
        if wanted > 0 && wanted > free {
            status.reasons.push(["Insufficient ", name].concat());
            // What an empty node would not have either, no other pod can make room for.
            status.is_resolvable &= wanted <= allocatable;
        }
    };
    check(CPU, common.cpu, candidate.free.cpu, whole.cpu);
    check(MEMORY, common.memory, candidate.free.memory, whole.memory);
    let is_claimed = |name| cycle.devices.as_ref().is_some_and(|own| own.demand.provides(name, candidate.node()));
    for (name, wanted) in others.iter().filter(|(name, _)| !is_claimed(name)) {
        check(name, *wanted, candidate.free_of(name), candidate.node().allocatable.get(name));
    }
    (!status.reasons.is_empty()).then_some(status)
}
