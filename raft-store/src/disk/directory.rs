//! The data directory: one process at a time, one member, a known format.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use bincode::{Decode, Encode};
use quorate_env::Random;
use quorate_env::durable::{self, Access};

use crate::disk::log::{LogDisk, LogOp};
use crate::disk::rocks_state::io_error;
use crate::disk::{DiskError, envelope};
use crate::error::OpenError;
use crate::status::MemberId;

/// What this version writes.
const FORMAT: u32 = 1;
/// The same where something may be sealed, which earlier versions cannot read. With 2, what tells who may do what was clear.
const SEALED_FORMAT: u32 = 3;
pub(crate) const FORMAT_FILE: &str = "FORMAT";
const LOCK_FILE: &str = "LOCK";
/// The log's directory.
pub(crate) const LOG: &str = "raft";
/// The state's.
pub(crate) const STATE: &str = "state";
const IDENTITY: &str = "identity";
/// Beside the log: the number of a member that joined a group; a founding member's follows from its name.
pub(crate) const NUMBER: &str = "number";
const RESTORED: &str = "restored";
const RESTORED_AT: &str = "restored-at";

/// Whose data this is.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Identity {
    pub(crate) name: String,
    /// Drawn when the directory was made: tells it from an empty one that took its place.
    pub(crate) incarnation: u64,
}

/// Held while the directory is in use; the operating system releases it with the process.
#[derive(Debug)]
pub(crate) struct Lock(File);

impl Drop for Lock {
    /// Closing is not enough: a child process shares the descriptor between its fork and its exec.
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tracing::warn!(%error, "the data directory was not unlocked");
        }
    }
}

/// Where a restore makes what is to become the directory at `path`.
pub(crate) fn restoring(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".restoring");
    PathBuf::from(name)
}

/// Make the directory, lock it, and check or write its format.
pub(crate) fn lock(path: &Path) -> Result<Lock, OpenError> {
    let disk = |error| OpenError::of_disk(path, io_error(error));
    expect_no_etcd_data(path)?;
    durable::create_dir_all(path, Access::Default).map_err(disk)?;
    let file = File::options().create(true).truncate(false).write(true).open(path.join(LOCK_FILE)).map_err(disk)?;
    let lock = match file.try_lock() {
        Ok(()) => Lock(file),
        Err(TryLockError::WouldBlock) => return Err(OpenError::InUse { path: path.to_owned() }),
        Err(TryLockError::Error(error)) => return Err(disk(error)),
    };
    let aside = restoring(path);
    if !path.join(LOG).exists() && aside.exists() {
        return Err(OpenError::HalfRestored { path: path.to_owned(), aside });
    }
    match std::fs::read_to_string(path.join(FORMAT_FILE)) {
        Ok(text) => {
            let damaged = |_invalid| DiskError::Corrupt(format!("file {FORMAT_FILE} holds no number"));
            let found: u32 = text.trim().parse().map_err(damaged).map_err(|error| OpenError::of_disk(path, error))?;
            if found > SEALED_FORMAT {
                return Err(OpenError::NewerFormat { path: path.to_owned(), found, supported: SEALED_FORMAT });
            }
            if found < FORMAT {
                let unknown = DiskError::Corrupt(format!("file {FORMAT_FILE} holds {found}, which was never a format"));
                return Err(OpenError::of_disk(path, unknown));
            }
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            // It is written before anything else is.
            if path.join(LOG).exists() {
                let missing = DiskError::Corrupt(format!("file {FORMAT_FILE} is missing"));
                return Err(OpenError::of_disk(path, missing));
            }
            write_format(path, FORMAT).map_err(disk)?;
        }
        Err(error) => return Err(disk(error)),
    }
    Ok(lock)
}

/// Refuses etcd's data directory: an empty store in its place would tell the clients that all their objects are gone.
pub fn expect_no_etcd_data(path: &Path) -> Result<(), OpenError> {
    let holds_etcd = ["member/snap", "member/wal"].iter().any(|inside| path.join(inside).is_dir());
    if !holds_etcd || path.join(FORMAT_FILE).exists() {
        return Ok(());
    }
    Err(OpenError::Config(format!(
        "data directory {path} holds etcd's data, which quorate does not read in place; start etcd on it, run `etcdctl \
         snapshot save FILE` and `quorate snapshot restore FILE --data-dir NEW` \
         (docs/cluster/migration.md), or give this member an empty directory",
        path = path.display()
    )))
}

/// Whether `path` is missing or empty.
pub(crate) fn is_vacant(path: &Path) -> bool {
    match std::fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

/// Takes back what a refused start has made in a vacant place, so that a store can be moved or restored there.
pub(crate) fn remove_unused(path: &Path) {
    let remove = |entry: std::io::Result<std::fs::DirEntry>| {
        let path = entry?.path();
        if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }
    };
    let emptied = std::fs::read_dir(path).and_then(|mut entries| entries.try_for_each(remove));

    // The last step fails for a mount point or a link, which may stay.
    if let Err(error) = emptied.and_then(|()| std::fs::remove_dir(path)) {
        tracing::debug!(%error, "the unused store was not removed");
    }
}

