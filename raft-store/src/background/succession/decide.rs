//! Whether a leader steps down, and for whom, as a pure function of its symptoms and the voters' answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::peer::proto::FitnessResponse;
use crate::cluster::progress::{Stall, StallLimits};
use crate::status::MemberId;

/// A fault that begins so soon after an election may come with the office, and would follow it from member to member.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// Without a known cause, an avoided member is tried after so many times the limit. One with a slow disk is always avoided.
const LAST_RESORT_FACTOR: u32 = 3;

/// What the leader sees by itself. Except for `in_office`, each duration is a time without progress.
#[derive(Clone, Debug, Default)]
pub(super) struct Symptoms {
    pub(super) in_office: Duration,
    pub(super) stall: Option<Stall>,
    pub(super) local: Duration,
    pub(super) replication: Duration,
    /// Since a voter reported that its calls get no answer, which it does only after [`StallLimits::suspect`].
    pub(super) any_unserved: Duration,
    pub(super) most_unserved: Duration,
    pub(super) declined: Option<String>,
    pub(super) has_wrong_clock: bool,
}

impl Symptoms {
    /// Leaves out how long others had waited at `in_office`. After a shared fault, probes pass before old connections resume.
    pub(super) fn since(&self, in_office: Duration) -> Self {
        let longest = self.in_office.saturating_sub(in_office);
        Self {
            replication: self.replication.min(longest),
            any_unserved: self.any_unserved.min(longest),
            most_unserved: self.most_unserved.min(longest),
            ..self.clone()
        }
    }

    pub(super) fn is_suspect(&self, limits: &StallLimits) -> bool {
        let work_waits = self.local.max(self.replication) >= limits.suspect || !self.any_unserved.is_zero();
        work_waits || self.declined.is_some() || self.has_wrong_clock
    }
}

/// Why a leader steps down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Stalled(Stall),
    Network,
    Unexplained,
    Declined(String),
    Clock,
}

impl Cause {
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Stalled(Stall::Log) => "log",
            Self::Stalled(Stall::Apply) => "apply",
            Self::Stalled(Stall::DiskReads) => "disk_reads",
            Self::Stalled(Stall::Runtime) => "runtime",
            Self::Stalled(Stall::FileDescriptors) => "file_descriptors",
            Self::Network => "network",
            Self::Unexplained => "unexplained",
            Self::Declined(_) => "declined",
            Self::Clock => "clock",
        }
    }

    pub(super) fn describe(&self) -> &str {
        match self {
            Self::Stalled(stall) => stall.describe(),
            Self::Network => "its paths to most members carry heartbeats but no work; check firewalls and the MTU",
            Self::Unexplained => "writes wait, and none completes",
            Self::Declined(reason) => reason,
            Self::Clock => "its clock differs from the majority's; run NTP",
        }
    }
}

pub(super) struct Voter {
    pub(super) fitness: FitnessResponse,
    /// It is not known to lack committed entries.
    pub(super) is_current: bool,
    pub(super) matched: Option<u64>,
}

/// The voters that answered, the leader among them.
pub(super) struct Survey {
    pub(super) leader: MemberId,
    /// Two while the members change.
    pub(super) configurations: Vec<BTreeSet<MemberId>>,
    pub(super) voters: BTreeMap<MemberId, Voter>,
}

impl Survey {
    pub(super) fn decide(&self, symptoms: &Symptoms, limits: &StallLimits) -> Option<(Cause, MemberId)> {
        let cause = self.cause(symptoms, limits)?;
        let accepts_avoided = match cause {
            Cause::Network => true,
            // Members with wrong clocks are avoided, so they never pass the office among themselves.
            Cause::Clock => false,
            Cause::Unexplained => {
                symptoms.replication.max(symptoms.most_unserved) >= limits.unexplained * LAST_RESORT_FACTOR
            }
            Cause::Declined(_) => symptoms.in_office >= SETTLED_AFTER,
            Cause::Stalled(_) => {
                let sound_for = symptoms.in_office.checked_sub(symptoms.local);
                sound_for.is_none_or(|time| time >= SETTLED_AFTER) || symptoms.local >= limits.unexplained
            }
        };
        let accepts_declining = !matches!(cause, Cause::Declined(_) | Cause::Clock);
        // Behind a broken path, the best successor may lack the last entries. The election then decides.
        let accepts_lagging = cause == Cause::Network;

        let candidates = self.voters.iter().filter(|(id, voter)| {
            let fitness = &voter.fitness;
            **id != self.leader
                && fitness.can_lead
                && (voter.is_current || accepts_lagging)
                && (!fitness.avoided || accepts_avoided)
                && (!fitness.declines || accepts_declining)
                && self.could_commit(**id)
        });
        let (successor, _) =
            candidates.max_by_key(|(_, voter)| (!voter.fitness.declines, !voter.fitness.avoided, voter.matched))?;

        Some((cause, *successor))
    }

    fn cause(&self, symptoms: &Symptoms, limits: &StallLimits) -> Option<Cause> {
        let work_waits = symptoms.replication >= limits.stall || symptoms.any_unserved >= limits.probe();

        if let Some(stall) = symptoms.stall {
            Some(Cause::Stalled(stall))
        } else if work_waits && !self.could_commit(self.leader) {
            Some(Cause::Network)
        } else if symptoms.replication.max(symptoms.most_unserved) >= limits.unexplained {
            Some(Cause::Unexplained)
        } else {
            symptoms.declined.clone().map(Cause::Declined).or(symptoms.has_wrong_clock.then_some(Cause::Clock))
        }
    }

