//! Looking up and removing mounts without touching the file systems behind them, which may be dead.

use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use quorate_env::{Clock, blocking};

use super::isolated::{self, ANSWER_LIMIT};
use super::{VolumeError, tmpfs};
use crate::host::kubelet_paths::mountinfo;

/// If something is mounted at `path`: which directory of its file system. Of stacked mounts, the top one counts.
pub(super) fn source_at(path: &Path) -> Result<Option<PathBuf>, VolumeError> {
    let (Some(Ok(parent)), Some(name)) = (path.parent().map(std::fs::canonicalize), path.file_name()) else {
        return Ok(None);
    };
    Ok(mountinfo::top_at(&tmpfs::mounts()?, &parent.join(name)).map(|mount| mount.root.clone()))
}

pub(super) async fn is_mounted(path: &Path) -> Result<bool, VolumeError> {
    let path = path.to_owned();
    Ok(blocking(move || source_at(&path)).await?.is_some())
}

/// Lazily unmounts all that is at or below `path`, innermost first.
pub(super) async fn detach_below(clock: &Clock, path: &Path) -> Result<(), VolumeError> {
    let (Some(parent), Some(name)) = (path.parent().map(Path::to_owned), path.file_name().map(ToOwned::to_owned))
    else {
        return Ok(());
    };
    let listed = blocking(move || {
        let Ok(parent) = std::fs::canonicalize(parent) else { return Ok(Vec::new()) };
        tmpfs::mounts_below_real(&parent.join(name))
    });
    let mut mounts = listed.await?;
    mounts.sort();
    for (index, mount) in mounts.into_iter().enumerate().rev() {
        // The last unmount of a file system waits for its writes. The index tells stacked mounts apart.
        let (key, target) = (format!("unmount {index} {}", mount.display()), mount.clone());
        let detach = move || umount2(&target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW);
        let outcome = isolated::within((clock, ANSWER_LIMIT), &key, detach).await;
        match outcome.map_err(|source| VolumeError::io(&mount, source))? {
            // A driver, or propagation, has removed it meanwhile.
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
            Err(error) => return Err(VolumeError::io(&mount, error.into())),
        }
    }
    Ok(())
}
