//! The log for the caller that keeps backups, in the format of the archive.

use std::path::Path;

use bytes::{Bytes, BytesMut};
use jiff::Timestamp;
use ring::digest::{Context, SHA256};

use super::proto::{ArchivedEntry, LogPosition, SegmentHeader};
use super::{BackupError, BackupKey, FindKey, replay, segment, time_of};
use crate::disk::DiskError;
use crate::raft::{Entry, Payload};

/// Identifies an entry. A store whose directory was put back reuses indexes, and then the checksum differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogMark {
    pub index: u64,
    pub checksum: u64,
}

impl LogMark {
    fn of(entry: &ArchivedEntry) -> Self {
        let position = entry.position.unwrap_or_default();
        let body = entry.body.as_deref().unwrap_or_default();
        let mut hash = Context::new(&SHA256);
        for part in [&position.term.to_be_bytes(), &position.leader.to_be_bytes(), body] {
            hash.update(part);
        }

        let first_bytes = hash.finish().as_ref().first_chunk().copied().unwrap_or_default();
        Self { index: position.index, checksum: u64::from_be_bytes(first_bytes) }
    }
}

/// Consecutive committed entries.
#[derive(Clone, Debug)]
pub struct Excerpt {
    /// To be appended to [`segment_start`], or to the previous excerpt.
    pub bytes: Bytes,
    pub last: LogMark,
    /// When the last entry that carries a time was proposed.
    pub at: Option<Timestamp>,
}

impl Excerpt {
    pub(crate) fn of(entries: Vec<Entry>, key: Option<&BackupKey>) -> Result<Option<Self>, DiskError> {
        let entries: Vec<ArchivedEntry> = entries.into_iter().map(archived).collect();
        let Some(last) = entries.last().map(LogMark::of) else { return Ok(None) };
        let at = replay::last_time(&entries)?.map(time_of);
        Ok(Some(Self { bytes: segment::block(entries, key)?.freeze(), last, at }))
    }
}

fn archived(entry: Entry) -> ArchivedEntry {
    let id = entry.log_id;
    let body = match entry.payload {
        Payload::Normal(body) => Some(body.0),
        Payload::Blank | Payload::Membership(_) => None,
    };
    let position = LogPosition { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index };
    ArchivedEntry { position: Some(position), body }
}

/// The first bytes of a segment, whose file [`Segment::new`](super::Segment::new) names.
pub fn segment_start(cluster_id: &str, now: Timestamp) -> Bytes {
    let begun_at_ms = u64::try_from(now.as_millisecond()).unwrap_or_default();
    BytesMut::freeze(segment::start(SegmentHeader { cluster_id: cluster_id.to_owned(), begun_at_ms }))
}

/// How far a folder of segments can be read without a gap.
#[derive(Debug, Default)]
pub struct Reach {
    pub last: Option<LogMark>,
    /// When the last entry that carries a time was proposed.
    pub at: Option<Timestamp>,
    /// Why it ends there, unless it just ends.
    pub broken: Option<BackupError>,
}

/// Reads the entries `first..=through` in a folder of segments. Blocks its thread.
pub fn reach(folder: &Path, first: u64, through: u64, find: FindKey<'_>) -> Reach {
    let mut reach = Reach::default();
    let mut read = || -> Result<(), BackupError> {
        let mut log = segment::Log::open(folder, first)?.through(through);
        while let Some(entries) = log.next(find)? {
            reach.at = replay::last_time(&entries).map_err(BackupError::disk(folder))?.map(time_of).or(reach.at);
            reach.last = entries.last().map(LogMark::of);
        }
        Ok(())
    };
    let broken = read().err();
    Reach { broken, ..reach }
}
