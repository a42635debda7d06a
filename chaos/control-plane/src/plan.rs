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
const FAULTS_MIN: u64 = 4;
const FAULTS_MAX: u64 = 9;
/// A fault lasts at least for one of these, and up to the spread longer.
const SHORT: Duration = Duration::from_millis(200);
const LONG: Duration = NODE_GRACE.saturating_add(Duration::from_secs(6));
const DURATION_SPREAD: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Plan {
    pub seed: u64,
    pub workloads: BTreeSet<Workload>,
    /// The most that one event of a watch is delayed on its way to the leader's scheduler and controllers.
    pub(crate) watch_delay: Duration,
    pub(crate) faults: Vec<Planned>,
}

/// What users do. A seed has about half of those of a single cluster, or [`Workload::Federation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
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
        let mut kinds: Vec<FaultKind> = FaultKind::ALL.into();
        kinds.retain(|kind| *kind != FaultKind::IsolateCluster);
        if is_federated {
            workloads.insert(Workload::Federation);
        } else {
            workloads.extend(Workload::OPTIONAL.into_iter().filter(|_| random.below(2) == 0));
        }
        // Ordinals and Leases are tested only where a running pod is replaced elsewhere, which chance seldom brings.
        let has_ordinals = workloads.contains(&Workload::StatefulSet);
        let needed =
            is_federated.then_some(FaultKind::IsolateCluster).or(has_ordinals.then_some(FaultKind::IsolateNode));
        let count = FAULTS_MIN + random.below(FAULTS_MAX - FAULTS_MIN + 1);
        let planned = |(number, kind): (usize, FaultKind)| {
            let at = up_to(&random, ACTIVE * 3 / 4);
            match needed.filter(|_| number == 0) {
                Some(kind) => Planned { number, kind, at, lasts: LONG + up_to(&random, DURATION_SPREAD) },
                None => Planned { number, kind, at, lasts: kind.duration(&random) },
            }
        };
        let faults = (0..count).map(|_| *pick(&random, &kinds)).enumerate().map(planned).collect();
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
        self.workloads.contains(&Workload::Federation)
    }

    pub(crate) fn random(&self, part: &str) -> Random {
        stream(self.seed, part)
    }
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
