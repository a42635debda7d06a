//! How long the log's file was when all in it had reached the disk. A file that is shorter later, or gone, was damaged: RocksDB
//! cannot tell that from a last write that a power cut has torn, and would go on without what was acknowledged.
//!
//! The note itself waits for no disk. One that is old, or lost, only tells less.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_env::durable::{self, Access};

use super::DiskError;
use super::ahead::newest;
use super::rocks_state::io_error;

const NOTE: &str = "SYNCED";

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Synced {
    begun: AtomicU64,
    done: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Holds nothing of writes that were begun later than this one.
    seen: Option<(Noted, u64)>,
    noted: Option<Noted>,
}

/// So much of a file had reached the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Noted {
    name: String,
    pub(super) length: u64,
}

impl Synced {
    /// Around one write at a time, which waits for the disk.
    pub(super) fn write<T>(&self, write: impl FnOnce() -> Result<T, DiskError>) -> Result<T, DiskError> {
        self.begun.fetch_add(1, Ordering::AcqRel);
        let written = write()?;
        self.done.store(self.begun.load(Ordering::Acquire), Ordering::Release);
        Ok(written)
    }

    /// To be called from time to time. What was being written at one look has reached the disk by a later one.
    pub(super) fn note(&self, directory: &Path) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        self.keep(&mut state, directory)?;
        if let Some((path, length)) = longest(directory)? {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            state.seen = Some((Noted { name, length }, self.begun.load(Ordering::Acquire)));
        }
        self.keep(&mut state, directory)
    }

    fn keep(&self, state: &mut State, directory: &Path) -> Result<(), DiskError> {
        let done = self.done.load(Ordering::Acquire);
        let Some((noted, _)) = state.seen.take_if(|(_, begun)| *begun <= done) else { return Ok(()) };
        if state.noted.as_ref() == Some(&noted) {
            return Ok(());
        }
        let note = format!("{} {}\n", noted.name, noted.length);
        durable::write_unsynced(&directory.join(NOTE), note.as_bytes(), Access::Default).map_err(io_error)?;
        state.noted = Some(noted);
        Ok(())
    }
}

fn longest(directory: &Path) -> Result<Option<(PathBuf, u64)>, DiskError> {
    let Some(newest) = newest(directory).map_err(io_error)? else { return Ok(None) };
    match std::fs::metadata(&newest) {
        Ok(metadata) => Ok(Some((newest, metadata.len()))),
        // Another one has taken its place.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error(error)),
    }
}

/// What must be there of the file that is written to; an error if it is not.
pub(super) fn check(directory: &Path) -> Result<Option<(PathBuf, u64)>, DiskError> {
    let text = std::fs::read_to_string(directory.join(NOTE)).unwrap_or_default();
    let noted = text.strip_suffix('\n').and_then(|line| line.split_once(' '));
    let Some((name, Ok(length))) = noted.map(|(name, length)| (name, length.parse::<u64>())) else { return Ok(None) };
    let path = directory.join(name);
    match std::fs::metadata(&path) {
        Ok(metadata) if metadata.len() < length => {
            let (path, found) = (path.display(), metadata.len());
            Err(DiskError::Corrupt(format!("{path} has {found} bytes, and had {length}")))
        }
        Ok(_) => Ok(Some((path, length))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            // It goes once all in it is in tables, and then there is a newer one.
            match newest(directory).map_err(io_error)? {
                Some(newer) if newer > path => Ok(None),
                Some(_) | None => Err(DiskError::Corrupt(format!("{} is missing", path.display()))),
            }
        }
        Err(error) => Err(io_error(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_has_reached_the_disk_must_be_there() {
        let directory = tempfile::tempdir().unwrap();
        let (synced, log) = (Synced::default(), directory.path().join("000004.log"));
        assert_eq!(check(directory.path()).unwrap(), None);
        synced.write(|| std::fs::write(&log, [1; 100]).map_err(io_error)).unwrap();
        synced.note(directory.path()).unwrap();
        // One that is under way, or has failed, may be cut off.
        let during = synced.write(|| {
            std::fs::write(&log, [1; 200]).unwrap();
            synced.note(directory.path()).unwrap();
            Err::<(), _>(DiskError::Io("no answer".to_owned()))
        });
        during.unwrap_err();
        synced.note(directory.path()).unwrap();
        assert_eq!(check(directory.path()).unwrap(), Some((log.clone(), 100)));
        std::fs::write(&log, [1; 99]).unwrap();
        assert!(check(directory.path()).unwrap_err().to_string().ends_with("has 99 bytes, and had 100"));
        std::fs::remove_file(&log).unwrap();
        assert!(check(directory.path()).unwrap_err().to_string().ends_with("000004.log is missing"));
        std::fs::write(directory.path().join("000009.log"), "").unwrap();
        assert_eq!(check(directory.path()).unwrap(), None);
    }
}
