//! The store's errors, one enum for each thing that a caller does.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::model::Revision;

/// What a disk can answer beside data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    #[error("no space left on the device: {0}")]
    Full(String),
    #[error("{0}")]
    Io(String),
    #[error("stored data is damaged: {0}")]
    Corrupt(String),
}

/// Why a store could not be opened; each text says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(
        "a restore into data directory {path} was interrupted: run it again, or remove {aside} to begin with an empty store"
    )]
    HalfRestored { path: PathBuf, aside: PathBuf },
    #[error("data directory {path} is in use by another process; stop it, or choose another with --data-dir")]
    InUse { path: PathBuf },
    #[error(
        "data directory {path} was written in format {found}, this version reads up to {supported}; \
         start it with a newer version of quorate"
    )]
    NewerFormat { path: PathBuf, found: u32, supported: u32 },
    #[error(
        "data directory {path} belongs to a cluster at feature level {found}, this version knows levels up to {supported}; \
         start it with a newer version of quorate"
    )]
    NewerLevel { path: PathBuf, found: u32, supported: u32 },
    #[error(
        "member {peer} runs a release before 0.3.0 (feature level {level}), beside which this version does not work; either \
         upgrade the members to 0.3.0 first, one at a time, or stop all members and then start them with this version"
    )]
    OlderPeer { peer: String, level: u32 },
    #[error(
        "data directory {path} belongs to member {found}, but this member is named {name}; \
         start it with --name {found}, or with another --data-dir"
    )]
    OtherMember { path: PathBuf, found: String, name: String },
    #[error(
        "data directory {path} belongs to cluster {found}, but member {peer} is of cluster {theirs}; \
         point --data-dir to the directory that this member has of that cluster"
    )]
    OtherCluster { path: PathBuf, found: String, peer: String, theirs: String },
    #[error(
        "the cluster of data directory {path} was replaced by cluster {cluster} (member {peer}), which was restored or \
         recovered; this member is fenced, and its data is kept. To join that cluster, move {path} away and use `quorate \
         member add`. To serve the old data again, stop that cluster and start with --ignore-cluster {cluster}"
    )]
    Replaced { path: PathBuf, cluster: String, peer: String },
    #[error(
        "data directory {path} was restored or recovered while cluster {cluster} (member {peer}) went on serving without a \
         break; this member is fenced, and its data is kept. To join that cluster, move {path} away and use `quorate member \
         replace`. To serve the restored data, stop that cluster and start with --ignore-cluster {cluster}"
    )]
    Outlived { path: PathBuf, cluster: String, peer: String },
    #[error(
        "{path} holds no cluster, but {member} was a member of cluster {cluster}, whose nodes would stop their pods for an \
         empty one. Move the store back. If it is lost and most members still have theirs, restore nothing: start those, and use \
         `quorate member replace`. If all are lost, run `quorate snapshot restore DATA-DIR --data-dir DATA-DIR --name NAME` on \
         one member only, with its --initial-members. To begin an empty cluster, start with --ignore-cluster {cluster}"
    )]
    StoreMissing { path: PathBuf, member: String, cluster: String },
    #[error(
        "this member's --initial-members differ from those of {peer}: {difference}; give all members the same list"
    )]
    MembersDisagree { peer: String, difference: String },
    #[error(
        "the cluster that exists (of {members}) does not await member {name} at {address}; add it first, at one of those: \
         `quorate member add {name} --peer {address}`, or etcdctl's `member add`"
    )]
    NotAMember { name: String, address: String, members: String },
    #[error(
        "member {name} was removed from its cluster and takes no part any more; for it to return, empty {path}, add it again \
         (`quorate member add {name}`, or etcdctl's `member add`), and start it as that says"
    )]
    Removed { name: String, path: PathBuf },
    #[error(
        "data directory {path} belongs to a cluster with other members ({others}), which cannot reach this one; start it with \
         the address that it listens on for them"
    )]
    NotListening { path: PathBuf, others: String },
    #[error(
        "this member and member {peer} were restored from different snapshots, or to different points: restore all by the \
         same command, or only one of them, and start the others with empty directories"
    )]
    RestoredDifferently { peer: String },
    #[error(
        "data directory {path} is not the one that member {peer} knows member {name} by: taking part with an empty one \
         could lose writes that {name} has acknowledged; mount or move back the directory it had, the others go on \
         without it; if it is lost for good, have {name} replaced (`quorate member replace {name}`, or etcdctl's `member remove` and \
         `member add`) and start it as that says"
    )]
    Wiped { name: String, path: PathBuf, peer: String },
    #[error(
        "this member and member {peer} at {address} do not accept each other's certificates ({detail}); issue both \
         from the same peer CA: give all members a copy of the same --pki-dir"
    )]
    Untrusted { peer: String, address: String, detail: String },
    #[error("configuration: {0}")]
    Config(String),
    #[error(
        "cannot listen on {address} for the other members; is another member running? Stop it, or set another \
         --listen-peer (and --initial-members accordingly, on all members)"
    )]
    Listen { address: String, source: std::io::Error },
    #[error("data directory {path} cannot be used")]
    Disk { path: PathBuf, source: DiskError },
    #[error("no space left for data directory {path} ({detail}); free some, then start this member again")]
    Full { path: PathBuf, detail: String },
    /// With votes and entries goes what this member has promised, so nobody can give them back.
    #[error(
        "data directory {path} is damaged ({detail}); keep it aside: a member among several is removed from the cluster \
         and added again with an empty directory, the others go on meanwhile; a lone one is restored from a backup"
    )]
    Damaged { path: PathBuf, detail: String },
    #[error(
        "the state in data directory {path} is damaged ({detail}); where there are other members, move {path}/state \
         away and start this member again: it rebuilds its state from them; a lone one is restored from a backup"
    )]
    DamagedState { path: PathBuf, detail: String },
    #[error(
        "the state in data directory {path} must not be served: {detail}; stop this member, move {path}/state away \
         and start it again: it rebuilds its state from the log and from the other members"
    )]
    Fenced { path: PathBuf, detail: String },
    #[error(
        "data directory {path} holds values encrypted with key {key}, which this member was not given; put that key \
         back into the file of --seal-key-file, after the active key, or where else it was: seal.keys beside this \
         directory, or the file of --encryption-provider-config"
    )]
    Sealed { path: PathBuf, key: String },
    #[error("the store was stopped while opening")]
    Stopped,
}

