//! Required pod affinity and anti-affinity, in both directions: the pod's own terms, and those of placed pods.

use std::collections::BTreeMap;

use super::{Candidate, CycleState, Filter, Status};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::view::View;
use crate::view::row::Row;
use crate::view::symbol::Symbol;
use crate::view::tally::{Held, Query, Tally};

/// The pods that matter to one pod, by their domains.
#[derive(Clone, Debug)]
pub(super) struct Neighbours<'a> {
    /// For each of its affinity terms, the pods that all of them select.
    wanted: Vec<Tally>,
    /// For each of its anti-affinity terms, the pods that it selects.
    avoided: Vec<Tally>,
    /// The anti-affinity terms of placed pods that select it.
    repelling: Vec<&'a Held>,
    /// Hypothetical changes to those, by topology key and domain.
    repelling_changes: BTreeMap<(Symbol, Symbol), i64>,
}

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    let (neighbours, node) = (&cycle.neighbours, candidate.row);
    if !neighbours.affinity_holds(cycle, node) {
        return Some(Status::unresolvable(Filter::InterPod, "node(s) didn't match pod affinity rules"));
    }
    if neighbours.avoided.iter().any(|tally| tally.at(node).is_some_and(|count| count > 0)) {
        return Some(Status::unschedulable(Filter::InterPod, "node(s) didn't match pod anti-affinity rules"));
    }
    neighbours
        .is_repelled(node)
        .then(|| Status::unschedulable(Filter::InterPod, "node(s) didn't satisfy existing pods anti-affinity rules"))
}

impl<'a> Neighbours<'a> {
    pub(super) fn of(view: &'a View, pod: &PodInfo) -> Self {
        let (required, labels) = (&pod.affinity.required, view.namespace_labels(pod.namespace()));
        let wanted =
            required.iter().map(|term| Query::Terms { terms: required.clone(), key: term.topology_key.clone() });
        Self {
            wanted: wanted.map(|query| view.tally(query)).collect(),
            avoided: pod.affinity.required_anti.iter().map(|term| view.tally(Query::term(term))).collect(),
            repelling: view.held().filter(|held| held.weight.is_none() && held.term.matches(pod, labels)).collect(),
            repelling_changes: BTreeMap::new(),
        }
    }

    /// As if `other` were added to (1) or removed from (-1) `node`.
    pub(super) fn change(&mut self, view: &View, pod: &PodInfo, other: &PodInfo, node: &NodeInfo, delta: i64) {
        for tally in self.wanted.iter_mut().chain(&mut self.avoided) {
            tally.change(view, other, node, delta);
        }
        let labels = view.namespace_labels(pod.namespace());
        for term in other.affinity.required_anti.iter().filter(|term| term.matches(pod, labels)) {
            if let Some(domain) = node.labels.get(&term.topology_key) {
                let symbols = &view.names.labels;
                *self.repelling_changes.entry((symbols.get(&term.topology_key), symbols.get(domain))).or_default() +=
                    delta;
            }
        }
    }

    fn is_repelled(&self, node: &Row) -> bool {
        let placed = self.repelling.iter().map(|held| held.at(node));
        let changed = self.repelling_changes.iter().filter(|((key, domain), _)| node.label(*key) == Some(*domain));
        // No single count is negative, so their sum is positive exactly if one of them is.
        placed.chain(changed.map(|(_, delta)| *delta)).sum::<i64>() > 0
    }

    /// Every affinity term has a match in the node's domain. The first pod of a group that selects itself may be alone.
    fn affinity_holds(&self, cycle: &CycleState<'_>, node: &Row) -> bool {
        if self.wanted.iter().all(|tally| tally.at(node).is_some_and(|count| count > 0)) {
            return true;
        }
        let (pod, labels) = (cycle.pod, cycle.view.namespace_labels(cycle.pod.namespace()));
        self.wanted.iter().all(|tally| tally.at(node).is_some() && tally.total() == 0)
            && pod.affinity.required.iter().all(|term| term.matches(pod, labels))
    }
}
