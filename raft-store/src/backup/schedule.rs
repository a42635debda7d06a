//! Scheduled snapshots, taken by the member that leads. Every member watches the directory, so that it reports a missing
//! one before it has to lead.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_env::blocking;
use quorate_env::clock::Instant;

use super::error::{BackupError, with_causes};
use super::file::Reader;
use super::landing::PART;
use super::metrics::Metrics;
use super::{Landing, Snapshot, Summary, retention, time_of};
use crate::cluster::leader::LeaderLink;
use crate::cluster::members::Members;
use crate::error::ReadError;
use crate::raft::machine::StateMachine;
use crate::status::cluster_id;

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

/// What a snapshot's header says about it.
#[derive(Clone, Copy, Debug)]
struct Taken {
    applied: u64,
    at: Timestamp,
}

type Snapshots = BTreeMap<PathBuf, Taken>;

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

/// This cluster's scheduled snapshots. A file without a readable header is not one: it neither counts nor is removed.
fn list(directory: &Path, cluster: &str, known: &Snapshots) -> Result<Snapshots, BackupError> {
    let read = |path: &Path| {
        let header = Reader::open(path).ok()?.header;
        let applied = header.applied.map_or(0, |position| position.index);
        (header.cluster_id == cluster).then(|| Taken { applied, at: time_of(header.taken_at_ms) })
    };
    let mut found = Snapshots::new();
    for entry in std::fs::read_dir(directory).map_err(BackupError::directory(directory))? {
        let entry = entry.map_err(BackupError::io(directory))?;
        if entry.file_name().to_str().is_some_and(|name| taken_at(cluster, name).is_some()) {
            let path = entry.path();
            let taken = known.get(&path).copied().or_else(|| read(&path));
            found.extend(taken.map(|taken| (path, taken)));
        }
    }
    Ok(found)
}

/// Begins a snapshot of the whole store.
type Begin = Box<dyn Fn() -> BoxFuture<'static, Result<Snapshot, ReadError>> + Send + Sync>;

/// One member's view of the directory.
pub(crate) struct Scheduler {
    leader: LeaderLink,
    machine: StateMachine,
    begin: Begin,
    schedule: Schedule,
    known: Snapshots,
    /// When the directory was last read.
    listed_at: Option<Instant>,
    /// The latest snapshot, and when the next one is due.
    latest: Option<(PathBuf, Instant)>,
}

impl Scheduler {
    pub(crate) fn new(schedule: Schedule, leader: LeaderLink, machine: StateMachine, begin: Begin) -> Self {
        Self { leader, machine, begin, schedule, known: Snapshots::new(), listed_at: None, latest: None }
    }

    pub(crate) async fn run_as_leader(mut self, members: Arc<Members>, metrics: Metrics) {
        let (clock, period) = (self.leader.clock().clone(), self.schedule.every.min(LOOK_EVERY));
        let directory = self.schedule.directory.display().to_string();
        // The first pass takes none, so that a member in a crash loop does not rotate the directory.
        let mut may_take = false;
        loop {
            let mut problem = String::new();
            match self.pass(may_take).await {
                Ok(None) => {}
                Ok(Some(Summary { revision, keys, bytes, taken_at, .. })) => {
                    metrics.snapshots.inc();
                    metrics.snapshot_time.set(taken_at.as_second());
                    tracing::info!(%revision, keys, bytes, "a snapshot was taken");
                }
                Err(error) => {
                    metrics.snapshot_failures.inc();
                    problem = with_causes(&error);
                    tracing::error!(%directory, error = problem, "no snapshot can be taken into --snapshot-dir; trying again");
                }
            }
            members.update_own(|own| own.snapshot_problem = problem);
            clock.sleep(period).await;
            may_take = true;
        }
    }

    async fn pass(&mut self, may_take: bool) -> Result<Option<Summary>, Failure> {
        let Some(cluster) = self.machine.scalars().cluster.map(cluster_id) else {
            let directory = self.schedule.directory.clone();
            blocking(move || super::check_directory(&directory)).await?;
            return Ok(None);
        };
        self.refresh(&cluster).await?;
        let is_due = self.latest.as_ref().is_none_or(|(_, due)| *due <= self.leader.clock().now());
        if !(may_take && is_due && self.leader.is_self()) {
            return Ok(None);
        }
        let started = self.leader.clock().now();
        let path = self.schedule.directory.join(name(&cluster, self.leader.clock().wall()));
        let summary = self.take(&cluster, path.clone()).await?;
        self.latest = Some((path.clone(), started + self.schedule.every));
        let (directory, known, keep) = (self.schedule.directory.clone(), self.known.clone(), self.schedule.keep);
        blocking(move || prune(list(&directory, &cluster, &known)?, &path, keep)).await?;
        Ok(Some(summary))
    }

