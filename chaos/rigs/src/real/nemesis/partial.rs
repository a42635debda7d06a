//! Partial faults of a member. They come one at a time and beside no other fault, so the other members are a sound majority
//! that must go on acknowledging writes.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use futures::future::join_all;
use quorate_env::Random;
use quorate_lab::await_until::await_until;
use quorate_lab::interrupt;
use quorate_lab::partial::PartialFault;

use super::shuffled;
use crate::client::Member;
use crate::history::{Fault, Time};
use crate::liveness::{self, Probe};
use crate::real::cluster::Cluster;
use crate::recorder::Recorder;
use quorate_lab::disk::Disk;

/// Tells "late" from "never" on a busy machine. The simulation and `failover` hold the store to the strict bound.
const LIVENESS_BOUND: Duration = Duration::from_secs(45);
const WRITE_TIMEOUT: Duration = Duration::from_millis(1500);
/// A fault lasts until writes have resumed, and at least this long: briefly in the first round, which a short run consists of.
const FIRST_HOLD: Duration = Duration::from_millis(700);
const LATER_HOLD: Duration = Duration::from_secs(6);
const EVIDENCE_DEADLINE: Duration = Duration::from_secs(30);
/// The store suspects a common cause, and backs off, if every member fails in turn and the last has led for less than this.
const MIN_TENURE: Duration = Duration::from_millis(2500);

pub(crate) struct PartialNemesis<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) disks: &'a [Disk],
    pub(crate) members: &'a [Member],
    pub(crate) recorder: &'a Recorder,
}

impl PartialNemesis<'_> {
    /// Injects each of `faults` once, and then again until it is `until`. The target is the leader, unless that would
    /// make the store back off.
    pub(crate) fn run(&mut self, faults: &[PartialFault], until: Time, random: &Random) -> Result<()> {
        let order = shuffled(faults, random);
        let mut term = self.cluster.leader()?.term;
        let mut elections = Vec::new();

        for (count, fault) in order.iter().cycle().enumerate() {
            let is_first_round = count < order.len();
            if !is_first_round && self.recorder.now() >= until {
                break;
            }

            interrupt::check()?;
            let leader = self.cluster.leader()?;
            if leader.term != term {
                term = leader.term;
                elections.push(self.recorder.now());
            }

            // The successor that a long fault brings has led for long enough when that fault ends.
            let is_new =
                count <= order.len() && elections.last().is_some_and(|at| self.recorder.now() < *at + MIN_TENURE);
            let spares_leader = is_new && elections.len() + 1 >= self.members.len();
            let target = (leader.index + usize::from(spares_leader)) % self.members.len();
            let role = if spares_leader { "a follower" } else { "the leader" };

            let hold = if is_first_round { FIRST_HOLD } else { LATER_HOLD };
            self.inject(*fault, target, role, hold).with_context(|| format!("{fault} of {role}"))?;
        }

        Ok(())
    }

    fn inject(&mut self, fault: PartialFault, target: usize, role: &str, hold: Duration) -> Result<()> {
        let mut probes =
            Probe::for_each(self.members.to_vec(), WRITE_TIMEOUT, &liveness::padding(fault), self.recorder);
        let members = vec![probes.remove(target).member.name];

        let start = self.recorder.now();
        let injected = self.cluster.impair(target, fault, self.disks.get(target))?;
        let until = self.recorder.now() + hold;
        let gaps =
            self.cluster.handle.block_on(join_all(probes.iter().map(|probe| probe.check(until, LIVENESS_BOUND))));
        let evidence = await_until("the fault to take effect", EVIDENCE_DEADLINE, || injected.evidence())?;
        injected.heal()?;

        // A member that cannot open a file of its database may exit.
        if fault == PartialFault::ExhaustFiles && !self.cluster.members[target].process.is_running() {
            tracing::info!(?members, "exited without free file descriptors; restarting it");
            self.cluster.launch(target)?;
        }

        let end = self.recorder.now();
        tracing::info!(kind = %fault, ?members, role, evidence, "from {start:.1?} to {end:.1?}, gaps between writes {gaps:.1?}");
        let evidence = Some(format!("{fault} of {role}: {evidence}"));
        self.recorder.named_fault(fault, Fault { kind: liveness::kind_of(fault), members, start, end, evidence });

        gaps.into_iter().try_for_each(|gap| gap.map(drop)).map_err(|violation| anyhow!(violation))?;
        self.cluster.await_serving(target)
    }
}
