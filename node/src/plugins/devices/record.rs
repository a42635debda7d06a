//! What survives a restart of the agent and a reboot: each pod's devices, and the names of the plugins' resources.
//!
//! A pod's record is in the pod's directory, so that the directory of a pod that was deleted meanwhile leads to its release.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_env::durable::{self, Access};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// In the node's directory.
pub(crate) const RESOURCES_FILE: &str = "device-plugin-resources.json";
/// In a pod's directory.
const POD_FILE: &str = "devices.json";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    data: T,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub assignments: Vec<Assignment>,
    pub claims: Vec<Claim>,
}

/// The devices of one plugin's resource that one container has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Assignment {
    pub container: String,
    pub resource: String,
    /// By id, each with its NUMA nodes.
    pub devices: BTreeMap<String, Vec<i64>>,
    /// Of the boot in which the plugin returned `edits`.
    pub boot_id: String,
    pub needs_pre_start: bool,
    pub edits: Edits,
}

/// What devices add to a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Edits {
    pub envs: BTreeMap<String, String>,
    /// By path in the container.
    pub mounts: BTreeMap<String, Mount>,
    /// By path in the container.
    pub device_nodes: BTreeMap<String, DeviceNode>,
    pub annotations: BTreeMap<String, String>,
    pub cdi_devices: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mount {
    pub host_path: String,
    pub read_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeviceNode {
    pub host_path: String,
    pub permissions: String,
}

/// A claim that its drivers may have been asked to prepare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub drivers: BTreeSet<String>,
    /// Its allocation, as `DRIVER/POOL/DEVICE`. A claim that was deallocated may come back with another.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub allocated: BTreeSet<String>,
    /// Set once all drivers have prepared it.
    pub devices: Option<Vec<ClaimDevice>>,
    /// This agent has prepared it, and has not begun to unprepare it.
    #[serde(skip)]
    pub is_fresh: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClaimDevice {
    pub driver: String,
    pub pool: String,
    pub name: String,
    pub share_id: Option<String>,
    /// The requests that it serves; all of them if this is empty.
    pub requests: Vec<String>,
    pub cdi_devices: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Stored {
    pub resources: Vec<String>,
    /// By uid.
    pub pods: BTreeMap<String, Record>,
    /// By uid, why a pod's file cannot be read.
    pub unreadable: BTreeMap<String, String>,
}

pub(super) fn load(root: &Path) -> Stored {
    let resources = read(&root.join(RESOURCES_FILE)).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read {RESOURCES_FILE}; plugins' resources are unknown until they register");
        None
    });
    let mut stored = Stored { resources: resources.unwrap_or_default(), ..Stored::default() };
    for pod in std::fs::read_dir(root.join("pods")).into_iter().flatten().flatten() {
        let (uid, path) = (pod.file_name().to_string_lossy().into_owned(), pod.path().join(POD_FILE));
        match read(&path) {
            Ok(record) => stored.pods.extend(record.map(|record| (uid, record))),
            Err(error) => drop(stored.unreadable.insert(uid, format!("cannot read {}: {error}", path.display()))),
        }
    }
    stored
}

/// An empty record is removed, which also works on a full disk.
pub(super) fn save(root: &Path, uid: &str, record: &Record) -> io::Result<()> {
    let directory = root.join("pods").join(uid);
    if *record != Record::default() {
        return write(&directory, POD_FILE, record);
    }
    durable::remove(&directory.join(POD_FILE))
}

pub(super) fn save_resources(root: &Path, resources: &[String]) -> io::Result<()> {
    write(root, RESOURCES_FILE, resources)
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let stored: Versioned<serde_json::Value> = match std::fs::read(path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
        bytes => serde_json::from_slice(&bytes?)?,
    };
    if stored.version != VERSION {
        return Err(io::Error::other(format!("a later release wrote it, in version {}", stored.version)));
    }
    Ok(Some(serde_json::from_value(stored.data)?))
}

/// Atomic and durable: a driver may keep a claim prepared across a power failure.
fn write(directory: &Path, name: &str, data: impl Serialize) -> io::Result<()> {
    durable::create_dir_all(directory, Access::Default)?;
    durable::write(
        &directory.join(name),
        &serde_json::to_vec(&Versioned { version: VERSION, data })?,
        Access::Default,
    )?;
    // A pod's directory may have been created without a sync.
    directory.parent().map_or(Ok(()), durable::sync)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_of_version_1_open_whole() {
        let golden = std::path::absolute("tests/golden/devices-1").unwrap();
        let stored = load(&golden);
        assert_eq!((stored.resources.len(), stored.pods.len(), stored.unreadable.len()), (1, 2, 0));
        let copy = tempfile::tempdir().unwrap();
        for (uid, record) in &stored.pods {
            save(copy.path(), uid, record).unwrap();
            let text = |root: &Path| std::fs::read_to_string(root.join("pods").join(uid).join(POD_FILE)).unwrap();
            assert_eq!(text(copy.path()), text(&golden));
        }
    }

    #[test]
    fn an_unreadable_record_is_named() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("pods/u")).unwrap();
        std::fs::write(root.path().join("pods/u").join(POD_FILE), r#"{"version":2,"data":1}"#).unwrap();
        assert!(
            load(root.path()).unreadable["u"].ends_with("pods/u/devices.json: a later release wrote it, in version 2")
        );
    }
}
