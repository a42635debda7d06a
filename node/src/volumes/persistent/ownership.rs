//! `fsGroup`: gives a volume's files to the pod's group.
//!
//! A container of another pod may replace a file by a symlink at any moment. Each file is therefore opened without
//! following any link, and changed through that descriptor.

use std::fs::Permissions;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::Mode;
use quorate_node_network::events::Level;
use tokio_util::sync::CancellationToken;

use super::{Persistent, PersistentError, Use};
use crate::volumes::isolated::{self, ANSWER_LIMIT};

const FILE_BITS: u32 = 0o660;
/// With set-group-ID, so that new files get the group too.
const DIRECTORY_BITS: u32 = 0o2770;

impl Persistent {
    /// A large tree may take hours, so there is no limit. Dropping the future stops the walk.
    pub(super) async fn apply_group(&self, at: Use<'_>, volume: &Path) -> Result<(), PersistentError> {
        let Some(context) = at.pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref()) else { return Ok(()) };
        let Some(group) = context.fs_group.and_then(|group| u32::try_from(group).ok()) else { return Ok(()) };
        let only_on_mismatch = context.fs_group_change_policy.as_deref() == Some("OnRootMismatch");
        let (key, path, stop) = (format!("fsGroup {}", volume.display()), volume.to_owned(), CancellationToken::new());
        let _stops = stop.clone().drop_guard();
        let mut walk = std::pin::pin!(isolated::run(&key, move || change_tree(&path, group, only_on_mismatch, &stop)));
        let changed = match self.env.clock.timeout(ANSWER_LIMIT, &mut walk).await {
            Ok(changed) => changed,
            Err(_elapsed) => {
                let message = format!(
                    "applying fsGroup to volume {:?} takes more than {} s; check its disk or server, and consider \
                     fsGroupChangePolicy: OnRootMismatch",
                    at.volume.name,
                    ANSWER_LIMIT.as_secs()
                );
                self.events.pod(at.pod, Level::Warning, "VolumePermissionChangeInProgress", message);
                walk.await
            }
        };
        changed.flatten().map_err(|source| PersistentError::FsGroup { group, source })
    }
}

fn by_descriptor(file: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

fn change_tree(volume: &Path, group: u32, only_on_mismatch: bool, stop: &CancellationToken) -> std::io::Result<()> {
    let root = open(volume, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    let found = std::fs::metadata(by_descriptor(&root))?;
    if only_on_mismatch && found.gid() == group && found.mode() & DIRECTORY_BITS == DIRECTORY_BITS {
        return Ok(());
    }
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
    let open_below = |path: &Path| match openat2(&root, path, how) {
        // A symlink, a file that has just been removed, or a tree deeper than any path.
        Err(Errno::ELOOP | Errno::ENOENT | Errno::ENOTDIR | Errno::ENAMETOOLONG) => Ok(None),
        opened => opened.map(Some),
    };
    let mut directories = vec![PathBuf::from(".")];
    while let Some(directory) = directories.pop() {
        let Some(opened) = open_below(&directory)? else { continue };
        for entry in std::fs::read_dir(by_descriptor(&opened))? {
            if stop.is_cancelled() {
                return Err(std::io::ErrorKind::Interrupted.into());
            }
            let path = directory.join(entry?.file_name());
            if let Some(file) = open_below(&path)?
                && change(&file, group)?
            {
                directories.push(path);
            }
        }
    }
    // The root comes last, since `OnRootMismatch` takes it as proof for the whole tree.
    change(&root, group).map(drop)
}

/// Returns whether the file is a directory.
fn change(file: &OwnedFd, group: u32) -> std::io::Result<bool> {
    let path = by_descriptor(file);
    let found = std::fs::metadata(&path)?;
    let bits = if found.is_dir() { DIRECTORY_BITS } else { FILE_BITS };
    if found.gid() != group || found.mode() & bits != bits {
        std::os::unix::fs::chown(&path, None, Some(group))?;
        std::fs::set_permissions(&path, Permissions::from_mode(found.mode() & 0o7777 | bits))?;
    }
    Ok(found.is_dir())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_is_changed_and_what_it_links_to_is_not() {
        let home = tempfile::tempdir().unwrap();
        let (volume, outside) = (home.path().join("v"), home.path().join("outside"));
        let inside = volume.join("d/file");
        std::fs::create_dir_all(volume.join("d")).unwrap();
        for file in [&inside, &outside] {
            std::fs::write(file, "").unwrap();
            std::fs::set_permissions(file, Permissions::from_mode(0o400)).unwrap();
        }
        std::os::unix::fs::symlink(&outside, volume.join("file-link")).unwrap();
        std::os::unix::fs::symlink("..", volume.join("directory-link")).unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().mode() & 0o7777;
        let group = nix::unistd::getegid().as_raw();
        change_tree(&volume, group, true, &CancellationToken::new()).unwrap();
        assert_eq!([mode(&inside), mode(&outside), mode(&volume) & DIRECTORY_BITS], [0o660, 0o400, DIRECTORY_BITS]);
        std::fs::set_permissions(&inside, Permissions::from_mode(0o400)).unwrap();
        change_tree(&volume, group, true, &CancellationToken::new()).unwrap();
        assert_eq!(mode(&inside), 0o400);
        change_tree(&volume, group, false, &CancellationToken::new()).unwrap();
        assert_eq!(mode(&inside), 0o660);
    }
}
