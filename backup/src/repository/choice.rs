//! Chooses the series to restore, by names and times that the clusters wrote. A copy changes the storage's times.

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use quorate_raft_store::backup::{BUMP_REVISION, SnapshotPosition, Until};

use super::Listed;
use crate::catalog::Backup;

/// How far a series went.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub(super) number: u64,
    pub(super) index: u64,
    pub(super) time: Option<Timestamp>,
}

impl Extent {
    /// For series of one cluster. Each sign can mislead alone: numbers begin again in an emptied bucket, indexes on a disk
    /// that was rolled back, and a clock can step. So two of the three decide, and the number where they tie.
    pub(super) fn is_later_than(self, other: Self) -> bool {
        let by_time = self.time.zip(other.time).map_or(0, |(own, other)| own.cmp(&other) as i8);
        let votes = self.number.cmp(&other.number) as i8 + self.index.cmp(&other.index) as i8 + by_time;

        votes > 0 || (votes == 0 && self.number > other.number && self.index >= other.index)
    }
}

pub(super) fn is_before(backup: &Backup, until: Until) -> bool {
    match until {
        Until::End => true,
        Until::Revision(revision) => backup.position.revision <= revision,
        Until::Time(time) => backup.position.taken_at <= time,
    }
}

/// The latest series of each cluster, in the order of their numbers.
pub fn latest_series<'a>(all: impl IntoIterator<Item = &'a Listed>) -> Vec<&'a Listed> {
    let mut latest: Vec<&Listed> = Vec::new();
    for series in all {
        match latest.iter_mut().find(|known| known.latest.cluster() == series.latest.cluster()) {
            Some(known) if series.extent().is_later_than(known.extent()) => *known = series,
            Some(_) => {}
            None => latest.push(series),
        }
    }
    latest.sort_by_key(|series| &series.latest.series);
    latest
}

/// The latest series that began before `until`. Among several clusters it is chosen only if it succeeds all the others.
pub(super) fn choose<'a>(all: &'a [Listed], until: Until, cluster: Option<&str>) -> anyhow::Result<&'a Listed> {
    ensure!(!all.is_empty(), "there are no backups there; check the URL or the directory");
    let wanted = cluster.unwrap_or_default();
    let own: Vec<&Listed> = all.iter().filter(|series| series.latest.cluster().starts_with(wanted)).collect();
    let earliest = own.iter().map(|series| series.first().position).min_by_key(|position| position.taken_at);
    let SnapshotPosition { revision, taken_at, .. } = earliest
        .with_context(|| format!("there are no backups of cluster {wanted}; `quorate snapshot list` shows the ids"))?;

    let mut others = latest_series(own.into_iter().filter(|series| is_before(series.first(), until)));
    let chosen = others.pop().with_context(|| {
        format!("the backups begin at {taken_at} (revision {revision}), after the point that was asked for")
    })?;

    let one = chosen.latest.cluster();
    if let Some(other) = others.iter().find(|other| other.last_written > chosen.first().position.taken_at) {
        let other = other.latest.cluster();
        bail!("cluster {other} still wrote backups there after cluster {one} had begun; choose one with --cluster");
    }
    if let Some(other) = others.iter().find(|other| !succeeds(&chosen.latest, &other.latest)) {
        let other = other.latest.cluster();
        bail!(
            "cluster {one} wrote last, but may be a new or emptied one in the place of cluster {other}; choose one with \
             --cluster"
        );
    }
    Ok(chosen)
}

/// A restore raises the revisions beyond all earlier ones. A new cluster has had none.
fn succeeds(later: &Backup, earlier: &Backup) -> bool {
    later.position.revision.0 > earlier.position.revision.0.max(BUMP_REVISION) && later.bytes >= earlier.bytes / 2
}

#[cfg(test)]
mod tests {
    use quorate_raft_store::Revision;

    use super::*;
    use crate::catalog::Series;

    fn second(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// The storage's times are in the reverse order, as in a copy.
    fn series(number: u64, cluster: &str, (index, revision): (u64, u64), (from, to): (i64, i64)) -> Listed {
        let latest = Backup {
            position: SnapshotPosition { index, revision: Revision(revision), taken_at: second(from) },
            bytes: 100,
            verified_at: None,
            completed_at: Some(second(9000 - from)),
            series: Series { number, cluster: cluster.to_owned(), random: 0 },
            files: Vec::new(),
        };
        Listed { earlier: Vec::new(), latest, last_written: second(to), last_index: index, log_time: None }
    }

    fn chosen(all: &[Listed]) -> String {
        choose(all, Until::End, None).map_or_else(|error| error.to_string(), |it| it.latest.series.number.to_string())
    }

    #[test]
    fn one_misleading_sign_does_not_hide_a_cluster_s_latest_series() {
        let second = |index, times| chosen(&[series(1, "a", (50, 5), (100, 200)), series(2, "a", (index, 5), times)]);
        assert_eq!(second(60, (300, 400)), "2");
        assert_eq!(second(50, (300, 400)), "2", "an idle cluster");
        assert_eq!(second(60, (10, 20)), "2", "a step of the clock");
        assert_eq!(second(40, (300, 400)), "2", "a disk that was rolled back");
        assert_eq!(second(40, (10, 20)), "1", "numbers that began again");
    }

    #[test]
    fn only_a_restored_cluster_that_began_after_the_end_of_the_others_is_chosen() {
        const RESTORED: u64 = 1_767_323_045_000_000;
        let after = |first, revision, from| {
            chosen(&[series(1, "a", (50, first), (100, 200)), series(2, "b", (60, revision), (from, 400))])
        };
        assert_eq!([after(5, BUMP_REVISION + 5, 300), after(5, RESTORED, 300)], ["2", "2"]);
        assert_eq!(after(RESTORED, RESTORED + 20_000_000, 300), "2");
        for (first, revision) in [(5, 900), (RESTORED, 900), (RESTORED, BUMP_REVISION + 5)] {
            assert!(after(first, revision, 300).contains("may be a new or emptied one"));
        }
        assert!(after(5, RESTORED, 150).starts_with("cluster a still wrote backups there after cluster b had begun"));
    }
}
