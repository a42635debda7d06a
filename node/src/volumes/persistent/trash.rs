//! The trash on disk: the directory `volumes/.trash/ID`, and its description `ID.json`.
//!
//! An entry needs both. The description is written first and removed first, so a directory without one is half purged and
//! never comes back. Callers hold the volume's lock.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_api::quorate::volumes::node::{TrashEntry, decode, encode};
use quorate_api::quorate::volumes::volume::VolumeId;
use quorate_env::durable::{self, Access};

use crate::volumes::{disk_bytes, remove};

const TRASH: &str = "volumes/.trash";
/// Each is an annotation of the Node, and those may take 256 KiB together.
const ENTRIES_MAX: usize = 256;

pub(super) type Entries = BTreeMap<VolumeId, TrashEntry>;

fn directory(root: &Path, id: &VolumeId) -> PathBuf {
    root.join(TRASH).join(id.to_string())
}

fn description(root: &Path, id: &VolumeId) -> PathBuf {
    root.join(TRASH).join(format!("{id}.json"))
}

/// An entry whose description is damaged does not expire.
pub(super) fn get(root: &Path, id: &VolumeId) -> io::Result<Option<TrashEntry>> {
    let text = match fs::read(description(root, id)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    Ok(directory(root, id).try_exists()?.then(|| decode(&String::from_utf8_lossy(&text)).unwrap_or_default()))
}

/// The entries, and the remains of interrupted steps.
pub(super) fn list(root: &Path) -> io::Result<(Entries, BTreeSet<VolumeId>)> {
    let files = match fs::read_dir(root.join(TRASH)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok((Entries::new(), BTreeSet::new())),
        read => read?,
    };
    let mut ids = BTreeSet::new();
    for file in files {
        ids.extend(VolumeId::parse(file?.file_name().to_string_lossy().trim_end_matches(".json")));
    }

    let mut entries = Entries::new();
    for id in &ids {
        entries.extend(get(root, id)?.map(|entry| (id.clone(), entry)));
    }
    ids.retain(|id| !entries.contains_key(id));
    Ok((entries, ids))
}

pub(super) fn put(root: &Path, id: &VolumeId, volume: &Path, entry: TrashEntry) -> io::Result<()> {
    durable::create_dir_all(&root.join(TRASH), Access::Private)?;

    // A restore of the store repeats a generation, and only a user may purge its outdated copy.
    if let Some(outdated) = get(root, id)?.filter(|entry| entry.expires.is_none()) {
        let next = VolumeId { generation: id.generation.wrapping_add(1), ..id.clone() };
        put(root, &next, &directory(root, id), outdated)?;
    }
    purge(root, id)?;

    let entry = TrashEntry { bytes: disk_bytes(volume), ..entry };
    match durable::write(&description(root, id), encode(&entry).as_bytes(), Access::Private) {
        // Purging the outdated copy is how a full disk is freed after a move, and an empty file needs no block.
        Err(error) if error.kind() == ErrorKind::StorageFull && entry.expires.is_none() => {
            durable::write(&description(root, id), b"", Access::Private)?;
        }
        written => written?,
    }
    durable::rename(volume, &directory(root, id))
}

/// Returns whether there was such an entry. An outdated copy does not count: the backups have newer data.
pub(super) fn take(root: &Path, id: &VolumeId, volume: &Path) -> io::Result<bool> {
    if get(root, id)?.is_none_or(|entry| entry.expires.is_none()) {
        return Ok(false);
    }
    durable::rename(&directory(root, id), volume)?;
    durable::remove(&description(root, id)).map(|()| true)
}

/// Takes the volume's entry of the highest generation, also an outdated one. Returns whether there was any.
pub(super) fn take_latest(root: &Path, name: &str, volume: &Path) -> io::Result<bool> {
    let Some(id) = list(root)?.0.into_keys().rfind(|id| id.name == name) else { return Ok(false) };
    durable::rename(&directory(root, &id), volume)?;
    durable::remove(&description(root, &id)).map(|()| true)
}

/// It needs no free disk space.
pub(super) fn purge(root: &Path, id: &VolumeId) -> io::Result<()> {
    durable::remove(&description(root, id))?;
    remove::tree(&directory(root, id))
}

/// The entries that the node may purge by itself, the oldest first.
pub(super) fn expendable(entries: &Entries) -> Vec<(&VolumeId, &TrashEntry)> {
    let mut expiring: Vec<_> = entries.iter().filter(|(_, entry)| entry.expires.is_some()).collect();
    expiring.sort_by_key(|(_, entry)| entry.since);
    expiring
}

/// If there are too many entries: the oldest of the namespace with the most, so that no tenant displaces another's.
pub(super) fn surplus(entries: &Entries) -> Option<(&VolumeId, &TrashEntry)> {
    let expendable = expendable(entries);
    if expendable.len() <= ENTRIES_MAX {
        return None;
    }

    let mut counts = BTreeMap::<&str, usize>::new();
    for &(_, entry) in &expendable {
        *counts.entry(entry.namespace()).or_default() += 1;
    }
    expendable.into_iter().rev().max_by_key(|(_, entry)| counts[entry.namespace()])
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn a_half_purged_directory_never_comes_back_and_a_damaged_description_purges_nothing() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let id = VolumeId { name: "a".to_owned(), generation: 0 };
        fs::create_dir_all(directory(root, &id)).unwrap();

        assert!(!take(root, &id, &root.join("volumes/a")).unwrap());
        assert_eq!(list(root).unwrap(), (Entries::new(), [id.clone()].into()));

        fs::write(description(root, &id), b"\xff").unwrap();
        assert_eq!(list(root).unwrap(), ([(id, TrashEntry::default())].into(), BTreeSet::new()));
    }

    #[test]
    fn a_repeated_generation_displaces_no_outdated_copy() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let id = VolumeId { name: "a".to_owned(), generation: 0 };
        let volume = root.join("volumes/a");

        for (data, expires) in [("first", None), ("second", None), ("deleted", Some(Timestamp::UNIX_EPOCH))] {
            fs::create_dir_all(&volume).unwrap();
            fs::write(volume.join("data"), data).unwrap();
            put(root, &id, &volume, TrashEntry { expires, ..TrashEntry::default() }).unwrap();
        }

        let (entries, remains) = list(root).unwrap();
        let kept = entries.keys().map(|id| fs::read_to_string(directory(root, id).join("data")).unwrap());
        assert_eq!(kept.collect::<Vec<_>>(), ["deleted", "second", "first"]);
        assert_eq!(expendable(&entries).len(), 1);
        assert!(remains.is_empty());
    }

    #[test]
    fn a_namespace_that_floods_the_trash_displaces_only_its_own_entries() {
        let entry = |index: usize| {
            let since = Timestamp::from_second(index.try_into().unwrap()).unwrap();
            let claim = if index == 0 { "shop/db" } else { "ci/build" }.to_owned();
            (
                VolumeId { name: format!("v{index}"), generation: 0 },
                TrashEntry { claim, since, expires: Some(since), bytes: 0 },
            )
        };

        assert_eq!(surplus(&(0..ENTRIES_MAX).map(entry).collect()), None);
        assert_eq!(surplus(&(0..=ENTRIES_MAX).map(entry).collect()).unwrap().0.name, "v1");
    }
}
