//! Volume records that cannot be read. Each is reported in an event of the Node.
//!
//! If the pod still needs the volume, its set-up rebuilds the record from the API. A teardown reconstructs it from
//! `vol_data.json`. The damaged file is dropped once the pod has no mount or file left that it may have described, or once
//! the operator has deleted it. Until then the pod's directory stays, and so does whatever may be that volume: its
//! staging, its entry in `volumesInUse`, its local directory.
//!
//! A staging mount without a record is an orphan. It holds no pod, but keeps its disk in `volumesInUse`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_env::blocking;
use quorate_node_network::events::{Level, node_reference};

use super::claim::Bound;
use super::record::{self, Damage, Key, Publication, Record};
use super::{Persistent, PersistentError, Use, paths, reconstruct};
use crate::host::kubelet_paths::mountinfo::{self, Mount};

const REVIEW_PERIOD: Duration = Duration::from_secs(10);
/// Events expire, so the report is repeated.
const REPORT_PERIOD: Duration = Duration::from_mins(10);
/// A plain drain would wait for a pod that a damaged record holds.
const REMEDY: &str = "run `kubectl drain` with --skip-wait-for-delete-timeout=60 and reboot the node";

#[derive(Debug, Default)]
pub(super) struct Damaged {
    pub(super) records: BTreeMap<Key, Damage>,
    /// The mount points of orphans.
    pub(super) orphans: Vec<PathBuf>,
    /// The ids of volumes that were unstaged in the meantime. They may leave `volumesInUse`.
    pub(super) unstaged: BTreeSet<String>,
    /// Pod uids. A teardown that is retried must not bring back the volumes that it has released.
    pub(super) reconstructed: BTreeSet<String>,
}

impl Damaged {
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty() && self.orphans.is_empty()
    }

    /// Whether an entry of `volumesInUse` stays without a record. A damaged record may stand for any entry.
    pub(super) fn holds(&self, id: &str) -> bool {
        let may_be_orphan = self.orphans.iter().any(|mount| paths::may_belong_to(mount, id));
        (may_be_orphan || !self.records.is_empty()) && !self.unstaged.contains(id)
    }
}

impl Persistent {
    pub(super) fn damage(&self) -> BTreeMap<Key, Damage> {
        self.damaged.lock().records.clone()
    }

    pub(super) fn report_damage(&self) {
        let report = |reason, message: String| {
            tracing::warn!("{message}");
            self.events.record(node_reference(&self.node), Level::Warning, reason, message);
        };

        let damaged = self.damaged.lock();
        for damage in damaged.records.values() {
            let effect = "the node keeps the volume's data, and tries to rebuild the record";
            report("UnreadableVolumeRecord", format!("{damage}; {effect}; if this event repeats, {REMEDY}"));
        }

        // While a record is damaged, its successor may still account for them.
        for mount in damaged.orphans.iter().filter(|_| damaged.records.is_empty()) {
            let effect = "is mounted but has no volume record, so its disk stays attached";
            report("OrphanedVolumeMount", format!("{} {effect}; {REMEDY}", mount.display()));
        }
    }

    pub(super) async fn find_orphans(&self) {
        let root = self.root.clone();
        let found = blocking(move || io::Result::Ok((root.canonicalize()?, mountinfo::read()?))).await;
        let known: Vec<Record> = self.records.lock().values().cloned().collect();

        match found {
            Ok((root, mounts)) => self.damaged.lock().orphans = orphans(&root, &known, &mounts),
            Err(error) => tracing::warn!(%error, "cannot look for staged volumes that have no record"),
        }
    }

    /// Runs until no damage or orphan is left. Released records have no pod whose teardown would drop them.
    pub(super) async fn follow_damage(&self) {
        let clock = &self.env.clock;
        let released = record::released_dir(&self.root);
        let mut reported = clock.now();
        let mut was_damaged = !self.damage().is_empty();

        while !self.damaged.lock().is_empty() {
            clock.sleep(REVIEW_PERIOD).await;
            for (key, damage) in self.damage().into_iter().filter(|(_, damage)| damage.path.starts_with(&released)) {
                if let Err(why) = self.drop_damaged(&key, damage).await {
                    tracing::debug!(%why, "a damaged volume record stays");
                }
            }

            let is_damaged = !self.damage().is_empty();
            self.find_orphans().await;
            if is_damaged != was_damaged || clock.now() - reported >= REPORT_PERIOD {
                self.report_damage();
                reported = clock.now();
            }
            was_damaged = is_damaged;
        }
    }

    /// Before a teardown. In memory only, since the damaged file stays until these records are stored as released.
    pub(super) async fn reconstruct(&self, uid: &str) {
        if self.damage().keys().all(|(pod, _)| pod != uid) {
            return;
        }

        let root = self.root.clone();
        let pod = uid.to_owned();
        let found = blocking(move || reconstruct::records(&root, &pod)).await;
        if !self.damaged.lock().reconstructed.insert(uid.to_owned()) {
            return;
        }

        let mut records = self.records.lock();
        for record in found {
            if records.values().all(|known| known.path != record.path) {
                // The pod's name for the volume is unknown. This one is unique, and short enough for a file.
                let name = format!("{:.63}~{:.8}", record.directory, paths::digest(&record.directory));
                records.insert((uid.to_owned(), name), record);
            }
        }
    }

