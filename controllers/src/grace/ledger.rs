//! Time that earlier leaders have counted, so that frequent elections postpone no eviction.
//!
//! The probe's Lease carries marks, each a revision and the seconds counted since. An object that has not changed since a
//! mark's revision has been as it is for at least that long, whatever any wall clock shows.

use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const ANNOTATION: &str = "quorate.io/counted-since";
const MARKS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// By revision: the second of this term's counted time, which is negative for a mark of an earlier term.
    marks: BTreeMap<u64, i64>,
    /// An object was asked about that is newer than every mark.
    wants_mark: bool,
}

impl Ledger {
    /// Reads `REVISION:SECONDS,…`. Skipping a malformed mark only delays a verdict. A mark that is not older than the
    /// revision at which it was `stored` comes from another cluster's backup, and would cover every object.
    pub(super) fn inherit(annotation: &str, stored: u64) -> Self {
        let mark = |text: &str| {
            let (revision, seconds) = text.split_once(':')?;
            Some((
                revision.parse().ok().filter(|revision| *revision < stored)?,
                -i64::from(seconds.parse::<u32>().ok()?),
            ))
        };
        Self { marks: annotation.split(',').filter_map(mark).take(MARKS_MAX).collect(), wants_mark: false }
    }

    /// The time counted since an object was last written, at `revision`.
    pub(super) fn counted_since(&mut self, revision: u64, now: Duration) -> Duration {
        let mark = self.marks.range(revision..).next().map(|(_, second)| *second);
        self.wants_mark |= mark.is_none();
        mark.map_or(Duration::ZERO, |second| Duration::from_secs(age(second, now)))
    }

    /// Notes that the store had reached `revision` when `now` was counted.
    pub(super) fn reached(&mut self, revision: u64, now: Duration) {
        if !std::mem::take(&mut self.wants_mark) {
            return;
        }
        self.marks.insert(revision, seconds(now) + 1);
        if self.marks.len() > MARKS_MAX {
            // Objects of the dropped mark fall to the next one, so drop where they lose the smallest part of their time.
            let marks: Vec<_> = self.marks.iter().collect();
            let lost = marks.array_windows().map(|[(_, before), (revision, _), (_, after)]| {
                (after.abs_diff(**before) * 1000 / (age(**before, now) + 1), **revision)
            });
            if let Some((_, revision)) = lost.min() {
                self.marks.remove(&revision);
            }
        }
    }

    pub(super) fn annotation(&self, now: Duration) -> String {
        let marks = self.marks.iter().map(|(revision, second)| format!("{revision}:{}", age(*second, now)));
        marks.collect::<Vec<_>>().join(",")
    }
}

fn seconds(time: Duration) -> i64 {
    i64::from(u32::try_from(time.as_secs()).unwrap_or(u32::MAX))
}

fn age(second: i64, now: Duration) -> u64 {
    u64::try_from(seconds(now) - second).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_inherits_the_time_of_the_first_mark_that_is_not_older() {
        let mut ledger = Ledger::inherit("10:100,nonsense,20:40,9000:5000", 25);
        let now = Duration::from_secs(5);
        let counted = [9, 10, 11, 21].map(|revision| ledger.counted_since(revision, now).as_secs());
        assert_eq!(counted, [105, 105, 45, 0]);
        ledger.reached(30, now);
        ledger.reached(31, now);
        assert_eq!(ledger.annotation(Duration::from_secs(16)), "10:116,20:56,30:10");
    }

    #[test]
    fn thinning_bounds_the_marks_and_never_adds_time() {
        let mut ledger = Ledger::default();
        for second in 1..=1000 {
            ledger.counted_since(second, Duration::from_secs(second));
            ledger.reached(second, Duration::from_secs(second));
        }
        assert_eq!(ledger.marks.len(), MARKS_MAX);
        for age in [30, 300, 900] {
            let counted = ledger.counted_since(1000 - age, Duration::from_secs(1000)).as_secs();
            assert!((age / 2..=age).contains(&counted), "{counted} of {age}");
        }
    }
}
