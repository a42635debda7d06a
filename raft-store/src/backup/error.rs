//! What can be wrong with a backup; each text says what to do next.

use std::io;
use std::path::{Path, PathBuf};

use super::frame::Broken;
use crate::disk::DiskError;
use crate::error::OpenError;
use crate::model::Revision;
use crate::state::encryption::KeyId;

/// Why a file cannot be used, or a restore was not made. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{path} is not a {kind} of a store")]
    Foreign { path: PathBuf, kind: &'static str },
    #[error("{path} has format {found}, this version reads {supported}: use the version that wrote it, or a later one")]
    NewerFormat { path: PathBuf, found: u32, supported: u32 },
    #[error(
        "the store in {path} is at feature level {found}, this version knows {supported}: use the version that wrote it, \
         or a later one"
    )]
    NewerLevel { path: PathBuf, found: u32, supported: u32 },
    #[error("{path} is cut off: copy it again, or use another one")]
    CutOff { path: PathBuf },
    #[error("{path} is damaged ({detail}): copy it again, or use another one")]
    Damaged { path: PathBuf, detail: String },
    #[error("{path} is encrypted with key {key}: {why}")]
    Sealed { path: PathBuf, key: KeyId, why: String },
    #[error("{path}")]
    Io { path: PathBuf, source: io::Error },
    #[error("data directory {path} holds a store already: name another one, or move this one away")]
    Occupied { path: PathBuf },
    #[error("member {name} is not one of those that the store is restored for ({members})")]
    NotAMember { name: String, members: String },
    #[error("{path} holds only what clients of the etcd API see: an archived log needs a snapshot of the whole store")]
    NotWhole { path: PathBuf },
    #[error("archive {path} has no log of cluster {cluster}, which the snapshot is of{others}")]
    NotArchived { path: PathBuf, cluster: String, others: String },
    #[error(
        "archive {path} has a gap: entry {from} of the log is missing, the next one is {to}; restore a snapshot that was \
         taken after the gap"
    )]
    Gap { path: PathBuf, from: u64, to: u64 },
    #[error("the snapshot was taken after {wanted}, at {taken}: use an earlier one")]
    Later { wanted: String, taken: String },
    #[error("the archived log ends at {reached}, before {wanted}")]
    Earlier { wanted: String, reached: String },
    #[error(
        "the log ends at revision {reached}, but {later}; or pass --to-revision {reached} to give up the later writes"
    )]
    Unreachable { reached: Revision, later: String },
    #[error(transparent)]
    Directory(#[from] OpenError),
    #[error("the state cannot be written to {path}")]
    Disk { path: PathBuf, source: DiskError },
}

impl BackupError {
    pub(super) fn io(path: &Path) -> impl Fn(io::Error) -> Self + '_ {
        |source| Self::Io { path: path.to_owned(), source }
    }

    pub(super) fn disk(path: &Path) -> impl Fn(DiskError) -> Self + '_ {
        |source| Self::Disk { path: path.to_owned(), source }
    }

    /// What a reader of `path`, which should be a `kind`, has met.
    pub(super) fn of(broken: Broken, path: &Path, kind: &'static str, supported: u32) -> Self {
        let path = path.to_owned();
        match broken {
            Broken::Foreign => Self::Foreign { path, kind },
            Broken::Newer(found) => Self::NewerFormat { path, found, supported },
            Broken::CutOff => Self::CutOff { path },
            Broken::Damaged(detail) => Self::Damaged { path, detail },
            Broken::Io(source) => Self::Io { path, source },
        }
    }
}

/// A revision as a point in a store's history.
pub(super) fn at_revision(revision: Revision) -> String {
    format!("revision {revision}")
}
