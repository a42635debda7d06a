//! What a directory takes of its disk.
//!
//! A pod chooses the depth of its tree, so the walk uses no whole paths and no recursion, and has one directory open.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, open, openat, openat2};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat, fstatat};

/// Where the walk of [`disk_usage`] ends, since an eviction or a client waits for it.
const INODES_MAX: u64 = 200_000;
/// The unit in which the kernel counts blocks.
const BLOCK_BYTES: u64 = 512;
const DIRECTORY: OFlag = OFlag::O_DIRECTORY.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);
const ANY_FILE: OFlag = OFlag::O_PATH.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

/// Device and inode. Each btrfs subvolume has a device number of its own, and numbers its inodes anew.
type FileId = (u64, u64);

/// Bytes of the blocks that are in use below `path`, each file once, mounts left out. What vanishes on the way
/// counts as gone.
pub(crate) fn disk_bytes(path: &Path) -> u64 {
    measure(path, u64::MAX).0
}

/// The bytes and the number of the first [`INODES_MAX`] inodes.
pub(crate) fn disk_usage(path: &Path) -> (u64, u64) {
    measure(path, INODES_MAX)
}

pub(super) fn allocated_bytes(file: &std::fs::Metadata) -> u64 {
    file.blocks().saturating_mul(BLOCK_BYTES)
}

/// All bytes and inodes.
pub(super) fn whole_usage(path: &Path) -> [u64; 2] {
    measure(path, u64::MAX).into()
}

/// A directory on the way from the top to the one that is open.
struct Level {
    name: CString,
    id: FileId,
    unvisited: Vec<CString>,
}

struct Tally {
    bytes: u64,
    inodes: u64,
    inodes_max: u64,
    /// The files with several names that have been counted.
    linked: BTreeSet<FileId>,
}

fn measure(path: &Path, inodes_max: u64) -> (u64, u64) {
    let Ok(found) = std::fs::symlink_metadata(path) else { return (0, 0) };
    let bytes = allocated_bytes(&found);
    let mut tally = Tally { bytes, inodes: 1, inodes_max, linked: BTreeSet::new() };
    let Ok(top) = open(path, DIRECTORY, Mode::empty()) else { return (bytes, 1) };

    let mut levels = vec![Level { name: c".".into(), id: (found.dev(), found.ino()), unvisited: tally.count(&top) }];
    let mut current = reopen(&top, &mut levels);
    while let Some((directory, level)) = current.as_ref().zip(levels.last_mut()) {
        let Some(name) = level.unvisited.pop().filter(|_| tally.inodes < inodes_max) else {
            levels.pop();
            current = parent(directory, levels.last()).or_else(|| reopen(&top, &mut levels));
            continue;
        };

        let Some(child) = open_unmounted(directory, &name, DIRECTORY) else { continue };
        let Some(id) = file_id(&child) else { continue };
        levels.push(Level { name, id, unvisited: tally.count(&child) });
        current = Some(child);
    }

    (tally.bytes, tally.inodes)
}

impl Tally {
    /// Adds the entries of one directory, and returns its subdirectories.
    fn count(&mut self, directory: &OwnedFd) -> Vec<CString> {
        let mut subdirectories = Vec::new();
        let Ok(entries) = Dir::openat(directory, ".", DIRECTORY, Mode::empty()) else { return subdirectories };
        let own_device = device(directory);

        for entry in entries.into_iter().map_while(Result::ok) {
            let name = entry.file_name();
            if self.inodes >= self.inodes_max {
                break;
            } else if name == c"." || name == c".." {
                continue;
            }

            let Ok(found) = fstatat(directory, name, AtFlags::AT_SYMLINK_NOFOLLOW) else { continue };
            let is_mount = Some(found.st_dev) != own_device && open_unmounted(directory, name, ANY_FILE).is_none();
            let is_linked = found.st_nlink > 1 && !is_directory(&found);
            if is_mount || (is_linked && !self.linked.insert((found.st_dev, found.st_ino))) {
                continue;
            }

            self.bytes = self.bytes.saturating_add(found.st_blocks.unsigned_abs().saturating_mul(BLOCK_BYTES));
            self.inodes += 1;
            if is_directory(&found) {
                subdirectories.push(name.to_owned());
            }
        }
        subdirectories
    }
}

