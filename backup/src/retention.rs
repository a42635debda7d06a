//! Which snapshots are kept: a window of the latest ones with their log, and before it one of each day and week. Also which
//! scheduled snapshots and segments of the archive go. All are ordered by the log, never by a clock that may have been wrong.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::catalog::Backup;

const DAY_SECONDS: i64 = 86_400;
/// Weeks begin on Monday, and the Unix epoch was a Thursday.
const EPOCH_WEEKDAY: i64 = 3;

/// How often snapshots are taken, and how many are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Retention {
    pub interval: Duration,
    pub latest: usize,
    pub daily: usize,
    pub weekly: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    WithLog,
    SnapshotOnly,
    Nothing,
}

impl Retention {
    /// One decision for each of `all`, which is in the order of the log.
    pub(crate) fn plan(&self, all: &[Backup]) -> Vec<Keep> {
        let window = self.window_start(all);
        let daily = last_of_periods(all, self.daily, |day| day);
        let weekly = last_of_periods(all, self.weekly, |day| (day + EPOCH_WEEKDAY).div_euclid(7));

        let decide = |(index, backup): (usize, &Backup)| match backup.completed_at {
            Some(_) if index >= window && backup.has_log() => Keep::WithLog,
            Some(_) if daily.contains(&index) || weekly.contains(&index) => Keep::SnapshotOnly,
            _ => Keep::Nothing,
        };
        all.iter().enumerate().map(decide).collect()
    }

    /// The window has both the count and the duration that were asked for. So neither unscheduled snapshots nor a step of
    /// the clock shorten it.
    fn window_start(&self, all: &[Backup]) -> usize {
        let complete = || all.iter().enumerate().rev().filter(|(_, backup)| backup.completed_at.is_some());
        let Some((_, newest)) = complete().next() else { return 0 };

        let intervals = self.latest.saturating_sub(1);
        let scheduled = self.interval.saturating_mul(u32::try_from(intervals).unwrap_or(u32::MAX));
        // Snapshots are not exactly an interval apart.
        let wanted = scheduled.saturating_sub(self.interval / 10);

        let age = |backup: &Backup| newest.position.taken_at.duration_since(backup.position.taken_at).unsigned_abs();
        complete().skip(intervals).find(|(_, backup)| age(backup) >= wanted).map_or(0, |(index, _)| index)
    }
}

/// The last verified snapshot in each of the latest `count` periods that have one. A pause therefore expires nothing.
fn last_of_periods(all: &[Backup], count: usize, period_of_day: impl Fn(i64) -> i64) -> BTreeSet<usize> {
    let period = |backup: &Backup| period_of_day(backup.position.taken_at.as_second().div_euclid(DAY_SECONDS));
    let mut seen = BTreeSet::new();

    let verified = all.iter().enumerate().rev().filter(|(_, backup)| backup.is_proven());
    verified.filter(|(_, backup)| seen.insert(period(backup))).take(count).map(|(index, _)| index).collect()
}

/// The positions in `applied` of the snapshots to remove, once one has been taken at the log index `latest`. `applied` has
/// the indexes of the cluster's other snapshots, which stay in their order where they are equal.
pub(crate) fn surplus_snapshots(applied: &[u64], latest: u64, keep: usize) -> Vec<usize> {
    // A later index is of a history that this store lost when its directory was put back. It may be the only copy.
    let mut earlier: Vec<usize> = (0..applied.len()).filter(|at| applied[*at] <= latest).collect();
    earlier.sort_by_key(|at| applied[*at]);
    earlier.truncate(earlier.len().saturating_sub(keep.saturating_sub(1)));
    earlier
}

