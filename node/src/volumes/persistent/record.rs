//! What a node remembers on disk of each persistent volume of each pod.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_env::clock::Instant;
use quorate_env::durable::{self, Access};
use serde::{Deserialize, Serialize};

use super::claim::Bound;
use super::{PersistentError, Use, paths};

/// Below the pod's directory, one file for each volume.
pub(super) const RECORDS: &str = "persistent";
const RELEASED: &str = "plugins/quorate.io/released";
const LINK_SUFFIX: &str = ".released";

/// Pod uid and volume name.
pub(super) type Key = (String, String);

/// Has the layout of `pods`, and holds the records of volumes whose pods are gone.
pub(super) fn released_dir(root: &Path) -> PathBuf {
    root.join(RELEASED)
}

/// Whether this entry of `pods` is a link to released records, as releases 0.2.0 and 0.3.0 made them. Once it leads to none,
/// it goes as a deleted pod's directory does.
pub(crate) fn is_released_link(entry: &Path) -> bool {
    entry.as_os_str().as_encoded_bytes().ends_with(LINK_SUFFIX.as_bytes())
        && std::fs::read_dir(entry.join(RECORDS)).is_ok_and(|mut records| records.next().is_some())
}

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
    /// The name of its directory in the pod's. Empty in records of release f5889dea.
    pub(super) directory: String,
    /// Without a mount at `path`, containers would write to the node's disk.
    pub(super) is_mount: bool,
    /// The claim's capacity when this node last mounted or expanded it.
    pub(super) bytes: Option<i64>,
    /// This agent has set it up, and has not seen the mount vanish since.
    #[serde(skip)]
    pub(super) is_set_up: bool,
    /// Containers may use it before this agent has set it up, as long as it is mounted.
    #[serde(skip)]
    pub(super) is_adopted: bool,
    /// The driver cannot expand it while it is published.
    #[serde(skip)]
    pub(super) refuses_expansion: bool,
    /// The attacher has found the node's attach limit reached, so the pod is to fail.
    #[serde(skip)]
    pub(super) is_over_limit: bool,
    /// When the pod stops waiting for NodeUnpublishVolume.
    #[serde(skip)]
    pub(super) unpublish_until: Option<Instant>,
    /// The pod no longer waits for it, and the record is in [`released_dir`].
    #[serde(skip)]
    pub(super) is_released: bool,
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
    /// No NodePublishVolume can have taken effect. Cleared before a call, and set again only by a final error.
    pub(super) is_unpublished: bool,
    /// The same for NodeStageVolume.
    pub(super) is_unstaged: bool,
    /// Where a block volume has its `vol_data.json`.
    pub(super) block_data: Option<PathBuf>,
}

impl Record {
    pub(super) fn new(id: String, at: Use<'_>, bound: Option<&Bound>) -> Self {
        let by_claim = at.volume.persistent_volume_claim.as_ref().and_then(|source| source.read_only);
        let by_pod = by_claim.or(at.volume.csi.as_ref().and_then(|source| source.read_only)).unwrap_or(false);
        let read_only = by_pod || bound.is_some_and(|bound| bound.volume["spec"]["csi"]["readOnly"] == true);
        Self { id, read_only, is_block: bound.is_some_and(Bound::is_block), ..Self::default() }
    }

    /// The node's directory may have been moved since the record was written.
    fn rebase(&mut self, root: &Path) {
        let Some(csi) = &mut self.csi else { return };
        for path in [Some(&mut self.path), csi.staging.as_mut(), csi.block_data.as_mut()].into_iter().flatten() {
            *path = paths::rebased(path, root);
        }
    }
}

pub(super) fn store(pod_dir: &Path, volume: &str, record: &Record) -> Result<(), PersistentError> {
    let directory = pod_dir.join(RECORDS);
    let write = || -> std::io::Result<()> {
        durable::create_dir_all(&directory, Access::Default)?;
        durable::write(&directory.join(format!("{volume}.json")), &serde_json::to_vec(record)?, Access::Default)?;
        // The pod's directory may have been created without a sync.
        pod_dir.parent().map_or(Ok(()), durable::sync)
    };
    write().map_err(|error| PersistentError::io(&directory, error))
}

pub(super) fn remove(pod_dir: &Path, volume: &str) -> Result<(), PersistentError> {
    let path = pod_dir.join(RECORDS).join(format!("{volume}.json"));
    durable::remove(&path).map_err(|error| PersistentError::io(&path, error))
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot read the volume record {path}: {cause}")]
pub struct Damage {
    pub(super) path: PathBuf,
    cause: String,
}

#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) records: BTreeMap<Key, Record>,
    /// For a directory that cannot be listed, the names below it are empty in the key.
    pub(super) damaged: BTreeMap<Key, Damage>,
}

