//! The names of backups, which say all that is needed to list, choose and prune them without a key.
//!
//! ```text
//! NUMBER-CLUSTER-RANDOM/                          a series: snapshots of one history, and its log without a gap
//!   snapshots/INDEX-REVISION-TIME.snapshot        in a bucket: .snapshot.0, .snapshot.1, …
//!   snapshots/INDEX-REVISION-TIME.manifest
//!   snapshots/INDEX-REVISION-TIME.verified        empty; written after each successful trial restore
//!   snapshots/INDEX-REVISION-TIME.damaged         empty; written after a trial restore that found damage
//!   snapshots/INDEX-REVISION-TIME.pruned          empty; written before the log after a daily or weekly one is removed
//!   log/FIRST-0.log                               in a directory: a segment, which grows
//!   log/LAST-FIRST-CHECKSUM.log                   in a bucket: about a second of the log
//! ```

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use quorate_raft_store::Revision;
use quorate_raft_store::backup::{LogMark, SnapshotPosition};

pub(crate) const SNAPSHOT: &str = "snapshot";
pub(crate) const MANIFEST: &str = "manifest";
pub(crate) const VERIFIED: &str = "verified";
pub(crate) const DAMAGED: &str = "damaged";
pub(crate) const PRUNED: &str = "pruned";
const CLUSTER_DIGITS: usize = 32;

/// A file in a folder, or an object under a prefix.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) modified: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Series {
    /// One more than any that was there when it began.
    pub(crate) number: u64,
    pub(crate) cluster: String,
    /// A deposed leader may draw the same number.
    pub(crate) random: u32,
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:06}-{}-{:08x}", self.number, self.cluster, self.random)
    }
}

impl Series {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [number, cluster, random] = fields(name)?;
        let (number, random) = (number.parse::<u32>().ok()?.into(), u32::from_str_radix(random, 16).ok()?);
        let series = Self { number, cluster: cluster.to_owned(), random };
        let is_id = cluster.len() == CLUSTER_DIGITS && cluster.bytes().all(|digit| digit.is_ascii_hexdigit());
        (is_id && series.to_string() == name).then_some(series)
    }

    pub(crate) fn snapshots(&self) -> String {
        format!("{self}/snapshots")
    }

    pub(crate) fn log(&self) -> String {
        format!("{self}/log")
    }

    /// The path of one of a snapshot's files.
    pub(crate) fn file(&self, position: SnapshotPosition, extension: &str) -> String {
        let SnapshotPosition { index, revision, taken_at, .. } = position;
        format!("{}/{index:020}-{revision}-{}.{extension}", self.snapshots(), taken_at.strftime("%Y%m%dT%H%M%S%.3fZ"))
    }
}

fn fields(name: &str) -> Option<[&str; 3]> {
    name.split('-').collect::<Vec<_>>().try_into().ok()
}

/// A snapshot, as the names of its files describe it.
#[derive(Clone, Debug)]
pub struct Backup {
    pub position: SnapshotPosition,
    pub bytes: u64,
    /// When a trial restore of it last succeeded.
    pub verified_at: Option<Timestamp>,
    /// When its manifest was written; none if it is incomplete.
    pub(crate) completed_at: Option<Timestamp>,
    pub(crate) series: Series,
    /// Names in the series' folder of snapshots.
    pub(crate) files: Vec<String>,
}

impl Backup {
    pub fn cluster(&self) -> &str {
        &self.series.cluster
    }

    pub(crate) fn is_proven(&self) -> bool {
        self.completed_at.and(self.verified_at).is_some()
    }

    /// False for a daily or weekly snapshot whose log has expired.
    pub(crate) fn has_log(&self) -> bool {
        !self.files.iter().any(|name| name.ends_with(PRUNED))
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.files.iter().any(|name| name.ends_with(DAMAGED))
    }

    pub(crate) fn file(&self, extension: &str) -> String {
        self.series.file(self.position, extension)
    }
}

/// The snapshots among the files of a series, in the order of the log. Other files are not ours, and are left alone.
pub(crate) fn backups(series: &Series, files: Vec<File>) -> Vec<Backup> {
    let mut found = BTreeMap::new();
    for file in files {
        let Some((position, extension)) = position_of(&file.name) else { continue };
        let backup = found.entry(position).or_insert_with(|| Backup {
            position,
            bytes: 0,
            verified_at: None,
            completed_at: None,
            series: series.clone(),
            files: Vec::new(),
        });
        match extension {
            MANIFEST => backup.completed_at = Some(file.modified),
            VERIFIED => backup.verified_at = Some(file.modified),
            _ => backup.bytes += file.bytes,
        }
        backup.files.push(file.name);
    }
    found.into_values().collect()
}

fn position_of(name: &str) -> Option<(SnapshotPosition, &str)> {
    let (stem, extension) = name.split_once("Z.")?;
    let [index, revision, time] = fields(stem)?;
    let (index, revision) = (index.parse().ok()?, Revision(revision.parse().ok()?));
    Some((SnapshotPosition { index, revision, taken_at: format!("{time}Z").parse().ok()? }, extension))
}

