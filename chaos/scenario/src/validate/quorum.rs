//! Whether any choice of targets, and any overlap of parallel steps, leaves a cluster without a majority of its members.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::spec::step::{Action, Fault, Step};
use crate::spec::topology::Topology;
use crate::yaml::{Checked, refuse};

/// A member this slow, or behind a link this bad, counts as unavailable.
const SEVERE_DELAY: Duration = Duration::from_secs(1);
const SEVERE_LOSS: f64 = 0.5;

/// The sets of members that can be unavailable at one time, each with the line of a fault that contributes. Every set is a
/// minority of at most seven members, which bounds their number.
type Outages = Vec<(BTreeSet<usize>, usize)>;

pub(super) fn check(steps: &[Step], topology: &Topology) -> Checked<()> {
    for (cluster, name) in topology.clusters.iter().enumerate() {
        let group = Group { topology, name, members: topology.members(cluster).into_iter().collect() };
        group.one_at_a_time(steps)?;
    }
    Ok(())
}

struct Group<'a> {
    topology: &'a Topology,
    name: &'a str,
    members: BTreeSet<usize>,
}

impl Group<'_> {
    fn one_at_a_time(&self, steps: &[Step]) -> Checked<Outages> {
        self.tolerated(steps.iter().map(|step| self.outages(step)).collect::<Checked<Vec<_>>>()?.concat())
    }

    fn outages(&self, step: &Step) -> Checked<Outages> {
        match step {
            Step::Wait(_) | Step::Task(_) => Ok(Vec::new()),
            Step::ApiFault(_, steps) => self.one_at_a_time(steps),
            Step::Fault(fault) => {
                self.tolerated(self.unavailable(fault).into_iter().map(|set| (set, fault.line)).collect())
            }
            Step::Sequence(steps) | Step::Random { choices: steps, .. } => self.one_at_a_time(steps),
            Step::Parallel(steps) => steps.iter().try_fold(Vec::new(), |earlier: Outages, step| {
                let own = self.outages(step)?;
                let both =
                    own.iter().flat_map(|(one, line)| earlier.iter().map(move |(other, _)| (one | other, *line)));
                self.tolerated([both.collect(), earlier.clone(), own.clone()].concat())
            }),
        }
    }

    fn tolerated(&self, mut outages: Outages) -> Checked<Outages> {
        outages.sort();
        outages.dedup_by(|one, other| one.0 == other.0);
        let total = self.members.len();
        let Some((down, line)) = outages.iter().find(|(down, _)| down.len() * 2 >= total) else { return Ok(outages) };
        let cluster = if self.name.is_empty() { "the cluster" } else { self.name };
        let count = down.len();
        refuse(
            *line,
            format!(
                "this can take {count} of {total} members of {cluster}, and so its quorum; if you mean that, set `allowQuorumLoss: true`"
            ),
        )
    }

    fn unavailable(&self, fault: &Fault) -> Vec<BTreeSet<usize>> {
        let members_in = |sets: Vec<Vec<usize>>| -> Vec<BTreeSet<usize>> {
            sets.into_iter().map(|set| &set.into_iter().collect() & &self.members).collect()
        };
        let targets = members_in(fault.target.candidates(self.topology).unwrap_or_default());
        match fault.action {
            Action::Kill | Action::Stop | Action::Pause | Action::FullDisk | Action::Partial(_) => targets,
            Action::SlowDisk(by) if by >= SEVERE_DELAY => targets,
            Action::Upgrade => targets.iter().flatten().map(|member| BTreeSet::from([*member])).collect(),
            Action::Delay { by, jitter } if by + jitter < SEVERE_DELAY => Vec::new(),
            Action::Loss(rate) if rate < SEVERE_LOSS => Vec::new(),
            _ if fault.impairs_all_links() => targets,
            action if action.is_network() => {
                let peers =
                    fault.peer.as_ref().map(|peer| members_in(peer.candidates(self.topology).unwrap_or_default()));
                let peers = peers.unwrap_or_else(|| vec![self.members.clone()]);
                // The larger side of a cut goes on.
                let smaller =
                    |side: &BTreeSet<usize>, peer| std::cmp::min_by_key(side.clone(), peer - side, BTreeSet::len);
                targets.iter().flat_map(|side| peers.iter().map(move |peer| smaller(side, peer))).collect()
            }
            _ => Vec::new(),
        }
    }
}