/// A crash may leave a record in both places; the pod's one counts.
pub(super) fn load(root: &Path) -> Stored {
    let released = released_dir(root);
    let mut stored = Stored::default();
    let mut list_or_report = |key: Key, path: PathBuf| {
        list(&path).unwrap_or_else(|error| {
            stored.damaged.insert(key, Damage { path, cause: error.to_string() });
            Vec::new()
        })
    };

    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let pods = [released.clone(), root.join("pods")].map(|pods| list_or_report(Key::default(), pods)).concat();
    let mut files = BTreeMap::new();
    for pod in pods.iter().filter(|pod| !is_released_link(pod)) {
        for file in list_or_report((name(pod), String::new()), pod.join(RECORDS)) {
            if let Some(volume) = name(&file).strip_suffix(".json") {
                files.insert((name(pod), volume.to_owned()), file);
            }
        }
    }

    for (key, path) in files {
        match read(&path) {
            Ok(mut record) => {
                record.is_released = path.starts_with(&released);
                record.rebase(root);
                stored.records.insert(key, record);
            }
            Err(error) => drop(stored.damaged.insert(key, Damage { path, cause: error.to_string() })),
        }
    }
    stored
}

fn read(path: &Path) -> std::io::Result<Record> {
    let record: Record = serde_json::from_slice(&std::fs::read(path)?)?;
    if record.id.is_empty() { Err(std::io::Error::other("it names no volume")) } else { Ok(record) }
}

/// A missing directory is empty.
pub(super) fn list(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    match std::fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// `node/tests/golden` has the records that an agent of each format wrote, in `/var/lib/quorate/node`.
    fn golden(format: &str, volume: &str) -> (PathBuf, String, Record) {
        let root = std::path::absolute("tests/golden").unwrap().join(format);
        let ((uid, _), record) = load(&root).records.into_iter().find(|((_, name), _)| name == volume).unwrap();
        (root, uid, record)
    }

    #[test]
    fn the_records_of_every_format_count_as_mounted() {
        for format in ["volumes-f5889dea", "volumes-kubelet-layout"] {
            let (root, uid, record) = golden(format, "disk");
            let csi = record.csi.unwrap();
            assert_eq!(record.path, paths::csi_target(&root, &uid, "disk", false));
            assert_eq!(csi.staging, Some(paths::csi_staging(&root, "faults.example.com", "disk")));
            assert!(record.is_ready && !record.is_released && !csi.is_unpublished && !csi.is_unstaged, "{format}");

            let (_, _, local) = golden(format, "own");
            assert_eq!(local.path, Path::new("/var/lib/quorate/node/volumes").join(&local.id));
            assert_eq!((local.is_ready, local.built_in), (true, Some(("default/own".to_owned(), 1 << 30))));
        }
    }

    /// Every stored field is read, and written back under its name.
    #[test]
    fn every_record_opens_whole() {
        fn is_within(stored: &Value, written: &Value) -> bool {
            stored.as_object().map_or(stored == written, |fields| {
                fields.iter().all(|(name, value)| written.get(name).is_some_and(|own| is_within(value, own)))
            })
        }
        let list = |directory: PathBuf| std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let (old, new) = (golden("volumes-f5889dea", "disk").0, golden("volumes-kubelet-layout", "disk").0);
        let pods = [old.join("pods"), new.join("pods"), released_dir(&new)].into_iter().flat_map(list);
        let files: Vec<PathBuf> = pods.flat_map(|pod| list(pod.join(RECORDS))).collect();
        assert_eq!(files.len(), 6);
        for file in files {
            let stored: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
            let written = serde_json::to_value(Record::deserialize(&stored).unwrap()).unwrap();
            assert!(is_within(&stored, &written), "{}: {written}", file.display());
            assert!(file.starts_with(&old) || stored == written, "a new field needs a new golden directory: {written}");
        }
    }

    #[test]
    fn the_fields_that_release_f5889dea_lacks_are_read_or_have_safe_defaults() {
        let fields = |format| {
            let (_, _, record) = golden(format, "disk");
            (record.directory, record.is_mount, record.bytes)
        };
        assert_eq!(fields("volumes-f5889dea"), (String::new(), false, None));
        assert_eq!(fields("volumes-kubelet-layout"), ("disk".to_owned(), true, Some(1 << 30)));
        let (root, _, block) = golden("volumes-kubelet-layout", "r");
        assert_eq!((block.is_block, block.csi.unwrap().block_data), (true, Some(paths::block_data(&root, "raw"))));
    }

    #[test]
    fn a_released_record_with_a_link_of_release_0_3_0_is_loaded_once() {
        let root = tempfile::tempdir().unwrap();
        let (root, link) = (root.path(), root.path().join("pods/gone.released"));
        std::fs::create_dir_all(&link).unwrap();
        store(&released_dir(root).join("gone"), "disk", &Record { id: "pv".into(), ..Record::default() }).unwrap();
        std::os::unix::fs::symlink(format!("../../{RELEASED}/gone/{RECORDS}"), link.join(RECORDS)).unwrap();
        assert!(link.join("persistent/disk.json").is_file());
        let loaded: Vec<_> = load(root).records.into_iter().map(|(key, record)| (key.0, record.is_released)).collect();
        assert_eq!(loaded, [("gone".to_owned(), true)]);
        std::fs::remove_dir_all(released_dir(root).join("gone")).unwrap();
        assert!(!is_released_link(&link) && load(root).damaged.is_empty());
    }

    #[test]
    fn a_released_record_says_what_is_left_to_undo() {
        let (_, _, record) = golden("volumes-kubelet-layout", "busy");
        let csi = record.csi.unwrap();
        assert_eq!([record.is_released, csi.is_unpublished, csi.is_unstaged], [true, true, false]);
    }
}
