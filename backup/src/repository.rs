//! Reads backups: lists them, and finds what a restore to some point needs.

mod activity;
mod choice;

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use jiff::Timestamp;
use quorate_env::{Clock, blocking};
use quorate_raft_store::backup::{self, BackupError, LogSpan, SnapshotPosition, Until};

pub use self::activity::Activity;
pub use self::choice::latest_series;
use self::choice::{Extent, choose, is_before};
use crate::Damaged;
use crate::bucket::{Bucket, BucketSettings, Versioning};
use crate::catalog::{Backup, MANIFEST};
use crate::heartbeat::Heartbeat;
use crate::keys::{Keys, UnknownKey};
use crate::manifest::{Manifest, Setup};
use crate::place::Place;

/// A manifest that was stored so long after its snapshot was taken is a copy.
const UPLOAD_LIMIT: jiff::SignedDuration = jiff::SignedDuration::from_mins(5);

/// The backups in one directory or under one URL.
#[derive(Clone, Debug)]
pub struct Repository(pub(crate) Place);

/// A series: snapshots, and the log from the first of them on.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The oldest first.
    pub earlier: Vec<Backup>,
    pub latest: Backup,
    /// When its cluster was last known to write to it.
    pub last_written: Timestamp,
    /// The last entry that its log is known to have had.
    last_index: u64,
    /// The time of its last write to the store; a few seconds more may follow.
    log_time: Option<Timestamp>,
}

impl Listed {
    pub fn backups(&self) -> impl DoubleEndedIterator<Item = &Backup> {
        self.earlier.iter().chain([&self.latest])
    }

    pub(crate) fn first(&self) -> &Backup {
        self.earlier.first().unwrap_or(&self.latest)
    }

    fn extent(&self) -> Extent {
        Extent { number: self.latest.series.number, index: self.last_index, time: Some(self.last_written) }
    }
}

/// What the store's crate restores from.
#[derive(Debug)]
pub struct Prepared {
    pub cluster: String,
    pub snapshot: PathBuf,
    pub position: SnapshotPosition,
    pub log: LogSpan,
    pub setup: Setup,
    /// Why later snapshots were passed over.
    pub warnings: Vec<String>,
    pub(crate) sha256: String,
    /// The time of the last write in `log`.
    reaches: Timestamp,
}

impl Repository {
    pub fn directory(root: PathBuf) -> Self {
        Self(Place::Directory(root))
    }

    pub fn bucket(settings: &BucketSettings, clock: &Clock) -> anyhow::Result<Self> {
        Ok(Self(Place::Bucket(Bucket::open(settings, clock)?)))
    }

    /// The same with the objects that delete markers hide in a bucket. A restore needs them: a wrong clean-up may have
    /// removed the latest.
    pub async fn with_deleted(&self) -> anyhow::Result<Self> {
        let Place::Bucket(bucket) = &self.0 else { return Ok(self.clone()) };
        Ok(Self(Place::Bucket(bucket.with_deleted().await?)))
    }

    pub fn has_read_deleted(&self) -> bool {
        matches!(&self.0, Place::Bucket(bucket) if bucket.has_read_deleted())
    }

    /// The series that have a complete snapshot, in the order of their numbers.
    pub async fn list(&self) -> anyhow::Result<Vec<Listed>> {
        let mut all = Vec::new();
        for series in self.0.series().await? {
            let mut earlier = self.0.complete(&series).await?;
            let Some(latest) = earlier.pop() else { continue };
            let SnapshotPosition { index, taken_at, .. } = latest.position;
            let heartbeat = Heartbeat::read(&self.0, &series).await?;
            let tail = self.0.log_tail(&series, index).await?;

            let log_time = match heartbeat {
                Some(heartbeat) => Some(heartbeat.log_time.unwrap_or(taken_at)),
                None => tail.map_or(Some(taken_at), |(_, stored_at)| original_time(&latest, stored_at)),
            };
            let log_time = log_time.map(|time| time.max(taken_at));
            let last_written = heartbeat.map(|heartbeat| heartbeat.at).max(log_time).unwrap_or(taken_at);
            let last_index = last_index(heartbeat, tail).max(index);
            all.push(Listed { earlier, latest, last_written, last_index, log_time });
        }
        Ok(all)
    }