    /// The successor of a damaged record takes over the volume as it is: the same directory, no change of ownership.
    pub(super) async fn rebuild(&self, at: Use<'_>, bound: Option<&Bound>, record: &mut Record) {
        record.is_ready = at.has_run();

        let Some(bound) = bound.filter(|bound| bound.volume["spec"].get("csi").is_some()) else { return };
        // The names that `directory_name` can have chosen, in this or an earlier release.
        let name = bound.volume_name();
        let names = [format!("{name}~{}", at.volume.name), name.to_owned(), at.volume.name.clone()];
        let plugin = self.pod_dir(at.uid).join("volumes").join(paths::CSI);
        let existing = blocking(move || names.into_iter().find(|name| plugin.join(name).exists())).await;

        let records = self.records.lock();
        let is_taken =
            |name: &String| records.iter().any(|((uid, _), other)| uid == at.uid && other.directory == *name);
        record.directory = existing.filter(|name| !is_taken(name)).unwrap_or_default();
        // A mount at this path shows that the volume is in use, so `fsGroup` is not applied again.
        record.path = paths::csi_target(&self.root, at.uid, &record.directory, record.is_block);
    }

    /// Fails while something remains that the record may have described.
    pub(super) async fn drop_damaged(&self, key: &Key, damage: Damage) -> Result<(), PersistentError> {
        let root = self.root.clone();
        let uid = key.0.clone();
        let known: Vec<Record> = self.records.lock().values().cloned().collect();

        blocking(move || {
            if damage.path.try_exists().unwrap_or(true) {
                let found = mountinfo::read().and_then(|mounts| unaccounted(&root, &uid, &known, &mounts));
                if let Some(remains) = found.map_err(|error| PersistentError::io(&root, error))? {
                    return Err(PersistentError::Unaccounted { damage, remains });
                }
            }
            Ok(())
        })
        .await?;

        // The pod may have started again meanwhile.
        if self.record(key).is_none() {
            self.forget(key).await?;
        }
        Ok(())
    }

    /// Before an unstage: fails if the volume is published for a pod whose record is damaged.
    pub(super) async fn expect_unshared(&self, publication: &Publication) -> Result<(), PersistentError> {
        let damaged = self.damage();
        let Some(staging) = publication.staging.clone().filter(|_| !damaged.is_empty()) else { return Ok(()) };
        let root = self.root.clone();

        blocking(move || {
            let failed = |error| PersistentError::io(&root, error);
            let real_root = root.canonicalize().map_err(failed)?;
            let staging = paths::rebased(&staging, &real_root);
            let mounts = mountinfo::read().map_err(failed)?;

            let user = damaged.into_iter().find(|((uid, _), _)| is_published(&real_root, uid, &staging, &mounts));
            user.map_or(Ok(()), |(_, damage)| Err(PersistentError::MaybeInUse(damage)))
        })
        .await
    }
}

fn is_described(root: &Path, known: &[Record], path: &Path) -> bool {
    let described = known.iter().filter_map(|record| Some([Some(&record.path), record.csi.as_ref()?.staging.as_ref()]));
    described.flatten().flatten().any(|described| path.starts_with(paths::rebased(described, root)))
}

/// `root` must be free of symlinks.
fn orphans(root: &Path, known: &[Record], mounts: &[Mount]) -> Vec<PathBuf> {
    let plugin = root.join(paths::CSI_PLUGIN);
    let points = mounts.iter().map(|mount| &mount.point);
    points
        .filter(|point| point.starts_with(&plugin) && **point != plugin && !is_described(root, known, point))
        .cloned()
        .collect()
}

/// A CSI mount of the pod, or a directory with a driver's files, that no `known` record describes.
///
/// Other kinds of volumes need no record for their teardown.
fn unaccounted(root: &Path, uid: &str, known: &[Record], mounts: &[Mount]) -> io::Result<Option<PathBuf>> {
    let root = root.canonicalize()?;
    let is_unknown = |path: &Path| !is_described(&root, known, path);

    // Mounts come first, so that the listing below enters no dead file system.
    let targets = root.join("pods").join(uid).join("volumes").join(paths::CSI);
    let is_block_target = |path: &Path| path.starts_with(root.join(paths::CSI_PLUGIN)) && path.ends_with(uid);
    let is_csi = |path: &Path| path.starts_with(&targets) || is_block_target(path);
    if let Some(mount) = mounts.iter().find(|mount| is_csi(&mount.point) && is_unknown(&mount.point)) {
        return Ok(Some(mount.point.clone()));
    }

    for directory in record::list(&targets)? {
        let target = directory.join("mount");
        if is_unknown(&target) && !target.is_symlink() && !record::list(&target)?.is_empty() {
            return Ok(Some(target));
        }
    }
    Ok(None)
}

/// Whether the pod has a mount of the file system or block device that is staged at `staging`.
fn is_published(root: &Path, uid: &str, staging: &Path, mounts: &[Mount]) -> bool {
    let name = staging.file_name().unwrap_or_default().to_string_lossy();
    if mountinfo::top_at(mounts, &paths::csi_target(root, uid, &name, true)).is_some() {
        return true;
    }

    let pod_dir = root.join("pods").join(uid);
    mounts.iter().filter(|staged| staged.point.starts_with(staging)).any(|staged| {
        let is_bind = |mount: &Mount| mount.device == staged.device && mount.root.starts_with(&staged.root);
        mounts.iter().any(|mount| mount.point.starts_with(&pod_dir) && is_bind(mount))
    })
}

#[cfg(test)]
mod tests;