/// Lock a directory that exists, without a write.
pub(crate) fn lock_existing(path: &Path) -> Result<Lock, OpenError> {
    let disk = |error| OpenError::of_disk(path, io_error(error));
    let file = File::open(path.join(LOCK_FILE)).map_err(disk)?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse { path: path.to_owned() }),
        Err(TryLockError::Error(error)) => Err(disk(error)),
    }
}

/// The member that the log belongs to, if any.
pub(crate) fn identity(log: &dyn LogDisk) -> Result<Option<Identity>, DiskError> {
    log.meta(IDENTITY)?.map(|sealed| envelope::open(&sealed)).transpose()
}

/// Whether the log is somebody's already.
pub(crate) fn is_identified(log: &dyn LogDisk) -> Result<bool, DiskError> {
    Ok(log.meta(IDENTITY)?.is_some())
}

/// Keep versions out that cannot read what is sealed, or let them in again.
pub(crate) fn set_sealed(path: &Path, is_sealed: bool) -> Result<(), DiskError> {
    let format = if is_sealed { SEALED_FORMAT } else { FORMAT };
    // A full disk has no room for what is there already.
    let found = std::fs::read_to_string(path.join(FORMAT_FILE)).map_err(io_error)?;
    if found.trim() == format.to_string() { Ok(()) } else { write_format(path, format).map_err(io_error) }
}

/// The number that a group awaits this directory under, if it has been told one.
pub(crate) fn number(log: &dyn LogDisk) -> Result<Option<MemberId>, DiskError> {
    log.meta(NUMBER)?.map(|sealed| envelope::open(&sealed)).transpose()
}

/// What a restored directory began with, as a number that tells it from others; 0 for one that was not restored.
pub(crate) fn restored(log: &dyn LogDisk) -> Result<u64, DiskError> {
    log.meta(RESTORED)?.map_or(Ok(0), |sealed| envelope::open(&sealed))
}

/// What a restored directory began with. Members form a group only if their marks are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestoreMark {
    /// As [`restored`] returns it.
    pub(crate) number: u64,
    /// The revision at which the state begins, which is mixed into `number`; 0 if it can no longer be raised.
    pub(crate) revision: u64,
}

impl RestoreMark {
    pub(crate) fn new(origin: u64, revision: u64) -> Self {
        // An odd number is never 0, which stands for a directory that was not restored.
        Self { number: (origin | 1) ^ (revision << 1), revision }
    }

    pub(crate) fn load(log: &dyn LogDisk) -> Result<Self, DiskError> {
        let revision = log.meta(RESTORED_AT)?.map_or(Ok(0), |sealed| envelope::open(&sealed))?;
        Ok(Self { number: restored(log)?, revision })
    }

    /// Equal for directories that were restored from the same state, at whichever revision.
    pub(crate) fn origin(self) -> u64 {
        self.number ^ (self.revision << 1)
    }

    pub(crate) fn operations(self) -> Vec<LogOp> {
        let put = |name, number: u64| LogOp::Meta { name, value: envelope::seal(&number) };
        vec![put(RESTORED, self.number), put(RESTORED_AT, self.revision)]
    }
}

/// The bytes of log and state, about: files come and go while this looks.
pub(crate) fn size(path: &Path) -> u64 {
    let mut bytes = 0;
    let mut open = vec![path.join(LOG), path.join(STATE)];
    while let Some(directory) = open.pop() {
        let Ok(entries) = std::fs::read_dir(&directory) else { continue };
        for entry in entries {
            let Ok(metadata) =
                entry.as_ref().map_err(|_gone| ()).and_then(|entry| entry.metadata().map_err(|_gone| ()))
            else {
                continue;
            };
            if metadata.is_dir() {
                open.extend(entry.map(|entry| entry.path()));
            } else {
                bytes += metadata.len();
            }
        }
    }
    bytes
}

/// Make the names in a directory durable.
pub(crate) fn sync(path: &Path) -> Result<(), DiskError> {
    durable::sync(path).map_err(io_error)
}

/// Whole or not at all: a half-written number would look like damage ever after.
fn write_format(path: &Path, format: u32) -> std::io::Result<()> {
    durable::write(&path.join(FORMAT_FILE), format!("{format}\n").as_bytes(), Access::Default)
}

/// Read whose data the log is, or make it this member's.
pub(crate) fn identify(log: &dyn LogDisk, path: &Path, name: &str, random: &Random) -> Result<Identity, OpenError> {
    let disk = |source: DiskError| OpenError::of_disk(path, source);
    if let Some(sealed) = log.meta(IDENTITY).map_err(disk)? {
        let identity: Identity = envelope::open(&sealed).map_err(disk)?;
        if identity.name != name {
            let (path, name) = (path.to_owned(), name.to_owned());
            return Err(OpenError::OtherMember { path, found: identity.name, name });
        }
        return Ok(identity);
    }
    // Never 0, which stands for "not on record".
    let identity = Identity { name: name.to_owned(), incarnation: random.u64() | 1 };
    log.write(&[LogOp::Meta { name: IDENTITY, value: envelope::seal(&identity) }]).map_err(disk)?;
    Ok(identity)
}
