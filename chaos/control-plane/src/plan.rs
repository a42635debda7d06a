//! What a seed chooses: the topology, the workloads, and the faults with their times.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use quorate_env::Random;

/// Faults begin, and users act, within this time.
pub(crate) const ACTIVE: Duration = Duration::from_secs(40);
/// How long a node may be silent before it is marked. Half of the default, which halves the runs.
pub(crate) const NODE_GRACE: Duration = Duration::from_secs(20);
/// One seed in this many has a hub and two member clusters.
const FEDERATED_EVERY: u64 = 5;
/// One more in this many has them, and adopts what a member already runs.
const ADOPTION_EVERY: u64 = 10;
const FIRST_ADOPTION: u64 = 7;
/// One seed in this many has a QuotaPool.
const RECLAIMS_EVERY: u64 = 3;
/// One seed in this many has device claims.
const DEVICES_EVERY: u64 = 4;
/// One seed in this many has undos.
const UNDO_EVERY: u64 = 3;
const FAULTS_MIN: u64 = 4;
const FAULTS_MAX: u64 = 9;
/// A fault lasts at least for one of these, and up to the spread longer.
const SHORT: Duration = Duration::from_millis(200);
const LONG: Duration = NODE_GRACE.saturating_add(Duration::from_secs(6));
/// Long enough for a hub that gives up on a move after a minute to show it.
const UNREADY: Duration = Duration::from_secs(64);
const DURATION_SPREAD: Duration = Duration::from_secs(10);
/// At least this many faults of a seed are drawn at random, however many are assigned to it.
const DRAWN_MIN: usize = 2;

/// Faults that take long or need a hub are assigned to seeds in turn, so that the first ten seeds have each of them.
/// The lengths have no common factor, so every combination occurs.
const STALLS: [Option<FaultKind>; 7] = {
    use FaultKind::{StallDisks, StallLeaseWatch, StallMembers};
    [Some(StallMembers), Some(StallLeaseWatch), None, Some(StallDisks), None, None, None]
};
const RESTORES: [Option<FaultKind>; 5] = {
    use FaultKind::{RestoreHub, RestoreHubUnconfirmed};
    [Some(RestoreHub), Some(RestoreHubUnconfirmed), None, Some(RestoreHub), None]
};
const DRAINS: [Option<FaultKind>; 9] = {
    use FaultKind::{Drain, DrainOntoUnready};
    [Some(DrainOntoUnready), Some(Drain), None, Some(Drain), Some(Drain), None, None, Some(DrainOntoUnready), None]
};
const OF_ADOPTION: [&[FaultKind]; 4] = {
    use FaultKind::{IsolateCluster, LoseNodes, RenameCluster};
    [&[RenameCluster, LoseNodes], &[RenameCluster], &[LoseNodes], &[IsolateCluster]]
};
const PARTIAL: [Option<FaultKind>; 11] = {
    use FaultKind::{BlockRuntime, DropInbound, DropLarge, DropOutbound, HangApply, LateAnswers};
    [
        None,
        Some(DropOutbound),
        Some(DropInbound),
        Some(LateAnswers),
        None,
        Some(DropLarge),
        Some(HangApply),
        None,
        Some(BlockRuntime),
        None,
        None,
    ]
};
/// Longer than the bound of the liveness check.
const PARTIAL_HOLD: Duration = Duration::from_secs(7);
/// This long after a fault, its members count as sound again.
pub(crate) const SETTLE: Duration = Duration::from_secs(4);

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub workloads: BTreeSet<Workload>,
    /// The most that one event of a watch is delayed on its way to the leader's scheduler and controllers.
    pub(crate) watch_delay: Duration,
    pub(crate) faults: Vec<Planned>,
}

