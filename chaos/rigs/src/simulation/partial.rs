//! Partial faults of simulated members: among the planned faults to test safety, and alone to test liveness.

use std::time::Duration;

use futures::future::join_all;
use quorate_env::Random;
use quorate_lab::partial::PartialFault;
use quorate_raft_store::PartialFault as Impairment;

use super::host::{Group, Host};
use super::plan::Plan;
use crate::history::Fault;
use crate::liveness::{self, Probe};
use crate::recorder::Recorder;

/// The faults that can be simulated, with the network's part in each. A simulated member has no log and no file descriptors.
pub(super) const FAULTS: [(PartialFault, Option<Impairment>); 6] = [
    (PartialFault::DropInbound, Some(Impairment::Inbound)),
    (PartialFault::DropOutbound, Some(Impairment::Outbound)),
    (PartialFault::DropLarge, Some(Impairment::LargeMessages)),
    (PartialFault::BlockRuntime, Some(Impairment::BlockedRuntime)),
    (PartialFault::HangApply, Some(Impairment::HungApply)),
    (PartialFault::HangDisk, None),
];

/// The most by which earlier faults may lengthen the bound, as docs/cluster/high-availability.md says.
const AFTER_FAULTS: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT: Duration = Duration::from_millis(100);
const WRITE_TIMEOUT_COMMITS: u32 = 5;
/// Outlasts the hand-over, so that a faulty member that disturbs its successor is noticed.
const HOLD: Duration = Duration::from_secs(4);
/// For a member that was faulty to catch up, and to count as sound again.
const SETTLE: Duration = Duration::from_secs(3);
const OVERLAPPING_FAULTS: usize = 2;
const OVERLAPPING_MAX_PAUSE_MS: u64 = 1000;
const OVERLAPPING_MAX_HOLD_MS: u64 = 3500;

pub(super) struct PartialNemesis<'a> {
    pub(super) plan: &'a Plan,
    pub(super) group: &'a Group,
    pub(super) recorder: &'a Recorder,
    pub(super) random: Random,
}

impl PartialNemesis<'_> {
    /// Runs beside the planned faults, which may leave no majority.
    pub(super) async fn overlap(&self) {
        let sleep_up_to = |millis| self.recorder.clock().sleep(Duration::from_millis(self.random.below(millis)));

        for _ in 0..OVERLAPPING_FAULTS {
            sleep_up_to(OVERLAPPING_MAX_PAUSE_MS).await;
            let host = &self.group.hosts[self.target()];
            self.with_fault(host, async |_| sleep_up_to(OVERLAPPING_MAX_HOLD_MS).await).await;
        }
    }

    /// Runs while no other fault is active. One time in three a second fault follows, usually of the new leader.
    pub(super) async fn check_liveness(&self) -> Result<(), String> {
        let commit = self.plan.commit_time();
        let timeout = WRITE_TIMEOUT + commit * WRITE_TIMEOUT_COMMITS;
        let rounds = if self.random.below(3) == 0 { 2 } else { 1 };

        for _ in 0..rounds {
            self.recorder.clock().sleep(SETTLE).await;
            // The faults before can have lengthened the timers, for up to a minute.
            let bound = liveness::bound(commit) + self.group.extra_election_timeout().min(AFTER_FAULTS);
            let target = self.target();
            let host = &self.group.hosts[target];

            let write_through_others = async |fault| {
                let mut probes = Probe::for_each(self.group.members(), timeout, "", self.recorder);
                probes.remove(target);

                let start = self.recorder.now();
                let gaps = join_all(probes.iter().map(|probe| probe.check(start + HOLD, bound))).await;
                tracing::info!(%fault, member = host.name, ?gaps, "longest gaps between writes");

                let checked = gaps.into_iter().try_for_each(|gap| gap.map(drop));
                checked.map_err(|gap| format!("{gap}, with only {fault} of {} from {start:.3?}", host.name))
            };
            self.with_fault(host, write_through_others).await?;
        }

        Ok(())
    }

    /// Usually the leader.
    fn target(&self) -> usize {
        let any = self.index_below(self.group.hosts.len());
        self.group.leader().filter(|_| self.random.below(4) > 0).unwrap_or(any)
    }

    fn index_below(&self, length: usize) -> usize {
        usize::try_from(self.random.below(length as u64)).unwrap_or_default()
    }

    /// Draws a fault, and holds it while `during` runs.
    async fn with_fault<T>(&self, host: &Host, during: impl AsyncFnOnce(PartialFault) -> T) -> T {
        let (fault, impairment) = FAULTS[self.index_below(FAULTS.len())];
        let set_active = |is_active: bool| match impairment {
            Some(impairment) => self.group.network.impair(&host.address, is_active.then_some(impairment)),
            None => host.set_stalled(is_active),
        };

        // A process that hangs cannot shut down, so restarts wait. Those of a member behind a firewall do not.
        let machine = host.machine.lock().await;
        let evidence = machine.running.as_ref().map(|running| format!("{fault}: {}", running.role()));
        let hangs = matches!(fault, PartialFault::BlockRuntime | PartialFault::HangApply | PartialFault::HangDisk);
        let _machine = hangs.then_some(machine);

        let start = self.recorder.now();
        tracing::info!(%fault, member = host.name, ?start, "injecting");
        set_active(true);
        let outcome = during(fault).await;
        set_active(false);

        let members = vec![host.name.clone()];
        let end = self.recorder.now();
        self.recorder.named_fault(fault, Fault { kind: liveness::kind_of(fault), members, start, end, evidence });
        outcome
    }
}
