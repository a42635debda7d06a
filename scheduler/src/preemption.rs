//! Preemption: [`plan`] chooses the victims, and [`outlook`] says in upstream's words why there are none.

mod plan;
pub(crate) mod state;

use std::collections::BTreeMap;

pub use plan::{Plan, plan};
pub(crate) use plan::{is_waiting, plan_with};

use crate::filter::{Candidate, Objection, Situation};
use crate::view::NodeState;

const NEVER: &str = "not eligible due to preemptionPolicy=Never.";
const NOT_HELPFUL: &str = "Preemption is not helpful for scheduling";

/// What preemption has to say where something is in the way on every one of so many nodes.
pub fn outlook_everywhere(situation: &Situation<'_>, nodes: usize) -> String {
    if situation.pod.never_preempts {
        return NEVER.to_owned();
    }
    crate::schedule::unavailable(nodes, &BTreeMap::from([(NOT_HELPFUL.to_owned(), nodes)]))
}

/// What preemption has to say; nothing where it would help.
pub fn outlook(situation: &Situation<'_>, refused: &[(&NodeState, Objection)]) -> Option<String> {
    if situation.pod.never_preempts {
        return Some(NEVER.to_owned());
    }
    let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
    for (state, objection) in refused {
        let told =
            if objection.refusal.removable { without_victims(situation, state)? } else { vec![NOT_HELPFUL.to_owned()] };
        for reason in told {
            *reasons.entry(reason).or_default() += 1;
        }
    }
    Some(crate::schedule::unavailable(refused.len(), &reasons))
}

/// What still objects once every pod of lower priority has left the node; nothing if the pod would fit.
fn without_victims(situation: &Situation<'_>, state: &NodeState) -> Option<Vec<String>> {
    let mut victims = state.pods.values().filter(|other| other.priority < situation.pod.priority).peekable();
    if victims.peek().is_none() {
        return Some(vec!["No preemption victims found for incoming pod".to_owned()]);
    }
    let (mut situation, mut emptied) = (situation.clone(), Candidate::of(situation.view, state));
    for gone in victims {
        emptied.remove(gone);
        situation.remove(gone, &state.node);
    }
    situation.objection_to(&emptied).map(|objection| objection.refusal.reasons)
}
