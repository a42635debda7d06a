//! Atomic, durable file replacement: write `NAME.quorate-part`, sync it, rename it to `NAME`, sync the directory.
//!
//! The temporary name is fixed. So crashes leave at most one leftover for each file, which the next [`write`] or
//! [`remove`] deletes, and a simulation draws no random number. Readers of a directory select by extension, as
//! containerd's CNI loader does, and so skip it. Concurrent writers, also of different processes, lock the temporary
//! file; the last one wins.
//!
//! Every function blocks its thread. Async code calls them through [`crate::blocking()`].

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::libc;

/// Attempts to create the temporary file. Each failed one means that a concurrent writer came first.
const MAX_ATTEMPTS: usize = 10_000;

/// Who may read a new file or directory. The umask can only narrow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The owner alone: 0600 for a file, 0700 for a directory.
    Private,
    /// As with `std::fs`: usually 0644 and 0755.
    Default,
}

impl Access {
    fn directory_mode(self) -> u32 {
        match self {
            Self::Private => 0o700,
            Self::Default => 0o777,
        }
    }

    fn file_mode(self) -> u32 {
        self.directory_mode() & 0o666
    }
}

/// Replaces the file at `path`, whose directory must exist: see [`create_dir_all`].
///
/// After a crash or an error, such as a full disk, the file has either its old or its new content.
pub fn write(path: &Path, content: &[u8], access: Access) -> io::Result<()> {
    let mut temporary = Temporary::create(path, access)?;
    temporary.file.write_all(content)?;
    temporary.file.sync_all()?;

    rename(&temporary.path, path)
}

/// Like [`write`], but a power failure may leave the file stale, empty or missing.
///
/// For caches, and for records of things that no reboot preserves.
pub fn write_unsynced(path: &Path, content: &[u8], access: Access) -> io::Result<()> {
    let mut temporary = Temporary::create(path, access)?;
    temporary.file.write_all(content)?;

    fs::rename(&temporary.path, path)
}

/// Gives its final name to a file or directory that the caller has filled and synced.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync(parent(to))
}

/// Removes a file, if it exists, and the leftover of an interrupted [`write`]. It needs no free disk space.
pub fn remove(path: &Path) -> io::Result<()> {
    remove_leftover(&temporary_path(path))?;
    ignore_missing(fs::remove_file(path).and_then(|()| sync(parent(path))))
}

