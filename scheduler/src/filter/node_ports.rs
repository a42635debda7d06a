//! Host ports can be had once.

use super::{Candidate, Refusal, Situation};

pub(super) fn judge(situation: &Situation<'_>, candidate: &Candidate<'_>) -> Option<Refusal> {
    if situation.pod.host_ports.is_empty() {
        return None;
    }
    let mut taken = candidate.pods().flat_map(|other| &other.host_ports);
    let conflict = taken.any(|taken| situation.pod.host_ports.iter().any(|wanted| wanted.conflicts_with(taken)));
    conflict.then(|| Refusal::removable("node(s) didn't have free ports for the requested pod ports"))
}
