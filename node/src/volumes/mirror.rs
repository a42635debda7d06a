//! Copying a tree that containers are changing, in passes. Each pass reads only the files that may have changed since the one
//! before, so the last, for which the writers are paused, is short.
//!
//! The source belongs to a tenant and the agent is root. Each entry is therefore pinned by a descriptor before its type is
//! looked at: no symlink is followed, and no device or FIFO is opened. The target must be in a private directory.

mod file;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::libc::{O_NOATIME, O_NOFOLLOW, O_NONBLOCK, O_PATH, S_IFMT};
use nix::sys::stat::{Mode, SFlag, mknod};
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, FsType, fstatfs};
use quorate_env::Clock;

pub(super) use self::file::can_reflink;
use super::remove;

/// Each level takes stack and descriptors.
const DEPTH_MAX: usize = 128;
/// Each entry takes about 150 bytes of memory.
const ENTRIES_MAX: usize = 2_000_000;
/// A younger change time proves nothing: timestamps are coarse, and a write sets its time before it copies its data.
const SETTLE_SECONDS: i64 = 2;
/// ext4, btrfs and XFS update a file's change time at the first write through a mapping after a sync. tmpfs does not.
const TRACKS_MAPPED_WRITES: [FsType; 3] = [EXT4_SUPER_MAGIC, BTRFS_SUPER_MAGIC, FsType(0x5846_5342)];

/// Called for each entry and each chunk of data, with 0, and before a file is copied without a reflink, with the bytes of disk
/// space that this takes. Its error ends the pass.
pub(super) type Check<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writers {
    Running,
    /// This is the last pass.
    Paused,
}

#[derive(Debug)]
pub(super) struct Mirror {
    source: PathBuf,
    target: PathBuf,
    clock: Clock,
    /// The second in which the source's file system was synced. `None` if its change times cannot be trusted.
    synced: Option<i64>,
    root: Option<Copied>,
}

/// An entry of the target.
#[derive(Debug)]
struct Copied {
    /// Of the source.
    inode: u64,
    file_type: u32,
    /// The copy is up to date while the source has this change time.
    valid_for: Option<(i64, i64)>,
    children: BTreeMap<OsString, Copied>,
}

impl Copied {
    fn new(source: &Metadata) -> Self {
        Self { inode: source.ino(), file_type: source.mode() & S_IFMT, valid_for: None, children: BTreeMap::new() }
    }

    fn is_of(&self, source: &Metadata) -> bool {
        self.inode == source.ino() && self.file_type == source.mode() & S_IFMT
    }

    fn is_current(&self, source: &Metadata) -> bool {
        self.is_of(source) && self.valid_for == Some((source.ctime(), source.ctime_nsec()))
    }
}

impl Mirror {
    /// `target` must not exist.
    pub(super) fn new(source: &Path, target: PathBuf, clock: Clock) -> io::Result<Self> {
        // An administrator may have replaced the top with a link.
        let source = source.canonicalize()?;
        let top = File::open(&source)?;

        let synced = TRACKS_MAPPED_WRITES.contains(&fstatfs(&top)?.filesystem_type()).then(|| clock.wall().as_second());
        if synced.is_some() {
            rustix::fs::syncfs(&top)?;
        }
        Ok(Self { source, target, clock, synced, root: None })
    }

    /// After an error the target is useless.
    pub(super) fn pass(&mut self, writers: Writers, check: Check<'_>) -> io::Result<()> {
        let device = fs::metadata(&self.source)?.dev();
        let known = self.root.take();
        let mut pass = Pass { mirror: self, writers, check, device, entries: 0, links: BTreeMap::new() };

        let root = pass.entry(&self.source, &self.target, known, 0)?;
        self.root = Some(root.ok_or(ErrorKind::NotFound)?);
        Ok(())
    }
}

struct Pass<'a> {
    mirror: &'a Mirror,
    writers: Writers,
    check: Check<'a>,
    device: u64,
    entries: usize,
    /// The first copy of each source inode that has several names.
    links: BTreeMap<u64, PathBuf>,
}

