//! Volumes in memory, and finding what is mounted below a directory.

use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags};

use super::VolumeError;
use crate::host::kubelet_paths::mountinfo::{self, Mount};

/// Mount a file system in memory at `path`, unless something is mounted there already. Returns whether it did.
pub(super) fn mount(path: &Path, size: Option<i64>) -> Result<bool, VolumeError> {
    if is_mounted(path)? {
        return Ok(false);
    }
    // Without the right to mount, memory-backed volumes live on disk: their content is the same.
    if !nix::unistd::geteuid().is_root() {
        return Ok(false);
    }
    let data = size.map_or_else(|| "mode=0777".to_owned(), |size| format!("mode=0777,size={size}"));
    mount_with(path, &data)
}

/// The same for the agent alone, and never on disk.
pub(crate) fn mount_private(path: &Path, size: i64) -> Result<bool, VolumeError> {
    if is_mounted(path)? { Ok(false) } else { mount_with(path, &format!("mode=0700,size={size}")) }
}

fn mount_with(path: &Path, data: &str) -> Result<bool, VolumeError> {
    let mount = |data: &str| nix::mount::mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some(data));
    // Secrets must not reach a swap device. Kernels before 6.4 lack the option.
    mount(&format!("{data},noswap"))
        .or_else(|_unknown| mount(data))
        .map_err(|source| VolumeError::Mount { path: path.display().to_string(), source })?;
    Ok(true)
}

/// The same for a file system of huge pages. The pod's cgroup limits its size.
pub(super) fn mount_huge_pages(path: &Path, page_size: i64) -> Result<bool, VolumeError> {
    if is_mounted(path)? {
        return Ok(false);
    }
    let data = format!("pagesize={page_size}");
    nix::mount::mount(Some("nodev"), path, Some("hugetlbfs"), MsFlags::empty(), Some(data.as_str()))
        .map_err(|source| VolumeError::Mount { path: path.display().to_string(), source })?;
    Ok(true)
}

fn is_mounted(path: &Path) -> Result<bool, VolumeError> {
    let real = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    Ok(mounts_below(path)?.contains(&real))
}

/// Unmount all that is mounted at or below `path`, innermost first.
pub(crate) fn unmount_below(path: &Path) -> Result<(), VolumeError> {
    let mut mounts = mounts_below(path)?;
    mounts.sort();
    for mount in mounts.iter().rev() {
        nix::mount::umount2(mount, MntFlags::MNT_DETACH)
            .map_err(|source| VolumeError::Mount { path: mount.display().to_string(), source })?;
    }
    Ok(())
}

pub(crate) fn mounts_below(path: &Path) -> Result<Vec<PathBuf>, VolumeError> {
    // The kernel lists paths without symlinks, and the node's directory may be reached through one.
    mounts_below_real(&std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned()))
}

/// For a path without symlinks.
pub(super) fn mounts_below_real(path: &Path) -> Result<Vec<PathBuf>, VolumeError> {
    Ok(listed_below(mounts()?, path))
}

pub(super) fn mounts() -> Result<Vec<Mount>, VolumeError> {
    mountinfo::read().map_err(|source| VolumeError::io(Path::new(mountinfo::PATH), source))
}

fn listed_below(mounts: Vec<Mount>, path: &Path) -> Vec<PathBuf> {
    mounts.into_iter().map(|mount| mount.point).filter(|point| point.starts_with(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_no_text_hides_no_mount() {
        let table = b"73 52 254:0 /a/v/\xff /a/0 rw - ext4 /dev/vda rw\n74 52 0:9 / /b/v rw - tmpfs tmpfs rw\n";
        assert_eq!(listed_below(mountinfo::parse(table), Path::new("/a")), [PathBuf::from("/a/0")]);
        assert_eq!(listed_below(mountinfo::parse(table), Path::new("/b")), [PathBuf::from("/b/v")]);
    }
}