/// An object of the log in a bucket. It sorts by its last entry, so that a listing can start at any index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) first: u64,
    pub(crate) last: LogMark,
}

impl fmt::Display for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{}-{:016x}.log", self.last.index, self.first, self.last.checksum)
    }
}

impl Chunk {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [last, first, checksum] = fields(name.strip_suffix(".log")?)?;
        let last = LogMark { index: last.parse().ok()?, checksum: u64::from_str_radix(checksum, 16).ok()? };
        Some(Self { first: first.parse().ok()?, last })
    }
}

/// The chunks that continue the log from `next` to at most `through` without a gap, and the first missing entry if there
/// is a gap. `chunks` are sorted; those of a deposed leader may overlap with its successor's.
pub(crate) fn contiguous(chunks: &[Chunk], mut next: u64, through: u64) -> (Vec<Chunk>, Option<u64>) {
    let mut taken = Vec::new();
    for chunk in chunks {
        if next <= through && (chunk.first..=chunk.last.index).contains(&next) {
            next = chunk.last.index.saturating_add(1);
            taken.push(*chunk);
        }
    }
    let has_gap = next <= through && chunks.last().is_some_and(|chunk| chunk.last.index >= next);
    (taken, has_gap.then_some(next))
}

/// The snapshots that may be removed, the oldest first: those before the latest verified one. `all` is sorted by series,
/// then by position.
pub(crate) fn expendable(all: &[Backup]) -> &[Backup] {
    &all[..all.iter().rposition(Backup::is_proven).unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(number: u64) -> Series {
        Series { number, cluster: "0f".repeat(16), random: 0xab }
    }

    fn listed(series: &Series, files: &[(u64, &str)]) -> Vec<Backup> {
        let file = |(index, extension): &(u64, &str)| {
            let taken_at = "2026-01-02T03:04:05.6Z".parse().unwrap();
            let path = series.file(SnapshotPosition { index: *index, revision: Revision(7), taken_at }, extension);
            File { name: path.rsplit('/').next().unwrap().to_owned(), bytes: 10, modified: taken_at }
        };
        backups(series, files.iter().map(file).collect())
    }

    #[test]
    fn names_are_read_back_and_foreign_ones_are_not_ours() {
        assert_eq!(Series::parse(&series(3).to_string()), Some(series(3)));
        for foreign in ["photos", "2026-01-02", "3-0f-ab", &series(3).to_string()[1..]] {
            assert_eq!(Series::parse(foreign), None, "{foreign}");
        }
        let [found] = &listed(&series(1), &[(5, "snapshot.0"), (5, "snapshot.1"), (5, MANIFEST)])[..] else { panic!() };
        assert!(found.file(MANIFEST).ends_with("/snapshots/00000000000000000005-7-20260102T030405.600Z.manifest"));
        assert_eq!((found.bytes, found.completed_at.is_some(), found.verified_at), (20, true, None));
        let chunk = Chunk { first: 4, last: LogMark { index: 9, checksum: u64::MAX } };
        assert_eq!(Chunk::parse(&chunk.to_string()), Some(chunk));
    }

    #[test]
    fn overlaps_are_skipped_and_gaps_found() {
        let follow = |ranges: &[(u64, u64)], next, through| {
            let chunk =
                |(first, index): &(u64, u64)| Chunk { first: *first, last: LogMark { index: *index, checksum: 0 } };
            let (taken, gap) = contiguous(&ranges.iter().map(chunk).collect::<Vec<_>>(), next, through);
            (taken.iter().map(|chunk| chunk.last.index).collect::<Vec<_>>(), gap)
        };
        assert_eq!(follow(&[(1, 4), (7, 8), (5, 9), (9, 9), (10, 12)], 3, u64::MAX), (vec![4, 9, 12], None));
        assert_eq!(follow(&[(1, 4), (6, 8)], 3, u64::MAX), (vec![4], Some(5)));
        assert_eq!(follow(&[(1, 4), (6, 8)], 3, 4), (vec![4], None));
        assert_eq!(follow(&[(1, 4)], 5, u64::MAX), (vec![], None));
    }

    #[test]
    fn nothing_goes_before_a_later_snapshot_is_verified() {
        let old = listed(&series(1), &[(90, MANIFEST), (90, VERIFIED)]);
        let gone = |current: &[(u64, &str)]| {
            let all = [old.clone(), listed(&series(2), current)].concat();
            expendable(&all).iter().map(|backup| backup.position.index).collect::<Vec<_>>()
        };
        assert_eq!(gone(&[(10, MANIFEST), (20, MANIFEST)]), [0; 0]);
        assert_eq!(gone(&[(10, VERIFIED)]), [0; 0]);
        assert_eq!(
            gone(&[(10, MANIFEST), (15, SNAPSHOT), (20, MANIFEST), (20, VERIFIED), (30, MANIFEST)]),
            [90, 10, 15]
        );
    }
}