/// What users do. A seed has about half of those of a single cluster, or some of those of a hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    /// Reads and writes of ConfigMaps through each member.
    Registers,
    /// Rolling updates of a Deployment behind a Service.
    Rollout,
    StatefulSet,
    DaemonSet,
    /// Simultaneous evictions under a PodDisruptionBudget.
    Evictions,
    /// More large pods than fit, and a second scheduler.
    Packing,
    Gang,
    Job,
    CronJob,
    /// Simultaneous creations under a ResourceQuota.
    Quota,
    /// Owners that are deleted and created again under the same name.
    Owners,
    /// An at-most-one Deployment and a divided one, on a hub.
    Federation,
    /// A Deployment on a hub, whose Placement is edited, mistyped and deleted.
    Moves,
    /// Beside [`Workload::Moves`]: a claim, and a custom resource and a StatefulSet that own claims in the members.
    Claims,
    /// A Deployment on a hub that is updated in two stages, once to a bad version.
    Stages,
    /// Jobs on a hub whose weights change, and a Deployment beyond the hub's quota.
    Tenants,
    /// A tenant of a QuotaPool takes back what another has borrowed.
    Reclaims,
    /// Two schedulers allocate the devices of one pool.
    Devices,
    /// Undos of a namespace whose StatefulSet has grown, and deletes the claims that it scales away.
    Undo,
    /// A hub adopts an application with data from a member, scales it under a quota, and moves it away and back.
    Adoption,
    /// Nodes are drained and replaced, a namespace is deleted and used again, or a hub's member clusters are paused.
    Administrator,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    KillMember,
    /// A graceful shutdown, as in a rolling restart.
    StopMember,
    PowerCutMember,
    /// Of all members and nodes in a member's zone.
    PowerCutZone,
    /// Of all members of a cluster.
    PowerCutMembers,
    PauseMember,
    IsolateMember,
    /// A zone is cut off from all other hosts.
    Partition,
    OneWayCut,
    Delay,
    Loss,
    SlowDisk,
    FullDisk,
    ClockJump,
    LeaderTransfer,
    Compaction,
    /// The leader's scheduler and controllers get no events of one resource.
    StalledWatch,
    RestartAgent,
    PauseAgent,
    IsolateNode,
    PowerCutNode,
    CrashContainer,
    /// A member cluster is cut off from its hub.
    IsolateCluster,
    /// A wall clock is wrong by an hour or by more than a year.
    ClockStep,
    /// All members of a cluster are paused for longer than a node's grace period.
    StallMembers,
    /// Their disks complete no sync for as long.
    StallDisks,
    /// The leader's controllers get no events of Leases for as long.
    StallLeaseWatch,
    /// An administrator drains a member cluster, and undoes it later.
    Drain,
    /// The same, while the nodes of the other cluster are cordoned.
    DrainOntoUnready,
    /// The hub is lost and restored from a backup, and an administrator confirms the restore.
    RestoreHub,
    /// The same without the confirmation.
    RestoreHubUnconfirmed,
    /// The other members' connections to a member are dropped. Its own work.
    DropInbound,
    /// A member's connections to the others are dropped. Theirs work.
    DropOutbound,
    /// A member's links carry heartbeats, but no work.
    DropLarge,
    /// The tasks of a member's store are blocked, except those of Raft.
    BlockRuntime,
    /// A member applies no committed entry.
    HangApply,
    /// The answers to a member's requests are held back across an election.
    LateAnswers,
    /// The member cluster with the adopted data leaves, and joins under another name.
    RenameCluster,
    /// All its nodes lose power for longer than their grace period.
    LoseNodes,
}

#[derive(Clone, Debug)]
pub(crate) struct Planned {
    /// Stays the same when other faults are left out.
    pub(crate) number: usize,
    pub(crate) kind: FaultKind,
    pub(crate) at: Duration,
    pub(crate) lasts: Duration,
}

impl Workload {
    const OPTIONAL: [Self; 10] = [
        Self::Rollout,
        Self::StatefulSet,
        Self::DaemonSet,
        Self::Evictions,
        Self::Packing,
        Self::Gang,
        Self::Job,
        Self::CronJob,
        Self::Quota,
        Self::Owners,
    ];
}

impl FaultKind {
    /// The basic kinds. [`FaultKind::all`] has every kind.
    pub const ALL: [Self; 23] = [
        Self::KillMember,
        Self::StopMember,
        Self::PowerCutMember,
        Self::PowerCutZone,
        Self::PowerCutMembers,
        Self::PauseMember,
        Self::IsolateMember,
        Self::Partition,
        Self::OneWayCut,
        Self::Delay,
        Self::Loss,
        Self::SlowDisk,
        Self::FullDisk,
        Self::ClockJump,
        Self::LeaderTransfer,
        Self::Compaction,
        Self::StalledWatch,
        Self::RestartAgent,
        Self::PauseAgent,
        Self::IsolateNode,
        Self::PowerCutNode,
        Self::CrashContainer,
        Self::IsolateCluster,
    ];