    /// For each snapshot of a series, the time up to which its log goes, if that is known.
    pub async fn log_ends(&self, series: &Listed) -> anyhow::Result<Vec<Option<Timestamp>>> {
        let planned = series.backups().skip(1).map(|next| Some(next.position.taken_at)).chain([series.log_time]);
        if matches!(self.0, Place::Directory(_)) {
            return Ok(planned.collect());
        }

        let reaches = self.0.log_reaches(&series.backups().cloned().collect::<Vec<_>>()).await?;
        let ends = series.backups().zip(planned).zip(reaches).map(|((backup, end), reach)| {
            if reach.is_complete { end } else { original_time(backup, reach.written_at?).min(end) }
        });
        Ok(ends.collect())
    }

    /// The size of a series' latest snapshot and of the log after it.
    pub async fn size(&self, series: &Listed) -> anyhow::Result<u64> {
        let log = self.0.log_from(&series.latest.series, series.latest.position.index).await?;
        Ok(series.latest.bytes + log.iter().map(|file| file.bytes).sum::<u64>())
    }

    pub async fn setup(&self, backup: &Backup, keys: &Keys) -> anyhow::Result<Setup> {
        Ok(self.0.manifest(backup, keys).await?.0.setup)
    }

    /// Fetches the latest intact snapshot before `until` and the log after it, into `scratch` where they are not files.
    /// `cluster` is the beginning of an id.
    pub async fn prepare(
        &self,
        until: Until,
        cluster: Option<&str>,
        keys: &Keys,
        scratch: &Path,
    ) -> anyhow::Result<Prepared> {
        let all = self.list().await?;
        let series = choose(&all, until, cluster)?;
        let prepared = self.prepare_from(series, until, until, keys, scratch).await?;

        if until == Until::End
            && let Some(why) = self.find_later(&all, series, prepared.log.through, cluster).await?
        {
            let at = prepared.reaches;
            bail!("the backups can be restored only up to {at} ({why}); to restore that much, pass --to-time {at}");
        }
        Ok(prepared)
    }

    /// Why there is, or may be, a later state than the entry `reached` of `chosen`.
    async fn find_later(
        &self,
        all: &[Listed],
        chosen: &Listed,
        reached: u64,
        cluster: Option<&str>,
    ) -> anyhow::Result<Option<String>> {
        let own = &chosen.latest.series;
        if chosen.last_index > reached {
            return Ok(Some(format!(
                "entries {} to {} are missing from {}",
                reached + 1,
                chosen.last_index,
                own.log()
            )));
        }

        let mut unusable = self.0.series().await?;
        unusable.retain(|series| series.number >= own.number && all.iter().all(|it| it.latest.series != *series));
        for series in unusable.iter().filter(|series| series.cluster.starts_with(cluster.unwrap_or_default())) {
            let heartbeat = Heartbeat::read(&self.0, series).await?;
            let snapshot = self.0.backups(series).await?.pop().map(|backup| backup.position);
            let from = snapshot.map_or(0, |position| position.index);
            let index = last_index(heartbeat, self.0.log_tail(series, from).await?).max(from);
            let time = heartbeat.map(|heartbeat| heartbeat.at).max(snapshot.map(|position| position.taken_at));

            let is_later = if series.cluster == own.cluster {
                let extent = Extent { number: series.number, index, time };
                ![0, reached].contains(&index) && extent.is_later_than(Extent { index: reached, ..chosen.extent() })
            } else {
                index > 0 && time.is_none_or(|time| time > chosen.last_written)
            };
            if is_later {
                return Ok(Some(format!("the later series {series} has no complete snapshot")));
            }
        }

        if let Place::Bucket(bucket) = &self.0
            && bucket.versioning == Versioning::Forbidden
            && bucket.is_versioned(&chosen.latest.file(MANIFEST)).await?
        {
            let why = "delete markers may hide later ones, and the credentials lack the right s3:ListBucketVersions";
            return Ok(Some(why.to_owned()));
        }
        Ok(None)
    }

    /// The same from a snapshot that is not later than `start`.
    pub(crate) async fn prepare_from(
        &self,
        series: &Listed,
        start: Until,
        until: Until,
        keys: &Keys,
        scratch: &Path,
    ) -> anyhow::Result<Prepared> {
        let later = series.backups().find(|backup| !is_before(backup, until)).map(|backup| backup.position.index);
        let mut warnings = Vec::new();
        let candidates: Vec<&Backup> = series.backups().rev().filter(|backup| is_before(backup, start)).collect();
        for backup in candidates {
            let (snapshot, Manifest { sha256, setup, .. }) = match self.fetch_snapshot(backup, keys, scratch).await {
                Ok(fetched) => fetched,
                Err(error) if error.is::<Damaged>() => {
                    warnings.push(format!("the snapshot of {} is unusable: {error:#}", backup.position.taken_at));
                    continue;
                }
                Err(error) if error.is::<UnknownKey>() => return Err(error.context("wrong key for these backups")),
                Err(error) => return Err(error),
            };
            let (folder, end) = self.fetch_log(backup, later.unwrap_or(u64::MAX), keys, scratch).await?;
            end.expect(until, later, series.latest.position.index)?;
            let (cluster, position) = (backup.cluster().to_owned(), backup.position);
            let log = LogSpan { folder, through: end.index, until };
            return Ok(Prepared { cluster, snapshot, position, log, setup, warnings, sha256, reaches: end.at });
        }
        bail!("{}; `quorate snapshot list` shows earlier backups, which --to-time chooses", warnings.join("; "))
    }

