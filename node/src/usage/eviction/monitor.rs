//! Decides from successive measurements which pressure conditions hold and which resource must be reclaimed.

use std::collections::BTreeMap;

use quorate_env::clock::Instant;

use crate::host::machine::{Level, Levels, Pressure};
use crate::host::thresholds::{EvictionOptions, Signal};

/// A threshold that has been crossed for at least its grace period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Breach {
    pub signal: Signal,
    pub is_hard: bool,
    pub threshold: i64,
    pub available: i64,
}

#[derive(Debug)]
pub(super) struct Monitor {
    options: EvictionOptions,
    /// Since when each threshold (a signal, and whether it is the hard one) has been crossed without interruption.
    crossed_since: BTreeMap<(Signal, bool), Instant>,
    /// What the previous measurement found. These stay crossed until the minimum reclaim is free too.
    breaches: Vec<Breach>,
    last_crossed: BTreeMap<Signal, Instant>,
}

impl Monitor {
    pub(super) fn new(options: EvictionOptions) -> Self {
        Self { options, crossed_since: BTreeMap::new(), breaches: Vec::new(), last_crossed: BTreeMap::new() }
    }

    /// Returns the most urgent breach: hard thresholds before soft ones, and memory before the rest.
    pub(super) fn observe(&mut self, levels: &Levels, now: Instant) -> Option<Breach> {
        let previous = std::mem::take(&mut self.breaches);
        for (is_hard, thresholds) in [(true, &self.options.hard), (false, &self.options.soft)] {
            for signal in Signal::ALL {
                let level = level(levels, signal);
                let threshold = thresholds.least(signal, level.whole);
                let is_reclaiming = previous.iter().any(|breach| (breach.signal, breach.is_hard) == (signal, is_hard));
                let margin = if is_reclaiming { self.options.minimum_reclaim.least(signal, level.whole) } else { 0 };
                // Some file systems do not count inodes, and report none.
                if threshold == 0 || level.whole == 0 || level.left >= threshold.saturating_add(margin) {
                    self.crossed_since.remove(&(signal, is_hard));
                    continue;
                }
                self.last_crossed.insert(signal, now);
                let since = *self.crossed_since.entry((signal, is_hard)).or_insert(now);
                if is_hard || self.options.soft_grace.get(&signal).is_none_or(|grace| now - since >= *grace) {
                    self.breaches.push(Breach { signal, is_hard, threshold, available: level.left });
                }
            }
        }
        self.breaches.first().copied()
    }

    pub(super) fn pressure(&self, now: Instant) -> Pressure {
        let mut pressure = Pressure::default();
        for (signal, at) in &self.last_crossed {
            let holds = now == *at || now - *at < self.options.transition_period;
            match signal {
                Signal::MemoryAvailable => pressure.memory |= holds,
                Signal::PidAvailable => pressure.pids |= holds,
                _ => pressure.disk |= holds,
            }
        }
        pressure
    }
}

fn level(levels: &Levels, signal: Signal) -> Level {
    match signal {
        Signal::MemoryAvailable => levels.memory,
        Signal::NodefsAvailable => levels.node_disk.bytes,
        Signal::NodefsInodesFree => levels.node_disk.inodes,
        Signal::ImagefsAvailable => levels.image_disk.bytes,
        Signal::ImagefsInodesFree => levels.image_disk.inodes,
        Signal::PidAvailable => levels.pids,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::host::machine::FileSystem;

    /// Plays measurements of free memory at given seconds. Returns whether a breach was hard, and the condition.
    fn play(options: EvictionOptions, measurements: &[(u64, i64)]) -> Vec<(Option<bool>, bool)> {
        let hard = "memory.available<100,nodefs.inodesFree<5".parse().unwrap();
        let mut monitor = Monitor::new(EvictionOptions { hard, ..options });
        let start = quorate_env::Clock::real().now();
        let play = |(second, left): &(u64, i64)| {
            let (disk, now) = (FileSystem::default(), start + Duration::from_secs(*second));
            let memory = Level { whole: 1000, left: *left };
            let breach = monitor.observe(&Levels { memory, pids: memory, node_disk: disk, image_disk: disk }, now);
            (breach.map(|breach| breach.is_hard), monitor.pressure(now).memory)
        };
        measurements.iter().map(play).collect()
    }

    #[test]
    fn a_condition_outlasts_its_threshold_by_the_transition_period() {
        let found = play(EvictionOptions::default(), &[(0, 100), (1, 99), (2, 500), (300, 500), (301, 500)]);
        assert_eq!(found, [(None, false), (Some(true), true), (None, true), (None, true), (None, false)]);
    }

    #[test]
    fn a_soft_threshold_must_stay_crossed_for_its_grace_period() {
        let options = EvictionOptions {
            soft: "memory.available<30%".parse().unwrap(),
            soft_grace: [(Signal::MemoryAvailable, Duration::from_secs(60))].into(),
            ..Default::default()
        };
        let found = play(options, &[(0, 200), (50, 300), (51, 200), (110, 200), (111, 200), (112, 50)]);
        let breaches: Vec<_> = found.iter().map(|(breach, _)| *breach).collect();
        assert_eq!(breaches, [None, None, None, None, Some(false), Some(true)]);
        assert!(found[0].1, "the condition does not wait for the grace period");
    }

    #[test]
    fn reclaiming_continues_up_to_the_minimum_reclaim() {
        let options = EvictionOptions { minimum_reclaim: "memory.available<50".parse().unwrap(), ..Default::default() };
        let found = play(options, &[(0, 120), (1, 90), (2, 149), (3, 150), (4, 120)]);
        let breaches: Vec<_> = found.iter().map(|(breach, _)| breach.is_some()).collect();
        assert_eq!(breaches, [false, true, true, false, false]);
    }
}