    pub fn all() -> impl Iterator<Item = Self> {
        let assigned: BTreeSet<Self> =
            STALLS.into_iter().chain(RESTORES).chain(DRAINS).chain(PARTIAL).flatten().collect();
        Self::ALL.into_iter().chain([Self::ClockStep]).chain(assigned).chain([Self::RenameCluster, Self::LoseNodes])
    }

    pub(crate) fn is_partial(self) -> bool {
        PARTIAL.contains(&Some(self))
    }

    pub(crate) fn is_stall(self) -> bool {
        STALLS.contains(&Some(self))
    }

    /// When a fault that was assigned to its seed begins, and how long it lasts. The longest begin early: they would
    /// otherwise prolong the run.
    fn assigned_times(self, random: &Random) -> (Duration, Duration) {
        let (latest, least) = match self {
            Self::IsolateNode | Self::IsolateCluster => (ACTIVE * 3 / 4, LONG),
            Self::DrainOntoUnready => return (Duration::ZERO, UNREADY),
            Self::Drain | Self::RestoreHub | Self::RestoreHubUnconfirmed => (ACTIVE / 2, ACTIVE / 4),
            Self::RenameCluster => (ACTIVE * 3 / 4, SHORT),
            Self::LoseNodes => (ACTIVE / 2, LONG),
            _ => (ACTIVE / 4, LONG),
        };
        (up_to(random, latest), least + up_to(random, DURATION_SPREAD))
    }

    /// Half of the faults that silence a node outlast its grace and its pods' tolerations.
    fn duration(self, random: &Random) -> Duration {
        use FaultKind::{IsolateNode, Partition, PauseAgent, PowerCutNode, PowerCutZone};
        let silences_node = matches!(self, IsolateNode | Partition | PauseAgent | PowerCutNode | PowerCutZone);
        let least = if silences_node && random.below(2) == 0 { LONG } else { SHORT };
        least + up_to(random, DURATION_SPREAD)
    }
}

impl Plan {
    pub fn of(seed: u64) -> Self {
        let random = stream(seed, "plan");
        let is_federated = seed % FEDERATED_EVERY == FEDERATED_EVERY - 1;
        let mut workloads = BTreeSet::from([Workload::Registers]);
        if seed % ADOPTION_EVERY == FIRST_ADOPTION {
            workloads = BTreeSet::from([Workload::Adoption]);
        } else if is_federated {
            if seed / FEDERATED_EVERY % 2 == 1 {
                workloads = BTreeSet::from([Workload::Moves, Workload::Claims]);
            } else {
                workloads.extend([Workload::Moves, Workload::Federation, Workload::Stages, Workload::Tenants]);
            }
        } else {
            workloads.extend(Workload::OPTIONAL.into_iter().filter(|_| random.below(2) == 0));
            workloads.extend(seed.is_multiple_of(RECLAIMS_EVERY).then_some(Workload::Reclaims));
            workloads.extend((seed % DEVICES_EVERY == 1).then_some(Workload::Devices));
            workloads.extend((seed % UNDO_EVERY == 1).then_some(Workload::Undo));
        }
        workloads.extend((stream(seed, "administrator").below(2) == 0).then_some(Workload::Administrator));
        let mut drawn = Vec::from(FaultKind::ALL);
        drawn.retain(|kind| *kind != FaultKind::IsolateCluster);
        drawn.push(FaultKind::ClockStep);
        let assigned = assigned(seed, &workloads);
        let count = usize::try_from(FAULTS_MIN + random.below(FAULTS_MAX - FAULTS_MIN + 1)).unwrap_or_default();
        let planned = |number: usize| {
            if let Some(&kind) = assigned.get(number) {
                let (at, lasts) = kind.assigned_times(&random);
                return Planned { number, kind, at, lasts };
            }
            let kind = *pick(&random, &drawn);
            Planned { number, kind, at: up_to(&random, ACTIVE * 3 / 4), lasts: kind.duration(&random) }
        };
        let mut faults: Vec<Planned> = (0..count.max(assigned.len() + DRAWN_MIN)).map(planned).collect();
        faults.extend(partial_fault(seed, &faults));
        Self { seed, workloads, watch_delay: Duration::from_millis(*pick(&random, &[0, 5, 40])), faults }
    }

