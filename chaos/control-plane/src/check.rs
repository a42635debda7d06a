//! What must hold of a history. Each check is a pure function that returns its counterexamples.

mod api;
mod batch;
mod claims;
mod converged;
pub(crate) mod coverage;
mod data;
mod devices;
mod disruption;
mod fleet;
mod instances;
mod limits;
mod liveness;
mod moves;
mod nodes;
mod owners;
mod reclaims;
mod restore;
mod stages;
#[cfg(test)]
mod tests;

use std::fmt;

use crate::history::{Cluster, History};

/// Counterexamples that one check reports of one cluster; more are usually consequences of these.
const REPORTED_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Reads and lists show a committed state no older than their request, and acknowledged writes happen once.
    Linearizable,
    /// Each watch is the log in order, without gap or duplicate, and resumes where its client was.
    Watch,
    /// No two pods of one StatefulSet ordinal run at once.
    Ordinal,
    /// A pod is bound once and runs only there; one that is never restarted runs once.
    Binding,
    /// A Deployment stays within its surge, and a ReplicaSet within its replicas.
    Surge,
    /// A rollout leaves enough pods available.
    Availability,
    /// Evictions respect PodDisruptionBudgets.
    Budget,
    /// The pods of a node request no more than it has.
    Capacity,
    /// A gang is bound as a whole.
    Gang,
    /// A Job counts each of its pods once.
    JobCounts,
    /// A CronJob creates one Job for a slot.
    CronSlot,
    /// A quota holds in each cluster, and that of a hub for their sum.
    Quota,
    /// No object outlives its owners, and none is collected while one lives.
    Owners,
    /// An at-most-one workload never runs in two clusters at once.
    AtMostOne,
    /// After the faults all objects are as their specs ask, and say what the runtimes run.
    Converged,
    /// No task panics, no process fails by itself, and nothing runs outside the simulation's thread.
    Failure,
    /// No claim or volume is deleted unless a user deleted the claim, its template, or the template of its owner.
    Claims,
    /// A move between clusters never lowers the ready replicas below those of the template.
    Moves,
    /// No node whose agent is alive and connected is marked NotReady.
    LiveNodes,
    /// Until its restore is confirmed, a hub deletes and rolls back nothing in its members.
    Restore,
    /// No stage of a rollout starts before the one ahead is healthy.
    Stages,
    /// Every reclaim ends in its claimant's binding, unless the claimant or its node went away.
    Reclaim,
    /// No device is allocated to two claims at once.
    Devices,
    /// While one member has a partial fault and nothing else is wrong, writes through the others resume within a bound.
    Liveness,
    /// No pod starts on an empty or outdated claim while the data is in another cluster, unless a user allowed it.
    Data,
    /// A Job that a hub has placed runs in one cluster at a time, and completes once.
    RunsOnce,
    /// No subject that was removed from a binding, and no replaced data of a Secret, returns to a member.
    Rights,
}

impl Check {
    /// Each once for every function that makes it.
    pub fn all() -> impl Iterator<Item = Self> {
        OF_EACH_CLUSTER.map(|(check, _)| check).into_iter().chain(OF_THE_WHOLE.map(|(check, _)| check))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub check: Check,
    pub counterexample: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.check, self.counterexample)
    }
}

type OfCluster = fn(&Cluster) -> Vec<String>;
type OfHistory = fn(&History) -> Vec<String>;

const OF_EACH_CLUSTER: [(Check, OfCluster); 14] = [
    (Check::Linearizable, api::registers),
    (Check::Linearizable, api::lists),
    (Check::Watch, api::watches),
    (Check::Watch, api::resumptions),
    (Check::Surge, limits::surge),
    (Check::Availability, disruption::rollouts),
    (Check::Budget, disruption::budgets),
    (Check::Capacity, limits::capacity),
    (Check::Gang, batch::gangs),
    (Check::CronSlot, batch::cron_slots),
    (Check::Quota, limits::quota),
    (Check::Reclaim, reclaims::in_vain),
    (Check::Devices, devices::allocated_twice),
    (Check::Owners, owners::collected_too_early),
];

const OF_THE_WHOLE: [(Check, OfHistory); 20] = [
    (Check::RunsOnce, fleet::repeated_jobs),
    (Check::Quota, fleet::exceeded_quota),
    (Check::Rights, fleet::returned_rights),
    (Check::Owners, final_orphans),
    (Check::Owners, owners::wrongly_deleted),
    (Check::Ordinal, instances::ordinals),
    (Check::Binding, instances::bindings),
    (Check::JobCounts, batch::job_counts),
    (Check::AtMostOne, instances::at_most_one),
    (Check::Claims, claims::lost),
    (Check::Claims, claims::lost_volumes),
    (Check::Data, data::wrong_starts),
    (Check::Data, data::interruptions),
    (Check::Moves, moves::shortfalls),
    (Check::LiveNodes, nodes::wrongly_marked),
    (Check::Restore, restore::unconfirmed_changes),
    (Check::Stages, stages::early_starts),
    (Check::Liveness, liveness::stalled_writes),
    (Check::Converged, converged::pending),
    (Check::Failure, |history| history.failures.clone()),
];

pub(crate) fn all(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |check, prefix: &str, found: Vec<String>| {
        let violation = |text| Violation { check, counterexample: format!("{prefix}{text}") };
        violations.extend(found.into_iter().take(REPORTED_MAX).map(violation));
    };
    for (name, cluster) in history.all_clusters() {
        for (check, find) in OF_EACH_CLUSTER {
            report(check, &format!("in {name}, "), find(cluster));
        }
    }
    for (check, find) in OF_THE_WHOLE {
        report(check, "", find(history));
    }
    violations
}

/// A hub that was lost has no final state.
fn final_orphans(history: &History) -> Vec<String> {
    let of_cluster = |(name, cluster)| owners::orphans(cluster).into_iter().map(move |it| format!("in {name}, {it}"));
    history.clusters.iter().flat_map(of_cluster).collect()
}

/// Whether the checks of the final state would pass now.
pub(crate) fn has_converged(history: &History) -> bool {
    converged::pending(history).is_empty() && final_orphans(history).is_empty()
}
