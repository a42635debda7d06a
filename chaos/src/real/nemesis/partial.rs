//! Partial faults of the leader. They come one at a time and beside no other fault, so the other members are a sound majority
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
use crate::real::disk::Disk;
use crate::recorder::Recorder;

/// Tells "late" from "never" on a busy machine. The simulation and `failover` hold the store to the strict bound.
const LIVENESS_BOUND: Duration = Duration::from_secs(45);
const WRITE_TIMEOUT: Duration = Duration::from_millis(1500);
/// A fault lasts until writes have resumed, and at least this long: briefly in the first round, which a short run consists of.
const FIRST_HOLD: Duration = Duration::from_millis(300);
const LATER_HOLD: Duration = Duration::from_secs(6);
const EVIDENCE_DEADLINE: Duration = Duration::from_secs(30);

pub(crate) struct PartialNemesis<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) disks: &'a [Disk],
    pub(crate) members: &'a [Member],
    pub(crate) recorder: &'a Recorder,
}

impl PartialNemesis<'_> {
    /// Injects each of `faults` once, and then again until it is `until`.
    pub(crate) fn run(&mut self, faults: &[PartialFault], until: Time, random: &Random) -> Result<()> {
        let order = shuffled(faults, random);

        for (count, fault) in order.iter().cycle().enumerate() {
            let is_first_round = count < order.len();
            if !is_first_round && self.recorder.now() >= until {
                break;
            }

            interrupt::check()?;
            let hold = if is_first_round { FIRST_HOLD } else { LATER_HOLD };
            self.inject(*fault, hold).with_context(|| format!("{fault} of the leader"))?;
        }

        Ok(())
    }

    fn inject(&mut self, fault: PartialFault, hold: Duration) -> Result<()> {
        let leader = self.cluster.leader()?;
        let mut probes =
            Probe::for_each(self.members.to_vec(), WRITE_TIMEOUT, &liveness::padding(fault), self.recorder);
        let members = vec![probes.remove(leader.index).member.name];

        let start = self.recorder.now();
        let injected = self.cluster.impair(leader.index, fault, self.disks.get(leader.index))?;
        let until = self.recorder.now() + hold;
        let gaps =
            self.cluster.handle.block_on(join_all(probes.iter().map(|probe| probe.check(until, LIVENESS_BOUND))));
        let evidence = await_until("the fault to take effect", EVIDENCE_DEADLINE, || injected.evidence())?;
        injected.heal()?;

        // A member that cannot open a file of its database may exit.
        if fault == PartialFault::ExhaustFiles && !self.cluster.members[leader.index].process.is_running() {
            tracing::info!(?members, "exited without free file descriptors; restarting it");
            self.cluster.launch(leader.index)?;
        }

        let end = self.recorder.now();
        tracing::info!(kind = %fault, ?members, evidence, "from {start:.1?} to {end:.1?}, gaps between writes {gaps:.1?}");
        let evidence = Some(format!("{fault}: {evidence}, it led term {}", leader.term));
        self.recorder.named_fault(fault, Fault { kind: liveness::kind_of(fault), members, start, end, evidence });

        gaps.into_iter().try_for_each(|gap| gap.map(drop)).map_err(|violation| anyhow!(violation))?;
        self.cluster.await_serving(leader.index)
    }
}
