//! Finds older backups that something else, such as a lifecycle rule, has removed from a bucket or damaged.

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use quorate_env::blocking;

use super::Keeper;
use crate::Damaged;
use crate::catalog::{self, Backup, DAMAGED, Series, VERIFIED};
use crate::keys::UnknownKey;
use crate::repository::check_snapshot;
use crate::scratch::ScratchDir;

const ADVICE: &str = "no lifecycle rule or other client may expire objects under the prefix";

/// Reads back one of the cluster's older snapshots, and checks that the log of the `current` series is complete.
pub(super) async fn run(keeper: &Keeper, current: &Series) -> anyhow::Result<()> {
    let mut all = Vec::new();
    for series in keeper.place.series().await? {
        if series.cluster == current.cluster && series <= *current {
            all.extend(keeper.place.complete(&series).await?);
        }
    }

    let older: Vec<&Backup> = catalog::expendable(&all).iter().filter(|backup| backup.is_proven()).collect();
    if !older.is_empty() {
        let sample = older[usize::try_from(keeper.backups.env.random.below(older.len() as u64))?];
        check(keeper, sample)
            .await
            .with_context(|| format!("the snapshot of {} is unusable", sample.position.taken_at))?;
    }

    all.retain(|backup| backup.series == *current && backup.has_log());
    let reaches = keeper.place.log_reaches(&all).await?;
    if let Some(gap) = reaches.iter().take(all.len().saturating_sub(1)).position(|reach| !reach.is_complete) {
        bail!("a part of the log after the snapshot of {} has vanished; {ADVICE}", all[gap].position.taken_at);
    }
    Ok(())
}

/// A damaged snapshot ceases to count as verified, so that it displaces no intact one.
async fn check(keeper: &Keeper, backup: &Backup) -> anyhow::Result<()> {
    match read_back(keeper, backup).await {
        Err(error) if error.is::<Damaged>() => {
            keeper.place.put(&backup.file(DAMAGED), Bytes::new()).await?;
            keeper.place.delete(&backup.file(VERIFIED)).await?;
            bail!("{error:#}; {ADVICE}")
        }
        // A retired key may be kept elsewhere.
        Err(error) if error.is::<UnknownKey>() => Ok(()),
        outcome => outcome,
    }
}

async fn read_back(keeper: &Keeper, backup: &Backup) -> anyhow::Result<()> {
    let manifest = keeper.place.manifest(backup, &keeper.keys().await?).await?.0;
    ensure!(manifest.bytes <= backup.bytes, Damaged("a part of it is missing".to_owned()));

    let _exclusive = keeper.backups.scratch.lock().await;
    let folder = keeper.backups.scratch_path().join("audit");
    let bytes = manifest.bytes;
    let scratch = blocking(move || ScratchDir::for_restore(folder, bytes)).await?;

    let path = keeper.place.fetch_snapshot(backup, bytes, scratch.path()).await?;
    blocking(move || check_snapshot(&path, &manifest.sha256).map(|()| drop(scratch))).await
}