/// How many segments at the start of the archive are older than the retention. `begun_ms` has, in log order, when each
/// was begun; the last one was begun just now.
pub(crate) fn expired_segments(begun_ms: &[Option<u64>], retention_ms: u64) -> usize {
    let Some(&Some(now)) = begun_ms.last() else { return 0 };
    let (mut later, mut longest_gap) = (now, 0);
    for (at, begun) in begun_ms.iter().enumerate().rev() {
        let Some(begun) = *begun else { continue };
        // The longest gap may be a step of the clock, or a machine's sleep, so it adds no age.
        longest_gap = longest_gap.max(later.saturating_sub(begun));
        later = begun;
        if now.saturating_sub(begun).saturating_sub(longest_gap) > retention_ms {
            // All that precedes this segment was written before it was begun.
            return at;
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use quorate_raft_store::Revision;
    use quorate_raft_store::backup::SnapshotPosition;

    use super::*;
    use crate::catalog::Series;

    const HOURLY: Retention = Retention { interval: Duration::from_hours(1), latest: 3, daily: 0, weekly: 0 };

    /// So many minutes after the start of Monday, 1 June.
    fn taken(minutes: u64) -> Backup {
        let time = "2026-06-01T00:00:00Z".parse::<Timestamp>().unwrap() + Duration::from_mins(minutes);
        Backup {
            position: SnapshotPosition { index: minutes, revision: Revision(minutes), taken_at: time },
            bytes: 1,
            verified_at: Some(time),
            completed_at: Some(time),
            series: Series { number: 1, cluster: String::new(), random: 0 },
            files: Vec::new(),
        }
    }

    fn kept(retention: Retention, all: Vec<Backup>) -> Vec<Backup> {
        let plan = retention.plan(&all);
        all.into_iter().zip(plan).filter(|(_, keep)| *keep != Keep::Nothing).map(|(backup, _)| backup).collect()
    }

    #[test]
    fn neither_extra_snapshots_nor_a_step_of_the_clock_shorten_the_window() {
        let oldest = |minutes: &[u64]| kept(HOURLY, minutes.iter().copied().map(taken).collect())[0].position.index;

        assert_eq!(oldest(&[0, 60, 120, 179]), 60);
        assert_eq!(oldest(&[0, 60, 120, 180, 181, 182, 183]), 60);
        assert_eq!(oldest(&[0, 60, 120, 900_000]), 60);
        assert_eq!(oldest(&[900_000, 900_060, 900_120, 0]), 900_060);
    }

    #[test]
    fn hourly_pruning_leaves_the_last_verified_snapshot_of_each_day_and_week() {
        let retention = Retention { daily: 3, weekly: 3, ..HOURLY };
        let mut all = Vec::new();
        for hour in 0..=24 * 24 + 12 {
            let mut backup = taken(hour * 60);
            backup.verified_at.take_if(|_| hour == 24 * 23 - 1);
            all.push(backup);
            all = kept(retention, all);
        }

        let times: Vec<_> =
            all.iter().map(|backup| backup.position.taken_at.strftime("%a %d %H").to_string()).collect();
        assert_eq!(times, ["Sun 14 23", "Sun 21 23", "Tue 23 22", "Wed 24 23", "Thu 25 10", "Thu 25 11", "Thu 25 12"]);
        assert_eq!(retention.plan(&all)[3..5], [Keep::SnapshotOnly, Keep::WithLog]);
    }

    #[test]
    fn the_earliest_snapshots_go_and_those_of_a_lost_history_stay() {
        assert_eq!(surplus_snapshots(&[30, 10, 20], 40, 2), [1, 2]);
        assert_eq!(surplus_snapshots(&[30, 10, 20], 40, 4), [0; 0]);
        assert_eq!(surplus_snapshots(&[7, 7, 7], 7, 2), [0, 1]);
        assert_eq!(surplus_snapshots(&[10, 90, 99, 20], 25, 1), [0, 3]);
    }

    #[test]
    fn a_wrong_clock_ages_no_segment() {
        const FAR: u64 = 1_000_000;
        let expired = |begun: &[u64]| expired_segments(&begun.iter().copied().map(Some).collect::<Vec<_>>(), 250);
        assert_eq!(expired(&[100, 200, 300, 400]), 0);
        assert_eq!(expired(&[100, 200, 300, 400, 500, 600, 700]), 2);
        // Ahead now; ahead at each of two boots; behind once.
        assert_eq!(expired(&[100, 200, 300, FAR]), 0);
        assert_eq!(expired(&[100, 200, FAR, 220, FAR + 30]), 0);
        assert_eq!(expired(&[FAR, FAR + 100, 0, FAR + 200]), 0);
        // What precedes a segment that is old enough goes, whatever its own time says.
        assert_eq!(expired(&[100, FAR, 300, 400, 500, 600, 700]), 2);
        assert_eq!(expired_segments(&[Some(0), None, Some(300), Some(600), None], 1), 0);
    }
}
