//! Hard topology spread constraints (KEP-895): the difference between the fullest choice and the emptiest domain must
//! stay within `maxSkew`.

use super::{Candidate, Refusal, Situation};
use crate::constraint::Spread;
use crate::pod::PodInfo;
use crate::tally::{Query, Tally};
use crate::view::View;
use crate::view::row::Row;

/// A hard constraint, and how many of its pods are in each eligible domain.
#[derive(Clone, Debug)]
pub(super) struct Count<'a> {
    constraint: &'a Spread,
    selects_itself: bool,
    pub(super) tally: Tally,
}

pub(super) fn judge(situation: &Situation<'_>, candidate: &Candidate<'_>) -> Option<Refusal> {
    situation.spread.iter().find_map(|count| count.objection(&candidate.row))
}

/// The counts of the pod's hard constraints, over all nodes that have every one of their topology keys.
pub(super) fn counts<'a>(view: &View, pod: &'a PodInfo) -> Vec<Count<'a>> {
    let hard = || pod.spread.iter().filter(|constraint| constraint.hard);
    let count = |constraint: &'a Spread| {
        let keys = hard().map(|each| each.topology_key.clone()).collect();
        let tally = view.tally(Query::spread(constraint, pod, keys));
        Count { constraint, selects_itself: constraint.selector.matches(&pod.labels), tally }
    };
    hard().map(count).collect()
}

impl Count<'_> {
    fn objection(&self, node: &Row) -> Option<Refusal> {
        let Some(count) = self.tally.at(node) else {
            return Some(Refusal::lasting(
                "node(s) didn't match pod topology spread constraints (missing required label)",
            ));
        };
        let least = if self.tally.domains() < self.constraint.min_domains { 0 } else { self.tally.min() };
        (count + i64::from(self.selects_itself) - least > self.constraint.max_skew)
            .then(|| Refusal::removable("node(s) didn't match pod topology spread constraints"))
    }
}

/// As upstream, a terminating pod does not count, and a selector of everything counts no pod.
pub(crate) fn is_selected(constraint: &Spread, namespace: &str, other: &PodInfo) -> bool {
    other.namespace() == namespace
        && !other.deleting
        && !constraint.selector.is_everything()
        && constraint.selector.matches(&other.labels)
}