fn is_directory(found: &FileStat) -> bool {
    found.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFDIR.bits()
}

fn file_id(file: &OwnedFd) -> Option<FileId> {
    fstat(file).ok().map(|found| (found.st_dev, found.st_ino))
}

fn device(file: &OwnedFd) -> Option<u64> {
    file_id(file).map(|(device, _)| device)
}

/// `None` for a mount point. Only the kernel can tell one from a subvolume, and only since Linux 5.6.
fn open_unmounted(directory: &OwnedFd, name: &CStr, flags: OFlag) -> Option<OwnedFd> {
    match openat2(directory, name, OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_NO_XDEV)) {
        Err(Errno::ENOSYS) => {
            openat(directory, name, flags, Mode::empty()).ok().filter(|file| device(file) == device(directory))
        }
        opened => opened.ok(),
    }
}

/// `None` if the directory has been moved out of the `expected` one.
fn parent(directory: &OwnedFd, expected: Option<&Level>) -> Option<OwnedFd> {
    let expected = expected?.id;
    openat(directory, "..", DIRECTORY, Mode::empty()).ok().filter(|parent| file_id(parent) == Some(expected))
}

/// Opens the deepest level that can still be reached by its names, and drops those below it.
fn reopen(top: &OwnedFd, levels: &mut Vec<Level>) -> Option<OwnedFd> {
    let (mut current, mut depth) = (None, 0);
    for level in &*levels {
        let Ok(next) = openat(current.as_ref().unwrap_or(top), level.name.as_c_str(), DIRECTORY, Mode::empty()) else {
            break;
        };
        current = Some(next);
        depth += 1;
    }

    levels.truncate(depth);
    current
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_counts_once_and_links_lead_nowhere() {
        let root = tempfile::tempdir().unwrap();
        let empty = disk_bytes(root.path());
        let deep = root.path().join("a/b");
        std::fs::create_dir_all(&deep).unwrap();
        std::fs::write(deep.join("file"), vec![1; 100 << 10]).unwrap();
        let one = disk_bytes(root.path());
        assert!((100 << 10..200 << 10).contains(&(one - empty)), "{empty} and then {one}");
        std::fs::hard_link(deep.join("file"), root.path().join("same")).unwrap();
        std::os::unix::fs::symlink("/usr", root.path().join("elsewhere")).unwrap();
        assert!(disk_bytes(root.path()) < one + (16 << 10));
        assert_eq!(disk_bytes(&root.path().join("nothing")), 0);
    }

    #[test]
    fn a_file_counts_at_any_depth_and_so_do_those_beside_its_path() {
        let home = tempfile::tempdir().unwrap();
        let root = home.path().join("volume");
        std::fs::create_dir(&root).unwrap();
        let (name, mut at) = ("d".repeat(200), open(&root, DIRECTORY, Mode::empty()).unwrap());
        for _level in 0..100 {
            for own in ["before", name.as_str(), "later"] {
                nix::sys::stat::mkdirat(&at, own, Mode::S_IRWXU).unwrap();
            }
            at = openat(&at, name.as_str(), DIRECTORY, Mode::empty()).unwrap();
        }
        let empty = disk_bytes(&root);

        let file = openat(&at, "file", OFlag::O_CREAT | OFlag::O_WRONLY, Mode::S_IRWXU).unwrap();
        std::io::Write::write_all(&mut std::fs::File::from(file), &vec![1; 100 << 10]).unwrap();

        assert!(disk_bytes(&root) >= empty + (100 << 10));
        assert_eq!([disk_usage(&root).1, measure(&root, 10).1], [302, 10]);
    }
}
