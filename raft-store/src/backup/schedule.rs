//! Snapshots by the clock, taken by the member that leads.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::blocking;

use super::error::BackupError;
use super::landing::PART;
use super::metrics::Metrics;
use super::{Contents, Landing, Snapshot, Summary};
use crate::background::handshake::cluster_id;
use crate::error::ReadError;
use crate::store::Store;

/// At the latest after so long it is looked whether a snapshot is due, also after a failure.
const LOOK_EVERY: Duration = Duration::from_secs(30);
const PREFIX: &str = "quorate";
const SUFFIX: &str = ".snapshot";
/// Of the cluster's number, in a file's name.
const CLUSTER_DIGITS: usize = 8;

/// When to take snapshots, and where they are kept.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// Members may share it: whoever leads goes on where another one stopped.
    pub directory: PathBuf,
    pub every: Duration,
    /// The latest so many are kept.
    pub keep: usize,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("the store cannot be read: {0}")]
    Read(#[from] ReadError),
}

/// The file of a snapshot taken at a time.
fn name(cluster: &str, at: Timestamp) -> String {
    let digits = cluster.get(..CLUSTER_DIGITS).unwrap_or(cluster);
    format!("{PREFIX}-{digits}-{}{SUFFIX}", at.strftime("%Y%m%dT%H%M%S.%3fZ"))
}

/// When the snapshot of that name was taken, if it is one of this cluster.
fn taken_at(cluster: &str, name: &str) -> Option<Timestamp> {
    let digits = cluster.get(..CLUSTER_DIGITS).unwrap_or(cluster);
    let rest = name.strip_prefix(PREFIX)?.strip_prefix('-')?.strip_prefix(digits)?.strip_prefix('-')?;
    rest.strip_suffix(SUFFIX)?.parse().ok()
}

/// This cluster's snapshots, the latest one last.
fn list(directory: &Path, cluster: &str) -> Result<Vec<(Timestamp, PathBuf)>, BackupError> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(BackupError::directory(directory))? {
        let entry = entry.map_err(BackupError::io(directory))?;
        let at = entry.file_name().to_str().and_then(|name| taken_at(cluster, name));
        found.extend(at.map(|at| (at, entry.path())));
    }
    found.sort();
    Ok(found)
}

pub(crate) async fn run_as_leader(store: Store, schedule: Schedule, metrics: Metrics) {
    let clock = store.0.clock.clone();
    loop {
        clock.sleep(schedule.every.min(LOOK_EVERY)).await;
        let cluster = store.0.machine.scalars().cluster.map(cluster_id);
        let Some(cluster) = cluster.filter(|_| store.0.leader.is_self()) else { continue };
        match take_if_due(&store, &schedule, &cluster).await {
            Ok(None) => {}
            Ok(Some(Summary { revision, keys, bytes, taken_at, .. })) => {
                metrics.snapshots.inc();
                metrics.snapshot_time.set(taken_at.as_second());
                tracing::info!(%revision, keys, bytes, "a snapshot was taken");
            }
            Err(error) => {
                metrics.snapshot_failures.inc();
                let directory = schedule.directory.display();
                tracing::error!(%directory, error = &error as &dyn std::error::Error, "no snapshot was taken; trying again");
            }
        }
    }
}

async fn take_if_due(store: &Store, schedule: &Schedule, cluster: &str) -> Result<Option<Summary>, Failure> {
    let now = store.0.clock.wall();
    let (directory, own) = (schedule.directory.clone(), cluster.to_owned());
    let latest = blocking(move || list(&directory, &own)).await?.pop();
    let is_due = latest.is_none_or(|(at, _path)| now.duration_since(at).unsigned_abs() >= schedule.every);
    if !is_due {
        return Ok(None);
    }
    let path = schedule.directory.join(name(cluster, now));
    let (directory, own) = (schedule.directory.clone(), cluster.to_owned());
    let begun = move || remove_unfinished(&directory, &own).and_then(|()| Landing::begin(&path));
    let mut landing = blocking(begun).await?;
    let mut snapshot = Snapshot::begin(store, Contents::All).await?;
    while let Some(piece) = snapshot.next().await? {
        landing = blocking(move || landing.write(&piece).map(|()| landing)).await?;
    }
    let summary = blocking(move || landing.finish()).await?;
    let (directory, own, keep) = (schedule.directory.clone(), cluster.to_owned(), schedule.keep);
    blocking(move || prune(&directory, &own, keep)).await?;
    Ok(Some(summary))
}

/// Of members that were killed meanwhile: nobody else takes snapshots of this cluster.
fn remove_unfinished(directory: &Path, cluster: &str) -> Result<(), BackupError> {
    for entry in std::fs::read_dir(directory).map_err(BackupError::directory(directory))? {
        let entry = entry.map_err(BackupError::io(directory))?;
        let name = entry.file_name();
        let part = name.to_str().and_then(|name| name.strip_suffix(PART));
        if part.is_some_and(|name| taken_at(cluster, name).is_some()) {
            std::fs::remove_file(entry.path()).map_err(BackupError::io(&entry.path()))?;
        }
    }
    Ok(())
}

fn prune(directory: &Path, cluster: &str, keep: usize) -> Result<(), BackupError> {
    let mut all = list(directory, cluster)?;
    all.truncate(all.len().saturating_sub(keep));
    for (_at, path) in all {
        std::fs::remove_file(&path).map_err(BackupError::io(&path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_whose_they_are_and_when_they_were_taken() {
        let at: Timestamp = "2026-01-02T03:04:05.678Z".parse().unwrap();
        let name = name("0123456789abcdef", at);
        assert_eq!(name, "quorate-01234567-20260102T030405.678Z.snapshot");
        assert_eq!(taken_at("0123456789abcdef", &name), Some(at));
        assert_eq!(taken_at("1123456789abcdef", &name), None);
        assert_eq!(taken_at("0123456789abcdef", &format!("{name}.part")), None);
    }

    #[test]
    fn only_the_oldest_of_the_own_ones_go() {
        let directory = tempfile::tempdir().unwrap();
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        let names = [name("a", at(1)), name("b", at(1)), name("a", at(3)), name("a", at(2)), "other".to_owned()];
        for name in &names {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let parts = ["a", "b"].map(|cluster| directory.path().join(name(cluster, at(4)) + PART));
        for part in &parts {
            std::fs::write(part, "").unwrap();
        }
        remove_unfinished(directory.path(), "a").unwrap();
        assert_eq!(parts.map(|part| part.exists()), [false, true]);
        prune(directory.path(), "a", 2).unwrap();
        let left: Vec<bool> = names.iter().map(|name| directory.path().join(name).exists()).collect();
        assert_eq!(left, [false, true, true, true, true]);
    }
}
