//! A pod that names its node goes there or nowhere.

use super::{Candidate, Refusal, Situation};

pub(super) fn judge(situation: &Situation<'_>, candidate: &Candidate<'_>) -> Option<Refusal> {
    let named = &situation.pod.node_name;
    let other = !named.is_empty() && *named != candidate.node().name;
    other.then(|| Refusal::lasting("node(s) didn't match the requested node name"))
}
