//! The entries of the log that the state has not applied. Without a quorum nobody can say which of them were committed,
//! so recovery takes them all: an acknowledged write is never lost, and an unacknowledged one may take effect.

use crate::disk::log::LogDisk;
use crate::disk::{DiskError, Family, View};
use crate::raft::log::record;
use crate::raft::machine::{self, APPLIED_KEY};
use crate::raft::{Payload, StoredMembership};
use crate::state::apply::overlay::Overlay;
use crate::state::engine::{self, Pending};

const READ_BYTES: usize = 2 << 20;

/// `view` with the rest of `log` applied, in memory. The log is cut at each flush of the state, which bounds the rest.
pub(super) fn applied_to<'a>(view: &'a dyn View, log: &dyn LogDisk) -> Result<Overlay<'a>, DiskError> {
    let mut applied = machine::applied(view)?;
    let mut next = applied.log_id.map_or(0, |id| id.index + 1);
    // A log that lost to an installed checkpoint may go on in an older term.
    let last = crate::raft::log::last(log)?.filter(|last| Some(*last) > applied.log_id);
    let end = last.map_or(0, |last| last.index + 1);
    let missing = |index| DiskError::Corrupt(format!("log entry {index} is missing"));
    let mut pending = Vec::new();
    while next < end {
        let records = log.read(next, end, READ_BYTES)?;
        if records.is_empty() {
            return Err(missing(next));
        }
        for (index, bytes) in records {
            if index != next {
                return Err(missing(next));
            }
            let entry = record::decode(index, &bytes)?;
            applied.log_id = Some(entry.log_id);
            let body = match entry.payload {
                Payload::Blank => None,
                Payload::Normal(body) => Some(body.0),
                Payload::Membership(membership) => {
                    applied.membership = StoredMembership::new(Some(entry.log_id), membership);
                    None
                }
            };
            pending.push(Pending { index, body });
            next += 1;
        }
    }
    let mut after = engine::preview(view, pending)?;
    after.batch.put(Family::Meta, APPLIED_KEY, applied.seal());
    Ok(after)
}
