//! Backups: the state as a file, a log of all that came after it, and a store made of both.
//!
//! Start at [`Store::snapshot`](crate::Store::snapshot) (`save`, `file`), then [`restore()`] (what is the same in the new
//! store, and what must not be), `replay` (archived entries through the same apply code). While a store runs, its leader
//! keeps the archive (`archiver`, `segment`) and takes snapshots by the clock (`schedule`). After a lost quorum, [`Survivor`] reads a
//! stopped member's directory. [`import`] and [`export`] exchange keys with other stores. A caller that keeps backups
//! itself takes [`Excerpt`]s of the log, restores by [`restore_span`], and compares [`StateDigest`]s.
//!
//! - A file is whole or refused: each message has its checksum, the whole has another, nothing appears under its name before
//!   it has been read again.
//! - A restored store is another cluster, later than all that anybody has seen of the old one: every revision has moved on (`bump`),
//!   and what was before is compacted (`tests/it/backup.rs`).
//! - Backups are ordered by the log, so a wrong clock removes none (`retention`) and misleads no restore (`moment`).
//! - What fails here is logged, counted, reported to the other members and tried again; the store does not wait for it.

mod archiver;
mod bump;
pub(crate) mod digest;
mod error;
mod etcd_commands;
mod excerpt;
mod exchange;
mod file;
mod frame;
mod landing;
mod metrics;
mod moment;
mod replay;
mod report;
mod restore;
mod retention;
mod save;
mod schedule;
mod sealed;
mod segment;
mod successor;
mod survivor;
mod tail;
#[cfg(test)]
mod tests;

use std::path::Path;

use jiff::Timestamp;

pub use archiver::Archive;
pub(crate) use archiver::Archiver;
pub(crate) use bump::raise_to;
pub use bump::{BUMP_REVISION, Bump};
pub use digest::StateDigest;
pub use error::BackupError;
pub use excerpt::{BackupKey, Excerpt, LogMark, Reach, reach, segment_start};
pub use exchange::{Exported, Import, export, import};
pub use landing::Landing;
pub(crate) use metrics::Metrics;
pub use replay::{LogSpan, Observer, Replay, Until, Version};
pub use report::BackupReport;
pub use restore::{Restore, Restored, restore, restore_span};
pub(crate) use save::{Contents, Source};
pub use save::{Snapshot, SnapshotPosition};
pub use schedule::Schedule;
pub(crate) use schedule::Scheduler;
pub use sealed::FindKey;
pub use survivor::Survivor;

use crate::model::Revision;
use file::{Next, Reader};

/// The generated messages.
pub(crate) mod proto {
    #![expect(unreachable_pub, reason = "generated code")]
    tonic::include_proto!("quorate.backup.v1");
}

/// What the file of a snapshot tells about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub revision: Revision,
    /// Keys that can be read at this revision.
    pub keys: u64,
    pub bytes: u64,
    /// The file's SHA-256, in hexadecimal digits.
    pub hash: String,
    /// Of the program that took it.
    pub version: String,
    pub cluster_id: String,
    pub taken_at: Timestamp,
    /// Only what clients of the etcd API see of a larger store.
    pub etcd_only: bool,
}

/// Read the whole file of a snapshot, and with that verify it.
pub fn inspect(path: &Path) -> Result<Summary, BackupError> {
    let mut file = Reader::open(path)?;
    let keys = loop {
        if let Next::End(end) = file.next()? {
            break end.keys;
        }
    };
    let header = &file.header;
    Ok(Summary {
        revision: Revision(header.revision),
        keys,
        bytes: file.bytes,
        hash: hex::encode(file.checksum),
        version: header.version.clone(),
        cluster_id: header.cluster_id.clone(),
        taken_at: time_of(header.taken_at_ms),
        etcd_only: header.etcd_only,
    })
}

/// Backups create no directory: where one is missing, so is the share that should be mounted there.
fn check_directory(directory: &Path) -> Result<(), BackupError> {
    std::fs::read_dir(directory).map(drop).map_err(BackupError::directory(directory))
}

/// Milliseconds since 1970 as a time.
fn time_of(ms: u64) -> Timestamp {
    i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
}