    /// Reads the directory. The wall clock dates only a snapshot that appeared while this member was not watching.
    async fn refresh(&mut self, cluster: &str) -> Result<(), BackupError> {
        let (directory, cluster, known) = (self.schedule.directory.clone(), cluster.to_owned(), self.known.clone());
        self.known = blocking(move || list(&directory, &cluster, &known)).await?;
        let (clock, every) = (self.leader.clock(), self.schedule.every);
        let (now, applied) = (clock.now(), self.machine.applied_index());
        let watched = self.listed_at.replace(now).map(|last| now.saturating_duration_since(last));
        let age = |taken: &Taken| clock.wall().duration_since(taken.at).unsigned_abs();
        let is_current = |path: &PathBuf| self.latest.as_ref().is_some_and(|(latest, _)| latest == path);
        let own_history = self.known.iter().filter(|(_, taken)| taken.applied <= applied);
        let latest =
            own_history.max_by_key(|(path, taken)| (taken.applied, is_current(path), std::cmp::Reverse(age(taken))));
        if latest.is_some_and(|(path, _)| is_current(path)) {
            return Ok(());
        }
        let follows_the_known_one = self.latest.as_ref().is_some_and(|(path, _)| self.known.contains_key(path));
        self.latest = latest.map(|(path, taken)| {
            let age = watched.filter(|_| follows_the_known_one).map_or(age(taken), |watched| age(taken).min(watched));
            (path.clone(), now + every.saturating_sub(age))
        });
        Ok(())
    }

    async fn take(&self, cluster: &str, path: PathBuf) -> Result<Summary, Failure> {
        let (directory, cluster) = (self.schedule.directory.clone(), cluster.to_owned());
        let begun = move || remove_unfinished(&directory, &cluster).and_then(|()| Landing::begin(&path));
        let mut landing = blocking(begun).await?;
        let mut snapshot = (self.begin)().await?;
        while let Some(piece) = snapshot.next().await? {
            landing = blocking(move || landing.write(&piece).map(|()| landing)).await?;
        }
        Ok(blocking(move || landing.finish()).await?)
    }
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

fn prune(mut snapshots: Snapshots, latest: &Path, keep: usize) -> Result<(), BackupError> {
    let Some(latest) = snapshots.remove(latest) else { return Ok(()) };
    let (paths, applied): (Vec<PathBuf>, Vec<u64>) =
        snapshots.into_iter().map(|(path, taken)| (path, taken.applied)).unzip();
    for at in retention::surplus_snapshots(&applied, latest.applied, keep) {
        std::fs::remove_file(&paths[at]).map_err(BackupError::io(&paths[at]))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::file::Writer;
    use crate::backup::proto::{LogPosition, SnapshotHeader};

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
    fn only_the_earliest_in_the_log_of_this_cluster_go() {
        const OWN: &str = "01234567-a";
        let directory = tempfile::tempdir().unwrap();
        let path = |cluster, second| directory.path().join(name(cluster, Timestamp::from_second(second).unwrap()));
        let write = |(cluster, second, index): (&'static str, i64, u64)| {
            let applied = Some(LogPosition { index, ..LogPosition::default() });
            let header = SnapshotHeader { cluster_id: cluster.to_owned(), applied, ..SnapshotHeader::default() };
            let (writer, begin) = Writer::begin(header);
            let (rest, checksum) = writer.end(0);
            std::fs::write(path(cluster, second), [begin, rest, checksum].concat()).unwrap();
            path(cluster, second)
        };
        // The first has the time of a wrong clock, and the second is of a cluster whose files have the same prefix.
        let files = [(OWN, 999, 1), ("01234567-b", 1, 1), ("b", 1, 1), (OWN, 3, 2), (OWN, 2, 3)].map(write);
        let (unreadable, parts) =
            (path(OWN, 0), [OWN, "b"].map(|cluster| path(cluster, 4).with_extension("snapshot.part")));
        for other in parts.iter().chain([&unreadable]) {
            std::fs::write(other, "").unwrap();
        }
        remove_unfinished(directory.path(), OWN).unwrap();
        assert_eq!(parts.map(|part| part.exists()), [false, true]);
        prune(list(directory.path(), OWN, &Snapshots::new()).unwrap(), &files[4], 2).unwrap();
        assert_eq!((files.map(|file| file.exists()), unreadable.exists()), ([false, true, true, true, true], true));
    }
}
