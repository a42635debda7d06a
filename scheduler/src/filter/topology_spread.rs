//! Hard topology spread constraints (KEP-895): the difference between the fullest choice and the emptiest domain must
//! stay within `maxSkew`.

use super::{Candidate, CycleState, Filter, Status};
use crate::constraint::Spread;
use crate::pod::PodInfo;
use crate::view::View;
use crate::view::row::Row;
use crate::view::tally::{Query, Tally};

/// A hard constraint, and how many of its pods are in each eligible domain.
#[derive(Clone, Debug)]
pub(super) struct Count<'a> {
    constraint: &'a Spread,
    selects_itself: bool,
    pub(super) tally: Tally,
}

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    cycle.spread.iter().find_map(|count| count.filter(candidate.row))
}

/// The counts of the pod's hard constraints, over all nodes that have every one of their topology keys.
pub(super) fn counts<'a>(view: &View, pod: &'a PodInfo) -> Vec<Count<'a>> {
    let hard = || pod.spread.iter().filter(|constraint| constraint.hard);
    let count = |constraint: &'a Spread| {
        let keys = hard().map(|each| each.topology_key.clone()).collect();
        let tally = view.tally(Query::spread(constraint, pod, keys));
        Count { constraint, selects_itself: constraint.selector.matches(&*pod.labels), tally }
    };
    hard().map(count).collect()
}

impl Count<'_> {
    fn filter(&self, node: &Row) -> Option<Status> {
        let Some(count) = self.tally.at(node) else {
            return Some(Status::unresolvable(
                Filter::TopologySpread,
                "node(s) didn't match pod topology spread constraints (missing required label)",
            ));
        };
        let least = if self.tally.domains() < self.constraint.min_domains { 0 } else { self.tally.min() };
        (count + i64::from(self.selects_itself) - least > self.constraint.max_skew).then(|| {
            Status::unschedulable(Filter::TopologySpread, "node(s) didn't match pod topology spread constraints")
        })
    }
}
