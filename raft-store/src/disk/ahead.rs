//! Space that the log's file has before it needs it: what others leave of the disk then does not matter to what is appended.

use std::fs::OpenOptions;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use parking_lot::Mutex;

use super::DiskError;
use super::rocks_state::io_error;

/// What the system counts a file's space in.
pub(super) const BLOCK_BYTES: u64 = 512;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    /// The file that has its space.
    held: Mutex<Option<PathBuf>>,
}

impl Ahead {
    /// Give the file that RocksDB appends to in `directory` space up to `bytes`, beyond its end.
    pub(super) fn hold(&self, directory: &Path, bytes: usize) -> Result<(), DiskError> {
        let Some(newest) = newest(directory).map_err(io_error)? else { return Ok(()) };
        let mut held = self.held.lock();
        if held.as_ref() == Some(&newest) {
            return Ok(());
        }
        let file = match OpenOptions::new().write(true).open(&newest) {
            // Another one has taken its place.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(io_error)?,
        };
        let length = i64::try_from(bytes).unwrap_or(i64::MAX);
        match fallocate(&file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, length) {
            Err(Errno::EOPNOTSUPP) => tracing::warn!(
                path = %directory.display(),
                "this file system cannot hold space for the log: if others fill it, deletes are refused, too"
            ),
            taken => taken.map_err(|error| io_error(error.into()))?,
        }
        *held = Some(newest);
        Ok(())
    }
}

/// Bytes that the file has which RocksDB appends to in `directory`, beyond its end.
pub(super) fn held(directory: &Path) -> Result<u64, DiskError> {
    let Some(newest) = newest(directory).map_err(io_error)? else { return Ok(0) };
    match std::fs::metadata(&newest) {
        Ok(metadata) => Ok((metadata.blocks() * BLOCK_BYTES).saturating_sub(metadata.len())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(io_error(error)),
    }
}

/// Their names are numbers, which grow.
pub(super) fn newest(directory: &Path) -> std::io::Result<Option<PathBuf>> {
    let mut newest = None;
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".log"));
        let number: Option<u64> = name.and_then(|name| name.parse().ok());
        newest = newest.max(number.map(|number| (number, path)));
    }
    Ok(newest.map(|(_, path)| path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_file_gets_space_and_stays_as_long_as_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let ahead = Ahead::default();
        ahead.hold(directory.path(), 1 << 20).unwrap();
        for name in ["000009.log", "000010.log", "LOG", "000011.sst"] {
            std::fs::write(directory.path().join(name), "x").unwrap();
        }
        ahead.hold(directory.path(), 1 << 20).unwrap();
        assert_eq!(held(directory.path()).unwrap(), (1 << 20) - 1);
        let held = |name: &str| {
            let metadata = std::fs::metadata(directory.path().join(name)).unwrap();
            (metadata.len(), metadata.blocks() * BLOCK_BYTES >= 1 << 20)
        };
        assert_eq!(["000009.log", "000010.log", "000011.sst"].map(held), [(1, false), (1, true), (1, false)]);
    }
}
