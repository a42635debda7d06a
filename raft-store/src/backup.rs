//! Backups: the state as a file, a log of all that came after it, and a store made of both.
//!
//! Start at [`Store::snapshot`](crate::Store::snapshot) (`save`, `file`), then [`restore()`] (what is the same in the new
//! store, and what must not be), `replay` (archived entries, of `segment`, through the same apply code). After a lost quorum,
//! [`Survivor`] reads a stopped member's directory. [`import`] and [`export`] exchange keys with other stores. The store
//! schedules nothing: the caller that keeps backups takes [`Excerpt`]s of the log, restores by [`restore_span`], and compares
//! [`StateDigest`]s.
//!
//! - A file is whole or refused: each message has its checksum, the whole has another, nothing appears under its name before
//!   it has been read again.
//! - A restored store is another cluster, later than all that anybody has seen of the old one: every revision has moved on (`bump`),
//!   and what was before is compacted (`tests/it/backup.rs`).
//! - Backups are ordered by the log, so a wrong clock misleads no restore (`moment`).
//! - A restore that sees a later state than it reaches fails, unless an earlier point was named (`later`).
//! - What is encrypted at rest is encrypted in every copy, if the user holds a key (`copy_key`, `sealed`).

mod bump;
pub(crate) mod copy_key;
pub(crate) mod digest;
mod error;
mod etcd_commands;
mod excerpt;
mod exchange;
mod file;
mod frame;
mod landing;
mod later;
mod moment;
mod replay;
mod report;
mod restore;
mod save;
mod sealed;
mod segment;
mod successor;
mod survivor;
mod tail;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;

use jiff::Timestamp;

pub(crate) use bump::raise_to;
pub use bump::{BUMP_REVISION, Bump};
pub use digest::StateDigest;
pub use error::BackupError;
pub use excerpt::{Excerpt, LogMark, Reach, reach, segment_start};
pub use exchange::{Exported, Import, export, import};
pub use landing::Landing;
pub use later::mark_archived;
pub use replay::{LogSpan, Observer, Replay, Until, Version};
pub use report::{BackupReport, CopyKeyStatus, KeptKeys};
pub use restore::{Restore, Restored, restore, restore_span};
pub(crate) use save::{Contents, Encryption, Source};
pub use save::{Snapshot, SnapshotPosition};
pub use sealed::{BackupKey, FindKey};
pub use segment::{Segment, end as last_archived, list as segments};
pub use survivor::Survivor;

use crate::model::Revision;
use crate::state::encryption::{self, KeyId};
use file::{Next, Reader};

/// The generated messages.
pub(crate) mod proto {
    #![expect(unreachable_pub, clippy::trivially_copy_pass_by_ref, reason = "generated code")]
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
    /// The keys that a restore needs; none if the file is clear.
    pub encrypted_with: BTreeSet<KeyId>,
}

/// What the first blocks of a snapshot's file say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub cluster_id: String,
    pub position: SnapshotPosition,
    pub key: Option<KeyId>,
}

/// Unlike [`inspect`], it does not verify the file.
pub fn head(path: &Path) -> Result<Head, BackupError> {
    let mut file = Reader::open(path)?;
    let key = match file.next()? {
        Next::Sealed(block) => encryption::id_of(&block.body),
        Next::Block(_) | Next::End(_) => None,
    };
    Ok(Head { position: SnapshotPosition::in_header(&file.header), cluster_id: file.header.cluster_id, key })
}

/// Read the whole file of a snapshot, and with that verify it.
pub fn inspect(path: &Path) -> Result<Summary, BackupError> {
    let mut file = Reader::open(path)?;
    let mut encrypted_with = BTreeSet::new();
    let keys = loop {
        match file.next()? {
            Next::Block(_) => {}
            Next::Sealed(block) => encrypted_with.extend(encryption::id_of(&block.body)),
            Next::End(end) => break end.keys,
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
        encrypted_with,
    })
}

/// Milliseconds since 1970 as a time.
fn time_of(ms: u64) -> Timestamp {
    i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
}
