//! Reads backups: lists them, and finds what a restore to some point needs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use quorate_env::{Clock, blocking};
use quorate_raft_store::backup::{self, BUMP_REVISION, BackupError, LogSpan, SnapshotPosition, Until};

use crate::Damaged;
use crate::bucket::{Bucket, BucketSettings};
use crate::catalog::Backup;
use crate::keys::{Keys, UnknownKey};
use crate::manifest::{Manifest, Setup};
use crate::place::Place;

/// The backups in one directory or under one URL.
#[derive(Clone, Debug)]
pub struct Repository(pub(crate) Place);

/// A series: snapshots, and the log from the first of them on.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The oldest first.
    pub earlier: Vec<Backup>,
    pub latest: Backup,
    /// By the clock of the storage.
    pub last_written: Timestamp,
}

impl Listed {
    pub fn backups(&self) -> impl DoubleEndedIterator<Item = &Backup> {
        self.earlier.iter().chain([&self.latest])
    }

    pub(crate) fn first(&self) -> &Backup {
        self.earlier.first().unwrap_or(&self.latest)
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
}

impl Repository {
    pub fn directory(root: PathBuf) -> Self {
        Self(Place::Directory(root))
    }

    pub fn bucket(settings: &BucketSettings, clock: &Clock) -> anyhow::Result<Self> {
        Ok(Self(Place::Bucket(Bucket::open(settings, clock)?)))
    }

    /// The series that have a complete snapshot, the one that was written last at the end.
    pub async fn list(&self) -> anyhow::Result<Vec<Listed>> {
        let mut all = Vec::new();
        for series in self.0.series().await? {
            let mut earlier = self.0.complete(&series).await?;
            let Some(latest) = earlier.pop() else { continue };
            all.push(Listed { last_written: self.0.last_written(&latest).await?, earlier, latest });
        }
        // A directory has one writer, whose clock may be wrong. A bucket has one clock, and may have several writers.
        if matches!(self.0, Place::Bucket(_)) {
            all.sort_by_key(|series| series.last_written);
        }
        Ok(all)
    }

    /// For each snapshot of a series, the time up to which its log goes.
    pub async fn log_ends(&self, series: &Listed) -> anyhow::Result<Vec<Option<Timestamp>>> {
        let planned = series.backups().skip(1).map(|next| next.position.taken_at).chain([series.last_written]);
        if matches!(self.0, Place::Directory(_)) {
            return Ok(planned.map(Some).collect());
        }

        let reaches = self.0.log_reaches(&series.backups().cloned().collect::<Vec<_>>()).await?;
        Ok(planned.zip(reaches).map(|(end, reach)| reach.is_complete.then_some(end).or(reach.written_at)).collect())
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
        self.prepare_from(choose(&all, until, cluster)?, until, until, keys, scratch).await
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
            return Ok(Prepared { cluster, snapshot, position, log, setup, warnings, sha256 });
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

fn is_before(backup: &Backup, until: Until) -> bool {
    match until {
        Until::End => true,
        Until::Revision(revision) => backup.position.revision <= revision,
        Until::Time(time) => backup.position.taken_at <= time,
    }
}

/// The latest series that began before `until`. Among several clusters it is chosen only if it succeeds all the others.
pub(crate) fn choose<'a>(all: &'a [Listed], until: Until, cluster: Option<&str>) -> anyhow::Result<&'a Listed> {
    ensure!(!all.is_empty(), "there are no backups there; check the URL or the directory");
    let wanted = cluster.unwrap_or_default();
    let own: Vec<&Listed> = all.iter().filter(|series| series.latest.cluster().starts_with(wanted)).collect();
    let earliest = own.iter().map(|series| series.first().position).min_by_key(|position| position.taken_at);
    let SnapshotPosition { revision, taken_at, .. } = earliest
        .with_context(|| format!("there are no backups of cluster {wanted}; `quorate snapshot list` shows the ids"))?;
    let mut candidates = own.into_iter().filter(|series| is_before(series.first(), until));
    let chosen = candidates.next_back().with_context(|| {
        format!("the backups begin at {taken_at} (revision {revision}), after the point that was asked for")
    })?;
    let is_rival = |other: &&Listed| {
        other.latest.cluster() != chosen.latest.cluster() && Some(other.last_written) > chosen.first().completed_at
    };
    if let Some(other) = candidates.clone().find(is_rival) {
        let (one, other) = (chosen.latest.cluster(), other.latest.cluster());
        bail!("clusters {one} and {other} both wrote backups there at the same time; choose one with --cluster");
    }

    let mut seen = BTreeSet::from([chosen.latest.cluster()]);
    let mut others = candidates.rev().filter(|other| seen.insert(other.latest.cluster()));
    if let Some(other) = others.find(|other| !succeeds(&chosen.latest, &other.latest)) {
        bail!(
            "cluster {} wrote last, but may be a new or emptied one in the place of cluster {}; choose one with --cluster",
            chosen.latest.cluster(),
            other.latest.cluster()
        );
    }
    Ok(chosen)
}

/// A restore raises the revisions beyond all earlier ones. A new cluster has had none.
fn succeeds(later: &Backup, earlier: &Backup) -> bool {
    later.position.revision.0 > earlier.position.revision.0.max(BUMP_REVISION) && later.bytes >= earlier.bytes / 2
}
