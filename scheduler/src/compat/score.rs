//! The score plugins, for any `NodeState`.

use super::pod::PodInfo;
use super::view::{Detached, NodeState, View};
use crate::profile;
use crate::score::PLUGINS;
use crate::view::NodeRef;

/// A rule: its name upstream, its weight, and the raw scores of all feasible nodes at once, since some rules compare
/// nodes with each other.
#[deprecated(note = "internal to the scheduler; `why` shows the scores")]
#[derive(Clone, Copy, Debug)]
pub struct Score {
    pub name: &'static str,
    pub weight: i64,
    pub rate: fn(&View, &PodInfo, &[&NodeState]) -> Vec<i64>,
}

#[deprecated(note = "internal to the scheduler; `why` shows the scores")]
pub const SCORES: [Score; 7] =
    [score::<0>(), score::<1>(), score::<2>(), score::<3>(), score::<4>(), score::<5>(), score::<6>()];

const fn score<const AT: usize>() -> Score {
    Score { name: PLUGINS[AT].name, weight: PLUGINS[AT].weight, rate: rate::<AT> }
}

fn rate<const AT: usize>(view: &View, pod: &PodInfo, nodes: &[&NodeState]) -> Vec<i64> {
    with_rows(view, nodes, |nodes| (PLUGINS[AT].score)(&view.inner, &pod.successor(), nodes))
}

/// The weighted sum for each node.
#[deprecated(note = "internal to the scheduler; `why` shows the scores")]
pub fn totals(view: &View, pod: &PodInfo, nodes: &[&NodeState]) -> Vec<i64> {
    with_rows(view, nodes, |nodes| profile::DEFAULT.score(&view.inner, &pod.successor(), nodes))
}

fn with_rows(view: &View, nodes: &[&NodeState], score: impl FnOnce(&[NodeRef<'_>]) -> Vec<i64>) -> Vec<i64> {
    let nodes: Vec<_> = nodes.iter().map(|state| Detached::new(view, state)).collect();
    score(&nodes.iter().map(Detached::node_ref).collect::<Vec<_>>())
}