    pub fn fault_count(&self) -> usize {
        self.faults.len()
    }

    /// The same without the faults of these numbers.
    pub fn without(mut self, numbers: &[usize]) -> Self {
        self.faults.retain(|fault| !numbers.contains(&fault.number));
        self
    }

    pub(crate) fn is_federated(&self) -> bool {
        self.workloads.contains(&Workload::Moves) || self.workloads.contains(&Workload::Adoption)
    }

    pub(crate) fn random(&self, part: &str) -> Random {
        stream(self.seed, part)
    }
}

/// The faults that a seed has for certain.
fn assigned(seed: u64, workloads: &BTreeSet<Workload>) -> Vec<FaultKind> {
    if workloads.contains(&Workload::Adoption) {
        let turn = usize::try_from(seed / ADOPTION_EVERY).unwrap_or_default();
        return OF_ADOPTION[turn % OF_ADOPTION.len()].to_vec();
    }

    let turn = |cycle: &[Option<FaultKind>], number: u64| {
        cycle[usize::try_from(number % cycle.len() as u64).unwrap_or_default()]
    };
    let of_hub = |cycle| turn(cycle, seed / FEDERATED_EVERY).filter(|_| workloads.contains(&Workload::Moves));
    // Ordinals and Leases are tested only where a running pod is replaced elsewhere, which chance seldom brings.
    let kinds = [
        workloads.contains(&Workload::Federation).then_some(FaultKind::IsolateCluster),
        workloads.contains(&Workload::StatefulSet).then_some(FaultKind::IsolateNode),
        turn(&STALLS, seed),
        of_hub(&RESTORES),
        of_hub(&DRAINS),
    ];
    kinds.into_iter().flatten().collect()
}

/// With an even seed it follows the other faults, so that liveness can be checked. Otherwise it overlaps with them.
fn partial_fault(seed: u64, others: &[Planned]) -> Option<Planned> {
    let kind = PARTIAL[usize::try_from(seed % PARTIAL.len() as u64).ok()?]?;
    let number = others.len();

    if seed.is_multiple_of(2) {
        // A restart takes a moment beyond the planned end of its fault.
        let at = others.iter().map(|fault| fault.at + fault.lasts).max()? + SETTLE + Duration::from_secs(1);
        return Some(Planned { number, kind, at, lasts: PARTIAL_HOLD });
    }

    let random = stream(seed, "partial");
    Some(Planned {
        number,
        kind,
        at: up_to(&random, ACTIVE * 3 / 4),
        lasts: PARTIAL_HOLD + up_to(&random, DURATION_SPREAD),
    })
}

/// Each part draws from a stream of its own, so that leaving one fault out changes as little as possible.
fn stream(seed: u64, part: &str) -> Random {
    let mut hasher = DefaultHasher::new();
    (seed, part).hash(&mut hasher);
    Random::seeded(hasher.finish())
}

pub(crate) fn up_to(random: &Random, most: Duration) -> Duration {
    Duration::from_micros(random.below(u64::try_from(most.as_micros()).unwrap_or(u64::MAX)))
}

/// `choices` must not be empty.
pub(crate) fn pick<'a, T>(random: &Random, choices: &'a [T]) -> &'a T {
    &choices[usize::try_from(random.below(choices.len() as u64)).unwrap_or_default()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_ten_seeds_have_every_workload_of_a_hub_every_assigned_fault_and_a_clock_step() {
        let plans: Vec<Plan> = (0..10).map(Plan::of).collect();
        let has = |kind: &FaultKind| plans.iter().flat_map(|plan| &plan.faults).any(|fault| fault.kind == *kind);
        let missing: Vec<FaultKind> = FaultKind::all().skip(FaultKind::ALL.len()).filter(|kind| !has(kind)).collect();
        assert_eq!(missing, []);
        for workload in [Workload::Federation, Workload::Moves, Workload::Claims, Workload::Stages, Workload::Adoption]
        {
            assert!(plans.iter().any(|plan| plan.workloads.contains(&workload)), "{workload:?}");
        }
    }
}