impl Pass<'_> {
    /// Brings `target` up to date. Returns `None` if the source has vanished.
    fn entry(
        &mut self,
        source: &Path,
        target: &Path,
        known: Option<Copied>,
        depth: usize,
    ) -> io::Result<Option<Copied>> {
        let pinned = match File::options().read(true).custom_flags(O_PATH | O_NOFOLLOW).open(source) {
            Err(error) if error.kind() == ErrorKind::NotFound => return remove_entry(target).map(|()| None),
            opened => opened?,
        };
        let metadata = pinned.metadata()?;

        let first_name = self.first_name(&metadata, target);
        let is_reusable = |known: &Copied| {
            let is_updatable = metadata.is_file() || metadata.is_dir();
            first_name.is_none() && (known.is_current(&metadata) || (is_updatable && known.is_of(&metadata)))
        };
        let known = known.filter(is_reusable);
        if known.is_none() {
            remove_entry(target)?;
        }

        let mut copied = known.unwrap_or_else(|| Copied::new(&metadata));
        if let Some(first_name) = first_name {
            fs::hard_link(first_name, target)?;
        } else if metadata.is_dir() {
            self.directory(&pinned, &metadata, target, &mut copied, depth)?;
        } else if !copied.is_current(&metadata) {
            let is_settled = if metadata.is_file() {
                self.file(&pinned, &metadata, target)?
            } else {
                self.special(&pinned, &metadata, target)?
            };
            copied.valid_for = is_settled.then_some((metadata.ctime(), metadata.ctime_nsec()));
        }
        Ok(Some(copied))
    }

    /// Where this pass has copied the same file under another name.
    fn first_name(&mut self, metadata: &Metadata, target: &Path) -> Option<PathBuf> {
        if !metadata.is_file() || metadata.nlink() < 2 {
            return None;
        }
        let first = self.links.entry(metadata.ino()).or_insert_with(|| target.to_owned());
        (first.as_path() != target).then(|| first.clone())
    }

    fn directory(
        &mut self,
        pinned: &File,
        metadata: &Metadata,
        target: &Path,
        copied: &mut Copied,
        depth: usize,
    ) -> io::Result<()> {
        if depth > DEPTH_MAX {
            return Err(io::Error::other(format!("it has more than {DEPTH_MAX} levels of directories")));
        }
        if metadata.dev() != self.device {
            let inside = target.strip_prefix(&self.mirror.target).unwrap_or(target).display();
            return Err(io::Error::other(format!("its directory {inside} is another file system; unmount it")));
        }
        fs::create_dir_all(target)?;

        let mut previous = std::mem::take(&mut copied.children);
        for entry in fs::read_dir(path_of(pinned))? {
            let entry = entry?;
            self.count()?;

            let name = entry.file_name();
            let child = match previous.remove(&name) {
                Some(known) if entry.metadata().is_ok_and(|now| now.nlink() == 1 && known.is_current(&now)) => {
                    Some(known)
                }
                // A directory that changes can list a name twice.
                None if copied.children.contains_key(&name) => continue,
                known => self.entry(&entry.path(), &target.join(&name), known, depth + 1)?,
            };
            copied.children.extend(child.map(|child| (name, child)));
        }
        previous.keys().try_for_each(|name| remove_entry(&target.join(name)))?;

        // Any earlier, new entries would inherit its default ACL and change its time.
        if self.writers == Writers::Paused {
            let source = File::open(path_of(pinned))?;
            let target = File::open(target)?;
            file::copy_no_cow(&source, &target);
            file::copy_attributes(&source, metadata, &target)?;
        }
        Ok(())
    }

    fn count(&mut self) -> io::Result<()> {
        self.entries += 1;
        if self.entries > ENTRIES_MAX {
            return Err(io::Error::other(format!("it has more than {ENTRIES_MAX} files")));
        }
        (self.check)(0)
    }

    /// Returns whether any later write will alter the change time in `metadata`.
    fn file(&mut self, pinned: &File, metadata: &Metadata, target: &Path) -> io::Result<bool> {
        let source = File::options().read(true).custom_flags(O_NOATIME | O_NONBLOCK).open(path_of(pinned))?;
        let is_settled = self.is_settled(metadata);
        if is_settled && self.mirror.synced.is_some_and(|synced| metadata.ctime() + SETTLE_SECONDS >= synced) {
            source.sync_data()?;
        }

        let target = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .custom_flags(O_NOFOLLOW)
            .open(target)?;
        file::copy_content(&source, metadata, &target, self.check)?;
        file::copy_attributes(&source, metadata, &target)?;
        Ok(is_settled)
    }

    /// As [`Pass::file`], for a symlink, a FIFO, a socket or a device.
    fn special(&self, pinned: &File, metadata: &Metadata, target: &Path) -> io::Result<bool> {
        if metadata.is_symlink() {
            std::os::unix::fs::symlink(nix::fcntl::readlinkat(pinned, "")?, target)?;
        } else {
            mknod(target, SFlag::from_bits_truncate(metadata.mode() & S_IFMT), Mode::empty(), metadata.rdev())?;
            fs::set_permissions(target, metadata.permissions())?;
        }

        std::os::unix::fs::lchown(target, Some(metadata.uid()), Some(metadata.gid()))?;
        Ok(self.is_settled(metadata))
    }

    fn is_settled(&self, metadata: &Metadata) -> bool {
        self.writers == Writers::Running
            && self.mirror.synced.is_some()
            && metadata.ctime() + SETTLE_SECONDS < self.mirror.clock.wall().as_second()
    }
}

/// A path that leads to this very file, whatever has been renamed.
fn path_of(pinned: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", pinned.as_raw_fd()))
}

fn remove_entry(target: &Path) -> io::Result<()> {
    match fs::remove_file(target) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == ErrorKind::IsADirectory => remove::tree(target),
        removed => removed,
    }
}
