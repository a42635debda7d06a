//! How far a restore raises the revisions.
//!
//! By default a restored store begins at the time in microseconds. No store writes a million revisions a second, so that
//! exceeds whatever an earlier restore of any backup has reached, without knowing of it. Until the year 2255 it is below
//! 2^53, so JSON numbers hold it exactly.
//!
//! Members that are restored one after another therefore differ. Before any of them takes part they meet, and the earlier
//! ones raise their revisions to those of the last (`cluster::bootstrap`, [`raise_to`]).

use bincode::{Decode, Encode};
use bytes::Bytes;
use jiff::Timestamp;

use super::proto::Record;
use super::save;
use crate::disk::record::Current;
use crate::disk::{Batch, DiskError, Family, StateDisk, View, envelope};
use crate::model::{Revision, key_after};
use crate::state::apply::Scalars;
use crate::state::mvcc::{self, SCALARS_KEY};

/// No cluster writes so much between a snapshot and its end. Every restore has reached at least this revision by default.
pub const BUMP_REVISION: u64 = 1_000_000_000;
/// A clock that shows fewer microseconds (the year 2001) was never set.
const EARLIEST_MICROS: u64 = 1_000_000_000_000_000;
/// How much of a clock that is behind still counts, so that repeated restores differ: about three hours.
const SPREAD_MICROS: u64 = 10_000_000_000;
/// The families whose records hold revisions.
const SHIFTED: [Family; 2] = [Family::Current, Family::Expiry];
/// In family `meta`, while [`raise_to`] is unfinished.
const PROGRESS_KEY: &[u8] = b"raising";

/// Where the revisions of a restored store begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bump {
    /// Exactly so much later than the restored state.
    By(u64),
    /// At the time `now`, and in any case beyond `above`, the highest revision that is known of other backups.
    ToTime { now: Timestamp, above: Revision },
}

impl Bump {
    pub fn to_time(now: Timestamp) -> Self {
        Self::ToTime { now, above: Revision(0) }
    }

    /// What is added to every revision of a state at `old`.
    pub(super) fn amount(self, old: u64) -> u64 {
        match self {
            Self::By(amount) => amount,
            Self::ToTime { now, above } => {
                let micros = u64::try_from(now.as_microsecond()).unwrap_or_default();
                let highest = old.max(above.0);
                let is_usable = micros > highest.max(EARLIEST_MICROS);

                (if is_usable { micros } else { highest + BUMP_REVISION + micros % SPREAD_MICROS }) - old
            }
        }
    }
}

/// The same records in a store whose revisions are all later by `bump`.
pub(super) fn shifted(family: Family, records: Vec<Record>, bump: u64) -> Result<Batch, DiskError> {
    let mut batch = Batch::default();
    for Record { key, value } in records {
        let value = match family {
            _ if bump == 0 => value,
            Family::Current => {
                let mut record = Current::decode(value)?;
                record.create.0 += bump;
                record.modified.0 += bump;
                record.encode()
            }
            // Which put it goes with.
            Family::Expiry => {
                let revision = <[u8; 8]>::try_from(&value[..]).map(u64::from_be_bytes);
                let revision = revision.map_err(|_length| DiskError::Corrupt("a record of family ttl".to_owned()))?;
                Bytes::copy_from_slice(&(revision + bump).to_be_bytes())
            }
            Family::Old | Family::Revisions | Family::Meta | Family::Counters | Family::Dedup => value,
        };
        batch.put(family, key, value);
    }
    Ok(batch)
}

/// The records that are still to be shifted. It is written with each block, so that a crash shifts none twice.
#[derive(Encode, Decode)]
struct Progress {
    amount: u64,
    /// An index into [`SHIFTED`].
    family: usize,
    from: Vec<u8>,
}

/// Raises the revisions of all keys, but not the state's own.
pub(super) fn shift_keys(state: &dyn StateDisk, bump: Bump) -> Result<(), DiskError> {
    let amount = bump.amount(read(state, mvcc::scalars)?.revision);
    shift_from(state, Progress { amount, family: 0, from: Vec::new() })
}

/// Makes a restored state that has never served equal to one that was restored at `revision`. It can be interrupted at
/// any point and repeated. Blocks its thread.
pub(crate) fn raise_to(state: &dyn StateDisk, revision: u64) -> Result<(), DiskError> {
    let old = read(state, mvcc::scalars)?;
    if old.revision < revision {
        let progress = Progress { amount: revision - old.revision, family: 0, from: Vec::new() };
        let mut batch = Batch::default();
        batch.put(Family::Meta, SCALARS_KEY, envelope::seal(&Scalars { revision, compacted: revision, ..old }));
        batch.put(Family::Meta, PROGRESS_KEY, envelope::seal(&progress));
        state.write(&batch)?;
    }

    let Some(progress) = read(state, |view| view.get(Family::Meta, PROGRESS_KEY))? else { return Ok(()) };
    shift_from(state, envelope::open(&progress)?)?;
    state.flush()
}

fn shift_from(state: &dyn StateDisk, mut progress: Progress) -> Result<(), DiskError> {
    while let Some(&family) = SHIFTED.get(progress.family) {
        let records = read(state, |view| save::block(&mut *view.sweep(family, &progress.from, &[])?))?;
        progress = match records.last() {
            Some(last) => Progress { from: key_after(&last.key).into(), ..progress },
            None => Progress { family: progress.family + 1, from: Vec::new(), ..progress },
        };

        let mut batch = shifted(family, records, progress.amount)?;
        if progress.family < SHIFTED.len() {
            batch.put(Family::Meta, PROGRESS_KEY, envelope::seal(&progress));
        } else {
            batch.delete(Family::Meta, PROGRESS_KEY);
        }
        state.write(&batch)?;
    }
    Ok(())
}

pub(super) fn read<T>(state: &dyn StateDisk, read: impl Fn(&dyn View) -> Result<T, DiskError>) -> Result<T, DiskError> {
    let mut found = Err(DiskError::Io("the disk gave no view".to_owned()));
    state.view(&mut |view| found = read(view));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begins_at(now: &str, old: u64, above: u64) -> u64 {
        old + Bump::ToTime { now: now.parse().unwrap(), above: Revision(above) }.amount(old)
    }

    #[test]
    fn a_later_restore_of_any_point_begins_later() {
        let first = begins_at("2026-01-02T03:04:05Z", 900, 0);
        assert_eq!(first, 1_767_323_045_000_000);
        for old in [7, 900, first + 50] {
            assert_eq!(begins_at("2026-01-02T03:04:06Z", old, first + 50), first + 1_000_000);
        }
        assert!(begins_at("2250-01-01T00:00:00Z", 900, 0) < 1 << 53);
    }

    #[test]
    fn a_clock_that_is_behind_still_exceeds_the_source() {
        let highest = 1_767_323_045_000_000;
        assert_eq!(begins_at("1970-01-01T00:01:00Z", 900, 0), 900 + BUMP_REVISION + 60_000_000);
        assert_eq!(begins_at("1970-01-01T00:01:00Z", 900, highest), highest + BUMP_REVISION + 60_000_000);
        assert!(begins_at("2025-01-01T00:00:01Z", highest, 0) > begins_at("2025-01-01T00:00:00Z", highest, 0));
    }
}