    pub(super) fn any_could_commit(&self) -> bool {
        self.voters.keys().any(|voter| self.could_commit(*voter))
    }

    /// Whether a quorum with working logs exchanges probes with `leader`, in both directions.
    fn could_commit(&self, leader: MemberId) -> bool {
        let Some(own) = self.voters.get(&leader) else { return false };
        let supports = |id: &&MemberId| {
            // A voter that the present leader cannot ask may still serve another.
            let answers = |voter: &Voter| voter.fitness.can_append && voter.fitness.reachable.contains(&leader);
            **id == leader || (own.fitness.reachable.contains(id) && self.voters.get(id).is_none_or(answers))
        };

        self.configurations.iter().all(|voters| voters.iter().filter(supports).count() * 2 > voters.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::progress::STALL_LIMIT;

    const SECOND: Duration = Duration::from_secs(1);

    /// Member 1 leads, and member 3 has the longest log.
    fn successor(symptoms: &Symptoms, change: impl Fn(MemberId, &mut FitnessResponse)) -> Option<MemberId> {
        let voter = |id| {
            let mut fitness =
                FitnessResponse { reachable: vec![1, 2, 3], can_lead: true, can_append: true, ..Default::default() };
            change(id, &mut fitness);
            (id, Voter { fitness, is_current: true, matched: Some(id) })
        };
        let survey = Survey { leader: 1, configurations: vec![[1, 2, 3].into()], voters: [1, 2, 3].map(voter).into() };

        survey.decide(symptoms, &StallLimits::new(STALL_LIMIT)).map(|(_, successor)| successor)
    }

    fn stalled(in_office: u32, local: u32) -> Symptoms {
        let stall = Some(Stall::Apply);
        Symptoms { in_office: in_office * SECOND, local: local * SECOND, stall, ..Symptoms::default() }
    }

    #[test]
    fn a_stalled_leader_prefers_a_member_that_has_not_failed() {
        assert_eq!(successor(&stalled(60, 2), |_, _| ()), Some(3));
        assert_eq!(successor(&stalled(60, 2), |id, fitness| fitness.avoided = id == 3), Some(2));
        assert_eq!(successor(&stalled(60, 2), |_, fitness| fitness.avoided = true), Some(3));
    }

    #[test]
    fn it_stays_if_no_other_member_could_commit() {
        assert_eq!(successor(&stalled(60, 20), |_, fitness| fitness.can_lead = false), None);
        assert_eq!(successor(&stalled(60, 20), |_, fitness| fitness.can_append = false), None);
        assert_eq!(successor(&stalled(60, 20), |_, fitness| fitness.reachable.clear()), None);
    }

    #[test]
    fn a_fault_that_follows_the_office_is_not_passed_round_at_once() {
        let all_failed = |_, fitness: &mut FitnessResponse| fitness.avoided = true;
        assert_eq!(successor(&stalled(3, 2), all_failed), None);
        assert_eq!(successor(&stalled(11, 10), all_failed), Some(3));
        assert_eq!(successor(&stalled(1, 5), all_failed), Some(3), "it is older than the election");
    }

    #[test]
    fn waiting_work_counts_early_only_with_a_broken_path() {
        let waiting = |seconds| Symptoms { replication: SECOND * seconds, ..Symptoms::default() };
        let no_inbound = |_, fitness: &mut FitnessResponse| fitness.reachable = vec![2, 3];
        let one_cut_off = |id, fitness: &mut FitnessResponse| fitness.reachable.retain(|_| id != 2);

        assert_eq!(successor(&waiting(1), no_inbound), None);
        assert_eq!(successor(&waiting(2), no_inbound), Some(3));
        assert_eq!(successor(&waiting(9), one_cut_off), None);
        assert_eq!(successor(&waiting(10), |_, _| ()), Some(3));
        assert_eq!(successor(&waiting(10), |_, fitness| fitness.avoided = true), None);
        assert_eq!(successor(&waiting(30), |_, fitness| fitness.avoided = true), Some(3));
    }

    #[test]
    fn the_time_of_a_shared_fault_does_not_count_against_the_leader() {
        let symptoms = Symptoms { in_office: 60 * SECOND, replication: 20 * SECOND, ..Symptoms::default() };
        assert_eq!(successor(&symptoms.since(59 * SECOND), |_, _| ()), None);
        assert_eq!(successor(&symptoms.since(50 * SECOND), |_, _| ()), Some(3));
    }

    #[test]
    fn a_wrong_clock_yields_only_to_a_member_without_any_fault() {
        let wrong = Symptoms { in_office: 60 * SECOND, has_wrong_clock: true, ..Symptoms::default() };
        assert_eq!(successor(&wrong, |id, fitness| fitness.avoided = id != 2), Some(2));
        assert_eq!(successor(&wrong, |_, fitness| fitness.avoided = true), None);
        assert_eq!(successor(&wrong, |_, fitness| fitness.declines = true), None);
    }

    #[test]
    fn members_that_decline_take_over_only_to_save_writes() {
        let declined = Symptoms { declined: Some("no link".into()), ..Symptoms::default() };
        assert_eq!(successor(&declined, |id, fitness| fitness.declines = id != 2), Some(2));
        assert_eq!(successor(&declined, |_, fitness| fitness.declines = true), None);
        assert_eq!(successor(&stalled(60, 2), |_, fitness| fitness.declines = true), Some(3));
    }
}
