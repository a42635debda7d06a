//! What a seed stands for: how big and how slow everything is, what clients do, which faults come when.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_env::Random;

use crate::workload::Mix;

/// Faults begin within this time.
const CHAOS: Duration = Duration::from_secs(6);
const FEWEST_FAULTS: u64 = 4;
const MOST_FAULTS: u64 = 10;
/// Some faults are over before a leader is missed, some last longer than everybody's patience.
const SHORTEST: Duration = Duration::from_millis(20);
const LONGEST: Duration = Duration::from_millis(3000);

/// A run that checks liveness is twice as long, so its clients are slow to keep its cost the same.
const LIVENESS_PAUSE: Duration = Duration::from_millis(60);

const HOUR_MS: u64 = 3_600_000;

/// See the module.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub seed: u64,
    pub clients: usize,
    pub watchers: usize,
    pub keys: u64,
    /// Between two operations of a client, at most.
    pub pause: Duration,
    /// How long a client waits for an answer.
    pub patience: Duration,
    pub mix: Mix,
    pub network_delay: Duration,
    pub disk_delay: Duration,
    pub checkpoint_log_bytes: u64,
    pub faults: Vec<Planned>,
}

/// A fault to come.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Planned {
    pub at: Duration,
    pub lasts: Duration,
    pub disturbance: Disturbance,
}

/// Whom a fault is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Whoever leads when the time comes.
    Leader,
    Member(usize),
}

/// What the nemesis does to simulated members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    PowerCut(Target),
    PowerCutOfAll,
    Restart(Target),
    Pause(Target),
    Links(Links),
    /// In milliseconds.
    ClockOffset(Target, i64),
    SlowDisk(Target),
    FullDisk(Target),
    Compaction,
    LeaderTransfer,
}

/// What the nemesis does to the ways between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// No way leads to it or from it.
    Isolate(Target),
    /// Nothing of it is heard, but it hears.
    Mute(Target),
    /// It hears nothing, but is heard.
    Deafen(Target),
    /// The two others cannot talk; both reach this one.
    CutPair(Target),
    Delay,
    Loss,
    Duplication,
}

/// How many kinds [`draw`] knows.
const KINDS: u64 = 16;
/// Of so many seeds one has its members far apart.
const DISTANT_EVERY: u64 = 4;

/// What a seed has beside its planned faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extra {
    /// Before them, a deposed leader gets answers that were held back.
    LateAnswers,
    /// Partial faults overlap with them.
    PartialFaults,
    /// After them, writes must go on during a partial fault.
    Liveness,
    /// After them, a member is started on an older copy of its disk, or on an empty one.
    SwappedDisk,
}

fn draw(kind: u64, random: &Random) -> Disturbance {
    // The leader is worth more than its share.
    let target = match random.below(6) {
        0..3 => Target::Leader,
        member => Target::Member(usize::try_from(member - 3).unwrap_or_default()),
    };
    match kind {
        0 => Disturbance::PowerCut(target),
        1 => Disturbance::PowerCutOfAll,
        2 => Disturbance::Restart(target),
        3 => Disturbance::Pause(target),
        4 => Disturbance::Links(Links::Isolate(target)),
        5 => Disturbance::Links(Links::Mute(target)),
        6 => Disturbance::Links(Links::Deafen(target)),
        7 => Disturbance::Links(Links::CutPair(target)),
        8 => Disturbance::Links(Links::Delay),
        9 => Disturbance::Links(Links::Loss),
        10 => Disturbance::Links(Links::Duplication),
        11 => {
            let offset = i64::try_from(random.below(2 * HOUR_MS)).unwrap_or_default() - HOUR_MS.cast_signed();
            Disturbance::ClockOffset(target, offset)
        }
        12 => Disturbance::SlowDisk(target),
        13 => Disturbance::FullDisk(target),
        14 => Disturbance::Compaction,
        _ => Disturbance::LeaderTransfer,
    }
}

impl Plan {
    /// Between any two members, on top of `network_delay`.
    pub(super) fn round_trip(&self) -> Duration {
        let milliseconds = match self.seed % (3 * DISTANT_EVERY) {
            3 => 20,
            7 => 40,
            11 => 80,
            _ => 0,
        };
        Duration::from_millis(milliseconds)
    }

    /// The longest that one round of replication takes without faults.
    pub(super) fn commit_time(&self) -> Duration {
        self.round_trip() + 2 * self.network_delay + self.disk_delay
    }

    pub(super) fn extra(&self) -> Option<Extra> {
        match self.seed % 5 {
            0 => Some(Extra::PartialFaults),
            1 => Some(Extra::SwappedDisk),
            3 => Some(Extra::Liveness),
            4 => Some(Extra::LateAnswers),
            _ => None,
        }
    }

    pub fn of(seed: u64) -> Self {
        let random = Random::seeded(seed);
        let between = |from: u64, to: u64| from + random.below(to - from + 1);
        let among = |choices: &[u64]| choices[usize::try_from(random.below(choices.len() as u64)).unwrap_or_default()];
        let number = |from, to| usize::try_from(between(from, to)).unwrap_or_default();
        // Each seed knows some kinds of faults only: what always comes together hides what each does alone.
        let kinds: BTreeSet<u64> = (0..between(1, 6)).map(|_| random.below(KINDS)).collect();
        let kinds: Vec<u64> = kinds.into_iter().collect();
        let mut faults: Vec<Planned> = (0..between(FEWEST_FAULTS, MOST_FAULTS))
            .map(|_| Planned {
                at: Duration::from_micros(between(0, micros(CHAOS))),
                lasts: Duration::from_micros(between(micros(SHORTEST), among(&[300_000, 1_000_000, micros(LONGEST)]))),
                disturbance: draw(among(&kinds), &random),
            })
            .collect();
        faults.sort_by_key(|fault| fault.at);
        let mut plan = Self {
            seed,
            clients: number(3, 6),
            watchers: number(2, 4),
            keys: between(2, 10),
            pause: Duration::from_millis(among(&[5, 20, 60])),
            patience: Duration::from_millis(among(&[150, 600, 2000])),
            mix: Mix::draw(&random),
            network_delay: Duration::from_micros(among(&[500, 2000, 10_000])),
            disk_delay: Duration::from_micros(among(&[200, 2000, 20_000])),
            checkpoint_log_bytes: among(&[4 << 10, 32 << 10, 1 << 30]),
            faults,
        };

        if plan.extra() == Some(Extra::Liveness) {
            plan.pause = LIVENESS_PAUSE;
        }
        plan
    }

    /// Leave some faults out, by their numbers.
    pub fn without(mut self, numbers: &BTreeSet<usize>) -> Self {
        let mut number = 0;
        self.faults.retain(|_| {
            number += 1;
            !numbers.contains(&(number - 1))
        });
        self
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_a_plan_and_seeds_differ() {
        assert_eq!(Plan::of(7), Plan::of(7));
        let kinds: BTreeSet<String> = (0..100)
            .flat_map(|seed| Plan::of(seed).faults)
            .map(|fault| {
                format!("{:?}", fault.disturbance).replace("Links(", "").split(['(', ')']).next().unwrap().to_owned()
            })
            .collect();
        assert_eq!(kinds.len() as u64, KINDS, "{kinds:?}");
    }

    #[test]
    fn faults_are_left_out_by_number() {
        let plan = Plan::of(3);
        let fewer = plan.clone().without(&[0, 2].into());
        assert_eq!(fewer.faults.first(), plan.faults.get(1));
        assert_eq!(fewer.faults.len(), plan.faults.len() - 2);
    }
}
