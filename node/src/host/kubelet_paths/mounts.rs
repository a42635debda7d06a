//! Bind mounts that stay in step with their source.

use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, umount2};

use super::mountinfo;

fn set(path: &Path, flags: MsFlags) -> nix::Result<()> {
    nix::mount::mount(None::<&str>, path, None::<&str>, flags, None::<&str>)
}

/// Makes the mount that holds `path` shared, as systemd does at boot. The kubelet binds its directory onto itself instead,
/// which would bury the mounts of running pods where nothing can unmount them.
pub(super) fn share_containing(path: &Path) -> io::Result<()> {
    let real = path.canonicalize()?;
    // EINVAL: not a mount point.
    let mut attempts = real.ancestors().map(|directory| set(directory, MsFlags::MS_SHARED));
    Ok(attempts.find(|outcome| *outcome != Err(Errno::EINVAL)).unwrap_or(Err(Errno::EINVAL))?)
}

/// Shows `source` and the mounts below it at `target`. Later mounts and unmounts at either path appear at the other.
pub(crate) fn bind(source: &Path, target: &Path, is_read_only: bool) -> io::Result<()> {
    if origin(target)?.is_some_and(|origin| is_deleted(&origin)) {
        detach(target)?;
    }
    std::fs::create_dir_all(target)?;
    share_containing(source)?;
    nix::mount::mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    if is_read_only {
        set(target, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY)?;
    }
    Ok(())
}

/// Private first: otherwise the unmount would propagate to the volumes below the source.
pub(crate) fn detach(target: &Path) -> io::Result<()> {
    set(target, MsFlags::MS_PRIVATE | MsFlags::MS_REC)?;
    Ok(umount2(target, MntFlags::MNT_DETACH)?)
}

/// If `path` is a mount point: the mounted directory, as a path inside its file system.
pub(super) fn origin(path: &Path) -> io::Result<Option<String>> {
    let real = path.canonicalize().unwrap_or_else(|_| PathBuf::from(path));
    Ok(mountinfo::top_at(&mountinfo::read()?, &real).map(|mount| mount.root.to_string_lossy().into_owned()))
}

/// The directory was deleted while it was mounted, as when the data directory of a killed node is removed.
pub(super) fn is_deleted(origin: &str) -> bool {
    origin.ends_with("//deleted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_is_that_of_the_top_mount() {
        let table = "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 8:1 /old /k/pods rw - ext4 /dev/a rw\n\
                     3 2 8:1 /my\\040data/node/pods /k/pods rw - ext4 /dev/a rw\n";
        let mounts = mountinfo::parse(table.as_bytes());
        let origins = ["/k/pods", "/k"].map(|path| mountinfo::top_at(&mounts, path.as_ref())?.root.to_str());
        assert_eq!(origins, [Some("/my data/node/pods"), None]);
    }
}
