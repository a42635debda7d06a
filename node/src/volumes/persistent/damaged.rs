//! Volume records that cannot be read. Each is reported in an event of the Node.
//!
//! If the pod still needs the volume, its set-up rebuilds the record from the API. Otherwise the record is dropped once
//! no mount or file remains that it may have described, or once the operator has deleted it. Until then the pod's
//! directory stays, and so does whatever may be that volume: its staging, its entry in `volumesInUse`, its local directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_env::blocking;

use super::claim::Bound;
use super::record::{self, Damage, Key, Publication, Record};
use super::{Persistent, PersistentError, Use, paths};
use crate::events::{Level, node_reference};
use crate::kubelet_paths::mountinfo::{self, Mount};

const REVIEW_PERIOD: Duration = Duration::from_secs(10);
/// Events expire, so the report is repeated.
const REPORT_PERIOD: Duration = Duration::from_mins(10);

#[derive(Debug, Default)]
pub(super) struct Damaged {
    pub(super) records: BTreeMap<Key, Damage>,
    /// The ids of volumes that were unstaged while a record was damaged. They may leave `volumesInUse`.
    pub(super) unstaged: BTreeSet<String>,
}

impl Persistent {
    pub(super) fn damage(&self) -> BTreeMap<Key, Damage> {
        self.damaged.lock().records.clone()
    }

    pub(super) fn report_damage(&self) {
        for damage in self.damage().values() {
            let message = format!(
                "{damage}; the node keeps the volume's data, and rebuilds the record if its pod still runs; \
                 if this event repeats, drain and reboot the node"
            );
            tracing::warn!("{message}");
            self.events.record(node_reference(&self.node), Level::Warning, "UnreadableVolumeRecord", message);
        }
    }

    /// Runs until no record is damaged. Released records have no pod whose teardown would drop them.
    pub(super) async fn follow_damage(&self) {
        let clock = &self.env.clock;
        let released = record::released_dir(&self.root);
        let mut reported = clock.now();

        while !self.damage().is_empty() {
            clock.sleep(REVIEW_PERIOD).await;
            for (key, damage) in self.damage().into_iter().filter(|(_, damage)| damage.path.starts_with(&released)) {
                if let Err(why) = self.drop_damaged(&key, damage).await {
                    tracing::debug!(%why, "a damaged volume record stays");
                }
            }

            if clock.now() - reported >= REPORT_PERIOD {
                self.report_damage();
                reported = clock.now();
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

/// A CSI mount, or a directory with a driver's files, that may be the pod's and that no `known` record describes.
///
/// Other kinds of volumes need no record for their teardown.
fn unaccounted(root: &Path, uid: &str, known: &[Record], mounts: &[Mount]) -> io::Result<Option<PathBuf>> {
    let root = root.canonicalize()?;
    let described = known.iter().filter_map(|record| Some([Some(&record.path), record.csi.as_ref()?.staging.as_ref()]));
    let described: Vec<PathBuf> = described.flatten().flatten().map(|path| paths::rebased(path, &root)).collect();
    let is_unknown = |path: &Path| !described.iter().any(|described| path.starts_with(described));

    // Mounts come first, so that the listing below enters no dead file system.
    let targets = root.join("pods").join(uid).join("volumes").join(paths::CSI);
    let staged = root.join(paths::CSI_PLUGIN);
    let is_csi = |path: &Path| path.starts_with(&targets) || path.starts_with(&staged);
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
