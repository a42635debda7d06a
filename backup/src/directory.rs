//! Backups in folders. Those in the data directory stay within a share of its disk. Every function blocks its thread.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use jiff::Timestamp;
use nix::sys::statvfs::statvfs;
use quorate_env::durable::{self, Access};
use quorate_raft_store::backup::Segment;

use crate::catalog::File;

/// Backups and trial restores leave this much free. The store refuses writes at an eighth of it.
pub(crate) const FLOOR_BYTES: u64 = 1 << 30;
/// Backups take at most one part in so many of the space that would be free without them.
const FREE_PARTS: u64 = 5;
/// The log is pruned in segments of this size. Only the last one is not synced, and the store's own log still has that.
pub(crate) const SEGMENT_BYTES: u64 = 8 << 20;
const MB: u64 = 1_000_000;

/// How much backups take of a disk, and may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) used: u64,
    pub(crate) budget: u64,
}

impl Usage {
    /// What a trial restore takes for a while counts as free.
    pub(crate) fn of(root: &Path, scratch: &Path, percent: u8) -> anyhow::Result<Self> {
        let (size, free) = disk(root)?;
        let used = size_of(root);
        Ok(Self { used, budget: budget(size, free + used + size_of(scratch), percent) })
    }

    pub(crate) fn expect_room(self, bytes: u64) -> Result<(), NoRoom> {
        if self.used.saturating_add(bytes) < self.budget { Ok(()) } else { Err(NoRoom(self)) }
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "paused for lack of disk space: they take {} MB and may take {} MB; free some space, or change --backup-disk-percent",
    .0.used / MB, .0.budget / MB
)]
pub(crate) struct NoRoom(Usage);

fn budget(size: u64, free_without: u64, percent: u8) -> u64 {
    (size / 100 * u64::from(percent)).min(free_without / FREE_PARTS).min(free_without.saturating_sub(FLOOR_BYTES))
}

/// The size and the free space of the file system that holds `path`, or will.
pub(crate) fn disk(path: &Path) -> anyhow::Result<(u64, u64)> {
    let there = path.ancestors().find(|folder| folder.exists()).unwrap_or(path);
    let stat = statvfs(there).with_context(|| there.display().to_string())?;
    Ok((stat.blocks() * stat.fragment_size(), stat.blocks_available() * stat.fragment_size()))
}

/// Files that vanish meanwhile count as empty.
pub(crate) fn size_of(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size_of(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    entries.map(size).sum()
}

/// Files and folders by name; none if `folder` is missing.
pub(crate) fn list(folder: &Path) -> anyhow::Result<Vec<File>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(|| folder.display().to_string())?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry.with_context(|| folder.display().to_string())?;
        let (Ok(name), Ok(metadata)) = (entry.file_name().into_string(), entry.metadata()) else { continue };
        let modified = metadata.modified().ok().and_then(|time| Timestamp::try_from(time).ok()).unwrap_or_default();
        files.push(File { name, bytes: metadata.len(), modified });
    }
    files.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(files)
}

/// As [`list`], for a directory that the operator has named. It is never created: where it is missing, so is the share that
/// should be mounted there.
pub(crate) fn list_given(directory: &Path) -> anyhow::Result<Vec<File>> {
    expect_given(directory)?;
    list(directory)
}

fn expect_given(directory: &Path) -> anyhow::Result<()> {
    let name = directory.display();
    let exists = directory.try_exists().with_context(|| name.to_string())?;
    ensure!(exists, "directory {name} is missing: make it, or mount what should be there");
    Ok(())
}

/// A folder in a directory that the operator has named.
pub(crate) fn create_subfolder(folder: &Path) -> anyhow::Result<()> {
    folder.parent().map(expect_given).transpose()?;
    match fs::create_dir(folder) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            Err(error).with_context(|| folder.display().to_string())
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

pub(crate) fn create_folder(folder: &Path) -> anyhow::Result<()> {
    durable::create_dir_all(folder, Access::Private).with_context(|| folder.display().to_string())
}

/// An empty private file, with the folders above it.
pub(crate) fn create(path: &Path) -> anyhow::Result<fs::File> {
    path.parent().map(create_folder).transpose()?;
    let file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.with_context(|| path.display().to_string())
}

/// The file is durable and whole, or unchanged.
pub(crate) fn write_whole(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    path.parent().map(create_folder).transpose()?;
    durable::write(path, content, Access::Private).with_context(|| path.display().to_string())
}

/// A file or a whole folder, if it is there.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error).with_context(|| path.display().to_string()),
        Ok(()) | Err(_) => Ok(()),
    }
}

pub(crate) fn segment(folder: &Path, first: u64) -> PathBuf {
    Segment::new(folder, first, 0).path
}

/// A segment that is being written.
pub(crate) struct OpenSegment {
    file: fs::File,
    path: PathBuf,
    pub(crate) bytes: u64,
}

impl OpenSegment {
    /// A file of that name is replaced: it holds nothing but what is about to be written again.
    pub(crate) fn begin(path: PathBuf, start: &[u8]) -> anyhow::Result<Self> {
        let mut segment = Self { file: create(&path)?, path, bytes: 0 };
        segment.append(start, false).map(|()| segment)
    }

    pub(crate) fn append(&mut self, blocks: &[u8], must_sync: bool) -> anyhow::Result<()> {
        self.bytes += blocks.len() as u64;
        let written = self.file.write_all(blocks).and_then(|()| if must_sync { self.file.sync_data() } else { Ok(()) });

        // Writes to a file that was removed succeed, and are lost.
        written.and_then(|()| self.path.metadata().map(drop)).with_context(|| self.path.display().to_string())
    }
}

/// The segments of a log, each with the index of its first entry, in order.
pub(crate) fn segments(folder: &Path) -> anyhow::Result<Vec<(u64, File)>> {
    let first = |file: File| Some((file.name.strip_suffix("-0.log")?.parse().ok()?, file));
    Ok(list(folder)?.into_iter().filter_map(first).collect())
}

/// How many segments end before the entry `index`.
pub(crate) fn before(segments: &[(u64, File)], index: u64) -> usize {
    segments.iter().rposition(|(first, _)| *first <= index).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_shrinks_as_the_disk_fills_and_a_small_disk_has_none() {
        const GIB: u64 = 1 << 30;
        assert_eq!(budget(100 * GIB, 90 * GIB, 10), 10 * GIB);
        assert_eq!(budget(100 * GIB, 20 * GIB, 10), 4 * GIB);
        assert_eq!(budget(100 * GIB, GIB + 7, 10), 7);
        assert_eq!([budget(100 * GIB, GIB / 2, 10), budget(GIB, GIB, 20), budget(100 * GIB, 90 * GIB, 0)], [0; 3]);
        Usage { used: 0, budget: 0 }.expect_room(0).unwrap_err();
    }
}
