//! What a node remembers on disk of each persistent volume of each pod.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::claim::Bound;
use super::{PersistentError, Use};

/// Below the pod's directory, one file for each volume.
const RECORDS: &str = "persistent";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The same for all pods that share the volume: its name, or for CSI its name in the node's status.
    pub(super) id: String,
    /// What the runtime mounts.
    pub(super) path: PathBuf,
    pub(super) read_only: bool,
    pub(super) is_block: bool,
    /// The first set-up has finished, with its change of ownership.
    pub(super) is_ready: bool,
    /// The node may have to grow its file system, or have its driver do that.
    pub(super) is_expandable: bool,
    /// Of a volume of the built-in class: its claim, and the bytes that this asked for.
    pub(super) built_in: Option<(String, u64)>,
    pub(super) csi: Option<Publication>,
    #[serde(skip)]
    pub(super) check_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Publication {
    pub(super) driver: String,
    pub(super) handle: String,
    pub(super) staging: Option<PathBuf>,
    pub(super) is_attached: bool,
    /// The driver republishes volumes while they are mounted.
    pub(super) is_refreshed: bool,
}

impl Record {
    pub(super) fn new(id: String, at: Use<'_>, bound: Option<&Bound>) -> Self {
        let by_claim = at.volume.persistent_volume_claim.as_ref().and_then(|source| source.read_only);
        let by_pod = by_claim.or(at.volume.csi.as_ref().and_then(|source| source.read_only)).unwrap_or(false);
        let read_only = by_pod || bound.is_some_and(|bound| bound.volume["spec"]["csi"]["readOnly"] == true);
        Self { id, read_only, is_block: bound.is_some_and(Bound::is_block), ..Self::default() }
    }
}

pub(super) fn store(pod_dir: &Path, volume: &str, record: &Record) -> Result<(), PersistentError> {
    let directory = pod_dir.join(RECORDS);
    let write = || -> std::io::Result<()> {
        std::fs::create_dir_all(&directory)?;
        let partial = directory.join(format!("{volume}.partial"));
        std::fs::write(&partial, serde_json::to_vec(record)?)?;
        std::fs::rename(&partial, directory.join(format!("{volume}.json")))
    };
    write().map_err(|error| PersistentError::io(&directory, error))
}

pub(super) fn remove(pod_dir: &Path, volume: &str) -> Result<(), PersistentError> {
    let path = pod_dir.join(RECORDS).join(format!("{volume}.json"));
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(PersistentError::io(&path, error)),
        _ => Ok(()),
    }
}

/// A record is torn only by a power failure, which has removed the mounts too, so such a record is skipped.
pub(super) fn load(pods_dir: &Path) -> BTreeMap<(String, String), Record> {
    let list = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut records = BTreeMap::new();
    for pod in list(pods_dir) {
        for file in list(&pod.path().join(RECORDS)) {
            let name = file.file_name();
            let Some(volume) = name.to_str().and_then(|name| name.strip_suffix(".json")) else { continue };
            match std::fs::read(file.path()).and_then(|bytes| Ok(serde_json::from_slice::<Record>(&bytes)?)) {
                Ok(record) => {
                    records.insert((pod.file_name().to_string_lossy().into_owned(), volume.to_owned()), record);
                }
                Err(error) => tracing::warn!(%error, path = %file.path().display(), "unreadable volume record skipped"),
            }
        }
    }
    records
}