/// Creates a directory and its missing parents, and syncs each new name.
pub fn create_dir_all(path: &Path, access: Access) -> io::Result<()> {
    let is_missing = |directory: &&Path| !directory.as_os_str().is_empty() && !directory.exists();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    DirBuilder::new().recursive(true).mode(access.directory_mode()).create(path)?;

    missing.into_iter().try_for_each(|directory| match sync(parent(directory)) {
        // A parent that may be written but not read cannot be opened for a sync.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    })
}

/// Syncs the content of a file, or the names in a directory.
pub fn sync(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Some network and FUSE file systems have no fsync for directories.
        Err(error) if error.kind() == ErrorKind::InvalidInput && path.is_dir() => Ok(()),
        synced => synced,
    }
}

/// Where [`write`] prepares the content of `path`.
pub fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    // Some files are written into a user's directory, where a plain `.part` may be another program's.
    name.push(".quorate-part");
    name.into()
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn ignore_missing(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// A locked temporary file. Only the holder of the lock renames or removes it, which a drop does at the latest.
struct Temporary {
    file: File,
    path: PathBuf,
}

impl Temporary {
    /// Never reuses a leftover, which may have a wider mode or be a link.
    fn create(target: &Path, access: Access) -> io::Result<Self> {
        let path = temporary_path(target);
        for _ in 0..MAX_ATTEMPTS {
            match File::options().write(true).create_new(true).mode(access.file_mode()).open(&path) {
                Ok(file) => {
                    // Until it is locked, another writer can take it for a leftover.
                    let temporary = Self::lock(file, &path)?;
                    if temporary.is_at_path()? {
                        return Ok(temporary);
                    }
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => remove_leftover(&path)?,
                Err(error) => return Err(error),
            }
        }

        let cause = format!("another process keeps creating {}; stop it and try again", path.display());
        Err(io::Error::new(ErrorKind::ResourceBusy, cause))
    }

    fn lock(file: File, path: &Path) -> io::Result<Self> {
        while let Err(error) = file.lock() {
            match error.raw_os_error() {
                Some(libc::EINTR) => {}
                // A file system without locks still serves a single writer.
                Some(libc::ENOLCK | libc::ENOSYS | libc::EOPNOTSUPP) => break,
                _ => return Err(error),
            }
        }
        Ok(Self { file, path: path.to_owned() })
    }

    fn is_at_path(&self) -> io::Result<bool> {
        match fs::symlink_metadata(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            named => Ok(named?.ino() == self.file.metadata()?.ino()),
        }
    }

    fn discard(&self) -> io::Result<()> {
        if self.is_at_path()? { fs::remove_file(&self.path) } else { Ok(()) }
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _left_to_the_next_write = self.discard();
        // Closing is not enough: a child process shares the descriptor between its fork and its exec.
        let _released_on_close = self.file.unlock();
    }
}

/// Waits for a writer that is still using the file.
fn remove_leftover(path: &Path) -> io::Result<()> {
    let opened = File::options().write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path);
    ignore_missing(match opened {
        Ok(file) => Temporary::lock(file, path)?.discard(),
        // A link, or the leftover of a run under sudo.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ELOOP | libc::EACCES)) => fs::remove_file(path),
        Err(error) => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use nix::mount::{MsFlags, mount};
    use nix::sched::{CloneFlags, unshare};

    use super::*;

    fn names(directory: &Path) -> Vec<std::ffi::OsString> {
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn a_partial_download_of_the_same_name_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let download = root.path().join("config.part");
        fs::write(&download, "the user's").unwrap();

        write(&root.path().join("config"), b"new", Access::Private).unwrap();
        assert_eq!(fs::read(download).unwrap(), b"the user's");
    }

    #[test]
    fn a_leftover_passes_on_neither_content_nor_mode() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("key");
        fs::write(temporary_path(&path), "a longer leftover").unwrap();

        write(&path, b"new", Access::Private).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(mode(&path), 0o600);
        assert_eq!(names(root.path()), ["key"]);

        fs::write(temporary_path(&path), "").unwrap();
        remove(&path).unwrap();
        remove(&path).unwrap();
        assert!(names(root.path()).is_empty());
    }

    #[test]
    fn a_link_at_the_temporary_name_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("key");
        let other = root.path().join("other");
        fs::write(&other, "kept").unwrap();
        std::os::unix::fs::symlink(&other, temporary_path(&path)).unwrap();

        write(&path, b"new", Access::Private).unwrap();
        assert_eq!([path, other].map(|file| fs::read_to_string(file).unwrap()), ["new", "kept"]);
    }

    #[test]
    fn parents_are_created_only_on_request() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("a/b/key");
        assert_eq!(write(&path, b"", Access::Private).unwrap_err().kind(), ErrorKind::NotFound);

        create_dir_all(parent(&path), Access::Private).unwrap();
        write(&path, b"", Access::Private).unwrap();
        assert_eq!(path.ancestors().take(3).map(mode).collect::<Vec<_>>(), [0o600, 0o700, 0o700]);
    }

    #[test]
    fn concurrent_writers_all_succeed_and_never_mix() {
        const LENGTH: usize = 1 << 14;
        let root = tempfile::tempdir().unwrap();
        let path = &root.path().join("record");

        std::thread::scope(|threads| {
            for writer in 0..8 {
                threads.spawn(move || {
                    for _ in 0..50 {
                        write_unsynced(path, &[writer; LENGTH], Access::Default).unwrap();
                        let content = fs::read(path).unwrap();
                        assert!(content == [content[0]; LENGTH]);
                    }
                });
            }
        });
        assert_eq!(names(root.path()), ["record"]);
    }

    #[test]
    #[ignore = "needs root"]
    fn a_full_disk_keeps_the_old_content_and_no_leftover() {
        let root = tempfile::tempdir().unwrap();
        let disk = root.path().to_owned();
        let in_mount_namespace = move || {
            unshare(CloneFlags::CLONE_NEWNS).unwrap();
            mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
            mount(Some("tmpfs"), &disk, Some("tmpfs"), MsFlags::empty(), Some("size=128k")).unwrap();
            let path = disk.join("record");
            write(&path, b"old", Access::Default).unwrap();

            let error = write(&path, &vec![1; 1 << 20], Access::Default).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::StorageFull);
            assert_eq!(fs::read(&path).unwrap(), b"old");
            assert_eq!(names(&disk), ["record"]);
        };
        std::thread::spawn(in_mount_namespace).join().unwrap();
    }
}
