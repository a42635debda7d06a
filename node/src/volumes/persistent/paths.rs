//! The kubelet's paths of persistent volumes, and the files that it keeps beside them.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_env::durable::{self, Access};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::PersistentError;

pub(super) const CSI: &str = "kubernetes.io~csi";
pub(super) const LOCAL: &str = "kubernetes.io~local-volume";
pub(super) const NFS: &str = "kubernetes.io~nfs";
pub(super) const CSI_PLUGIN: &str = "plugins/kubernetes.io/csi";
const STAGING: &str = "globalmount";
const DATA_FILE: &str = "vol_data.json";

pub(super) fn digest(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

fn devices(root: &Path) -> PathBuf {
    root.join(CSI_PLUGIN).join("volumeDevices")
}

/// `name` is that of the PersistentVolume, or of an inline volume.
pub(super) fn csi_target(root: &Path, uid: &str, name: &str, is_block: bool) -> PathBuf {
    if is_block {
        return devices(root).join("publish").join(name).join(uid);
    }
    root.join("pods").join(uid).join("volumes").join(CSI).join(name).join("mount")
}

pub(super) fn csi_staging(root: &Path, driver: &str, handle: &str) -> PathBuf {
    root.join(CSI_PLUGIN).join(driver).join(digest(handle)).join(STAGING)
}

pub(super) fn block_staging(root: &Path, name: &str) -> PathBuf {
    devices(root).join("staging").join(name)
}

pub(super) fn block_data(root: &Path, name: &str) -> PathBuf {
    devices(root).join(name).join("data")
}

/// Whether the source of a mount is a bare staging directory, which is on the node's own disk.
pub(super) fn is_staging_directory(source: &Path) -> bool {
    source.ends_with(STAGING) && source.ancestors().nth(3).is_some_and(|own| own.ends_with("kubernetes.io/csi"))
}

/// Whether a mount below [`CSI_PLUGIN`] may be the volume `id`. The paths of block volumes do not show their handles.
pub(super) fn may_belong_to(mount: &Path, id: &str) -> bool {
    let Some((root, _)) = split(mount) else { return false };
    let volume = id.strip_prefix("kubernetes.io/csi/").and_then(|name| name.split_once('^'));

    mount.starts_with(devices(root))
        || volume.is_some_and(|(driver, handle)| mount.starts_with(csi_staging(root, driver, handle)))
}

/// Splits a CSI target or staging path into the node's directory and the rest.
fn split(path: &Path) -> Option<(&Path, &Path)> {
    let root = path.ancestors().find_map(|own| {
        let is_in_pod = own.ends_with(CSI).then(|| own.ancestors().nth(4));
        is_in_pod.or_else(|| own.ends_with(CSI_PLUGIN).then(|| own.ancestors().nth(3))).flatten()
    })?;
    Some((root, path.strip_prefix(root).ok()?))
}

/// The same CSI path below another root.
pub(super) fn rebased(path: &Path, root: &Path) -> PathBuf {
    split(path).map_or_else(|| path.to_owned(), |(_, rest)| root.join(rest))
}

/// Unlike `create_dir_all`, it never looks at what is mounted there.
pub(super) fn make_mount_point(path: &Path) -> Result<(), PersistentError> {
    match path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| std::fs::create_dir(path)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(PersistentError::io(path, error)),
        _ => Ok(()),
    }
}

pub(super) fn write_data(directory: &Path, data: &Value) -> Result<(), PersistentError> {
    let path = directory.join(DATA_FILE);
    durable::create_dir_all(directory, Access::Default)
        .and_then(|()| durable::write(&path, format!("{data}\n").as_bytes(), Access::Default))
        .map_err(|error| PersistentError::io(&path, error))
}

pub(super) fn read_data(directory: &Path) -> Option<Value> {
    serde_json::from_slice(&std::fs::read(directory.join(DATA_FILE)).ok()?).ok()
}

/// Links a block volume into the pod's directory.
pub(super) fn link_device(pod_dir: &Path, plugin: &str, name: &str, device: &Path) -> Result<(), PersistentError> {
    let directory = pod_dir.join("volumeDevices").join(plugin);
    let link = directory.join(name);
    match std::fs::create_dir_all(&directory).and_then(|()| std::os::unix::fs::symlink(device, &link)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(PersistentError::io(&link, error)),
        _ => Ok(()),
    }
}

/// Never recursively: whatever a driver has left in a directory may be the volume's data.
pub(super) fn remove_empty(directory: &Path) {
    if let Err(error) = std::fs::remove_dir(directory)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::debug!(%error, directory = %directory.display(), "a volume's directory was not removed");
    }
}

/// Removes a directory of [`write_data`], and its parent if that is a block volume's.
pub(super) fn remove_data(directory: &Path) {
    let _absent = durable::remove(&directory.join(DATA_FILE));
    let levels = if directory.ends_with("data") { 2 } else { 1 };
    directory.ancestors().take(levels).for_each(remove_empty);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_csi_path_can_be_given_under_another_root() {
        let all = |root: &str| {
            let root = Path::new(root);
            [
                csi_target(root, "u", "pods", false),
                csi_target(root, "u", "pv", true),
                csi_staging(root, "d", "h"),
                block_staging(root, "pv"),
            ]
        };
        let new = all("/var/lib/kubelet");
        assert_eq!(all("/srv/pods/node").map(|path| rebased(&path, Path::new("/var/lib/kubelet"))), new);
        assert_eq!(new[0], Path::new("/var/lib/kubelet/pods/u/volumes/kubernetes.io~csi/pods/mount"));
        assert_eq!(new[1], Path::new("/var/lib/kubelet/plugins/kubernetes.io/csi/volumeDevices/publish/pv/u"));
        assert_eq!(new.map(|path| is_staging_directory(&path)), [false, false, true, false]);
    }
}
