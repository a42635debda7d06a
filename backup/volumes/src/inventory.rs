//! Compares the bucket with the cluster.
//!
//! A restored store may not know the latest backups, and a new bucket has none of the recorded ones, so the records follow the
//! catalogs; and a volume that has changed nodes since is marked as superseded. The backups of a deleted volume are removed once no retained state of the cluster should refer to them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use jiff::Timestamp;
use quorate_api::quorate::volumes::volume::NEWER_GENERATION;
use quorate_backup::VolumeBucket;
use quorate_restic::record::{Backup, Record};
use serde_json::json;

use crate::folder::{DELETED, Entry, Folder, GENERATION, OWNER};
use crate::leader::{Leader, VOLUMES};
use crate::volume::Volume;

const PERIOD: Duration = Duration::from_hours(6);
const RETRY: Duration = Duration::from_secs(10);
/// After an election.
const FIRST_SWEEP: Duration = Duration::from_mins(10);
/// Added to the longest tier of the retention.
const GRACE_DAYS: usize = 7;

pub(crate) async fn follow_catalogs(leader: &Leader) {
    let clock = &leader.api.env().clock;
    let mut updates = leader.volumes.subscribe();
    let mut compared = BTreeSet::new();
    let mut expires = clock.now() + PERIOD;

    while updates.changed().await.is_ok() {
        let volumes = updates.borrow_and_update().clone();
        let Ok(bucket) = VolumeBucket::of(&leader.offsite) else { continue };
        if clock.now() >= expires {
            compared.clear();
            expires = clock.now() + PERIOD;
        }

        for (volume, _) in volumes.iter() {
            let key = (bucket.url(), volume.name.clone(), volume.created);
            if compared.insert(key.clone())
                && let Err(error) = compare(leader, &volume.name).boxed().await
            {
                tracing::debug!(volume = volume.name, "cannot read the catalog of a volume's backups: {error:#}");
                compared.remove(&key);
                clock.sleep(RETRY).await;
            }
        }
    }
}

async fn compare(leader: &Leader, name: &str) -> anyhow::Result<()> {
    mark_if_superseded(leader, name).await?;

    let before = leader.volume(name).await?.record.last;
    let catalog = leader.folder(name)?.catalog().await?;

    let follow = |current: &mut Volume| {
        if current.record.last == before {
            adopt(&mut current.record, &catalog);
        }
        Ok(())
    };
    Ok(leader.update(name, &follow).await?)
}

/// The placement controller lifts the mark if the owner turns out to have that generation.
async fn mark_if_superseded(leader: &Leader, name: &str) -> anyhow::Result<()> {
    if leader.offsite.is_rehearsal() {
        return Ok(());
    }

    let newest = leader.folder(name)?.generation().await?;
    let volume = leader.volume(name).await?;
    if newest > volume.newer_generation.unwrap_or(volume.generation) {
        let annotations = json!({NEWER_GENERATION: newest.to_string()});
        let patch = json!({"metadata": {"resourceVersion": volume.version, "annotations": annotations}});
        leader.api.patch(&VOLUMES.path("", name), &patch).await?;
    }
    Ok(())
}

pub(crate) fn adopt(record: &mut Record, catalog: &[Entry]) {
    let is_listed = |backup: &Backup| catalog.iter().any(|entry| entry.backup.snapshot == backup.snapshot);
    record.verified = record.verified.take().filter(is_listed);

    let known = record.last.take().filter(is_listed).unwrap_or_default();
    record.last = catalog.last().map(|Entry { backup, .. }| {
        if backup.snapshot == known.snapshot { known } else { Backup { request: known.request, ..backup.clone() } }
    });
}

pub(crate) async fn sweep_periodically(leader: &Leader) {
    let clock = &leader.api.env().clock;
    clock.sleep(FIRST_SWEEP).await;

    while !leader.offsite.is_rehearsal() {
        if let Ok(bucket) = VolumeBucket::of(&leader.offsite)
            && let Err(error) = sweep(leader, bucket).boxed().await
        {
            tracing::warn!("cannot remove the backups of deleted volumes: {error:#}");
        }
        clock.sleep(PERIOD).await;
    }
}

async fn sweep(leader: &Leader, bucket: VolumeBucket) -> anyhow::Result<()> {
    let cluster = leader.cluster_uid().await?;

    for volume in bucket.folders("").await? {
        let Some(_reservation) = leader.reserve(&volume) else { continue };
        let exists = leader.api.get(&VOLUMES.path("", &volume)).await?.is_some();
        expire(&Folder { bucket: bucket.clone(), volume: volume.clone() }, &cluster, exists, leader.now()).await?;
    }
    Ok(())
}

/// Other clusters may share the prefix, so only the owner touches a folder.
pub(crate) async fn expire(folder: &Folder, cluster: &str, exists: bool, now: Timestamp) -> anyhow::Result<()> {
    let bucket = &folder.bucket;
    if bucket.get(&folder.path(OWNER), None).await?.is_none_or(|owner| owner != cluster) {
        return Ok(());
    }

    let marker = folder.path(DELETED);
    if exists {
        return bucket.delete(&marker).await;
    }
    let since = bucket.get(&marker, None).await?.and_then(|text| String::from_utf8_lossy(&text).parse().ok());
    let Some(since) = since else { return bucket.put(&marker, now.to_string().into()).await };

    let kept_days = bucket.retention.daily.max(bucket.retention.weekly * 7) + GRACE_DAYS;
    if usize::try_from(now.duration_since(since).as_hours() / 24).unwrap_or(0) < kept_days {
        return Ok(());
    }

    tracing::info!(volume = folder.volume, %since, "removing the backups of a deleted volume");
    for entry in folder.catalog().await? {
        folder.forget(&entry).await?;
    }
    for repository in folder.repositories().await? {
        folder.remove_stale_locks(&repository, now).await?;
        folder.remove_repository(&repository).await?;
    }
    for upload in folder.upload_markers().await? {
        bucket.delete(&folder.upload_marker(&upload.name)).await?;
    }
    bucket.delete(&folder.path(GENERATION)).await?;
    bucket.delete(&marker).await?;
    bucket.delete(&folder.path(OWNER)).await
}