    async fn fetch_snapshot(
        &self,
        backup: &Backup,
        keys: &Keys,
        scratch: &Path,
    ) -> anyhow::Result<(PathBuf, Manifest)> {
        let (manifest, _is_current) = self.0.manifest(backup, keys).await?;
        let path = self.0.fetch_snapshot(backup, manifest.bytes, scratch).await?;
        blocking(move || check_snapshot(&path, &manifest.sha256).map(|()| (path, manifest))).await
    }

    async fn fetch_log(
        &self,
        backup: &Backup,
        through: u64,
        keys: &Keys,
        scratch: &Path,
    ) -> anyhow::Result<(PathBuf, End)> {
        let (folder, broken) = self.0.fetch_log(backup, through, keys, scratch).await?;
        let expired = (!backup.has_log()).then(|| "a daily or weekly snapshot is kept without its log".to_owned());
        let (keys, SnapshotPosition { index, taken_at, .. }) = (keys.clone(), backup.position);
        blocking(move || {
            let reach = backup::reach(&folder, index + 1, through, &|id, _| keys.find(id));
            let at = reach.at.map_or(taken_at, |at| at.max(taken_at));
            let broken = reach.broken.map(|error| format!("{:#}", anyhow::Error::new(error))).or(expired).or(broken);
            Ok((folder, End { index: reach.last.map_or(index, |last| last.index), at, broken }))
        })
        .await
    }
}

fn last_index(heartbeat: Option<Heartbeat>, tail: Option<(u64, Timestamp)>) -> u64 {
    heartbeat.map(|heartbeat| heartbeat.index).max(tail.map(|(index, _)| index)).unwrap_or_default()
}

/// The storage's time of a file after `backup`, unless it is that of a copy. It stands in where no heartbeat gives one.
fn original_time(backup: &Backup, stored_at: Timestamp) -> Option<Timestamp> {
    (backup.completed_at?.duration_since(backup.position.taken_at).abs() < UPLOAD_LIMIT).then_some(stored_at)
}

/// Reads the whole file.
pub(crate) fn check_snapshot(path: &Path, sha256: &str) -> anyhow::Result<()> {
    let damaged = |text: &str| Err(Damaged(text.to_owned()).into());
    match backup::inspect(path) {
        Ok(summary) if summary.hash == sha256 => Ok(()),
        Ok(_) => damaged("it is not the file that its manifest describes"),
        Err(BackupError::CutOff { .. }) => damaged("it is truncated"),
        Err(BackupError::Damaged { detail, .. }) => damaged(&format!("it is damaged ({detail})")),
        Err(BackupError::Foreign { .. }) => damaged("it is not a snapshot"),
        Err(BackupError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            damaged("it is missing")
        }
        Err(error) => Err(error.into()),
    }
}

/// Where the readable log after a snapshot ends.
struct End {
    index: u64,
    at: Timestamp,
    broken: Option<String>,
}

impl End {
    /// `later` is the index of the first snapshot after `until`, and `latest` that of the series' last one.
    fn expect(&self, until: Until, later: Option<u64>, latest: u64) -> anyhow::Result<()> {
        let Self { index, at, broken } = self;
        let is_whole = broken.is_none() && *index >= latest;
        let is_reached = match until {
            _ if later.is_some_and(|later| *index >= later) => true,
            Until::Time(wanted) => wanted <= *at,
            // The replay finds out about a revision.
            Until::End | Until::Revision(_) => is_whole || matches!(until, Until::Revision(_)),
        };
        if is_reached {
            return Ok(());
        }
        ensure!(
            !is_whole,
            "the backups end at {at}, before the time that was asked for; that is the latest --to-time here"
        );
        let why = broken.as_deref().unwrap_or("the rest of the log is missing");
        bail!("the log can be read only up to {at} ({why}); to restore that much, pass --to-time {at}")
    }
}