impl OpenError {
    /// What the disk says about the state in `path`, which is not lost with this directory where there are other members.
    pub(crate) fn of_state(path: &Path, source: DiskError) -> Self {
        match source {
            DiskError::Corrupt(detail) => Self::DamagedState { path: path.to_owned(), detail },
            source @ (DiskError::Full(_) | DiskError::Io(_)) => Self::of_disk(path, source),
        }
    }

    /// What the disk says about `path`, with the next step.
    pub(crate) fn of_disk(path: &Path, source: DiskError) -> Self {
        let path = path.to_owned();
        match source {
            DiskError::Full(detail) => Self::Full { path, detail },
            DiskError::Corrupt(detail) => Self::Damaged { path, detail },
            source @ DiskError::Io(_) => Self::Disk { path, source },
        }
    }
}

/// Why a transaction was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// It was not applied and will not be.
    #[error("no leader to commit with: {0}")]
    Unavailable(String),
    /// It may have been applied, or may still be.
    #[error("the transaction's outcome is unknown after {0:?}")]
    FateUnknown(Duration),
    #[error("the transaction has {size} bytes, the limit is {limit}")]
    TooLarge { size: usize, limit: usize },
    #[error("the transaction has {count} operations and compares, the limit is {limit}")]
    TooMany { count: usize, limit: usize },
    #[error("key {0:?} is changed twice in the transaction")]
    DuplicateKey(String),
    /// Not queued; try again later.
    #[error("too many transactions are waiting, or too large ones; try again later")]
    Overloaded,
    /// Not applied: the disk refused it. Reads go on.
    #[error(
        "no space left on the store's disk; free some, writes resume by themselves \
         (while a reserve lasts, deletes go on, and updates that name the revision which they replace)"
    )]
    DiskFull,
    /// It was applied.
    #[error("the transaction was applied, but its response is too large to return; read what it has changed")]
    Untold,
    /// Not applied: members could not read it again from the log.
    #[error("the transaction cannot be written down so that members can read it again; the leader's log says why")]
    Unfit,
    /// This member answers nothing; others do.
    #[error("this member's state must not be served: {0}")]
    Fenced(String),
}

/// Why a read has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("the revision has been compacted; the oldest one kept is {at}")]
    Compacted { at: Revision },
    #[error("the revision is in the future; the newest one is {head}")]
    FutureRevision { head: Revision },
    #[error("no leader to confirm the read with: {0}")]
    Unavailable(String),
    #[error("the read was not confirmed within {0:?}")]
    Timeout(Duration),
    #[error("reading the store's disk: {0}")]
    Disk(String),
    /// Nothing of it was answered.
    #[error("the state of this member is damaged ({0}); its log says how to repair it")]
    Damaged(String),
    /// This member answers nothing; others do.
    #[error("this member's state must not be served: {0}")]
    Fenced(String),
}

impl From<DiskError> for ReadError {
    fn from(error: DiskError) -> Self {
        match error {
            DiskError::Corrupt(detail) => Self::Damaged(detail),
            DiskError::Full(_) | DiskError::Io(_) => Self::Disk(error.to_string()),
        }
    }
}

/// Why a watch ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchEnd {
    /// The watcher fell behind the history that is kept.
    #[error("the watch fell behind the oldest revision kept, {at}")]
    Compacted { at: Revision },
    /// The watcher's events could not be kept or read for it.
    #[error("the watch lost its place")]
    Overflow,
    /// The store is closing.
    #[error("the store is closing")]
    Closed,
}
