//! The snapshots in `--snapshot-dir`, taken by the member that leads. Every member watches the directory, so that it
//! reports a missing one before it has to lead.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::blocking;
use quorate_env::clock::Instant;
use quorate_raft_store::backup::{self, Head, Summary};

use super::directories::Member;
use super::snapshots::land;
use crate::{directory, retention};

/// At the latest after so long it is looked whether a snapshot is due, also after a failure.
const LOOK_EVERY: Duration = Duration::from_secs(30);
const SUFFIX: &str = ".snapshot";
/// Of the cluster's id, in a file's name.
const CLUSTER_DIGITS: usize = 8;

/// When to take snapshots, and where they are kept.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// Members may share it: a new leader continues the previous one's schedule.
    pub directory: PathBuf,
    pub every: Duration,
    /// The latest so many are kept.
    pub keep: usize,
}

impl Schedule {
    pub(super) async fn run(self, member: Member) {
        let Member { store, env, metrics, .. } = &member;
        let mut watcher =
            Watcher { schedule: &self, member: &member, known: Heads::new(), listed_at: None, latest: None };

        // The first pass takes none, so that a member in a crash loop does not rotate the directory.
        let mut may_take = false;
        loop {
            let problem = watcher.pass(may_take).await.err().map(|error| format!("{error:#}"));
            if let Some(error) = &problem {
                metrics.snapshot_failures.inc();
                let directory = self.directory.display();
                tracing::error!(%directory, error, "no snapshot can be taken into --snapshot-dir; trying again");
            }
            store.report_snapshot_problem(problem);

            env.clock.sleep(self.every.min(LOOK_EVERY)).await;
            may_take = member.has_key();
        }
    }
}

type Heads = BTreeMap<PathBuf, Head>;

fn prefix(cluster: &str) -> String {
    format!("quorate-{}-", cluster.get(..CLUSTER_DIGITS).unwrap_or(cluster))
}

/// The file of a snapshot taken at a time.
fn name(cluster: &str, at: Timestamp) -> String {
    format!("{}{}{SUFFIX}", prefix(cluster), at.strftime("%Y%m%dT%H%M%S.%3fZ"))
}

/// Whether [`name`] gives this name for the cluster.
fn is_scheduled(cluster: &str, name: &str) -> bool {
    let time = name.strip_prefix(&prefix(cluster)).and_then(|rest| rest.strip_suffix(SUFFIX));
    time.is_some_and(|time| time.parse::<Timestamp>().is_ok())
}

fn is_scheduled_file(cluster: &str, path: &Path) -> bool {
    path.file_name().is_some_and(|name| is_scheduled(cluster, &name.to_string_lossy()))
}

/// The snapshots of all clusters. A file without a readable header is not one: it neither counts nor is removed.
fn list(directory: &Path, known: &Heads) -> anyhow::Result<Heads> {
    let files = directory::list_given(directory)?.into_iter().filter(|file| file.name.ends_with(SUFFIX));
    let head = |path: PathBuf| known.get(&path).cloned().or_else(|| backup::head(&path).ok()).map(|head| (path, head));

    Ok(files.filter_map(|file| head(directory.join(file.name))).collect())
}

/// Those that this cluster's schedule has taken.
fn own<'a>(all: &'a Heads, cluster: &'a str) -> impl Iterator<Item = (&'a PathBuf, &'a Head)> {
    all.iter().filter(move |(path, head)| head.cluster_id == cluster && is_scheduled_file(cluster, path))
}

/// Of members that were killed meanwhile: nobody else takes snapshots of this cluster.
fn remove_unfinished(directory: &Path, cluster: &str) -> anyhow::Result<()> {
    let is_unfinished = |name: &str| name.strip_suffix(".part").is_some_and(|name| is_scheduled(cluster, name));
    let mut unfinished = directory::list_given(directory)?.into_iter().filter(|file| is_unfinished(&file.name));

    unfinished.try_for_each(|file| directory::remove(&directory.join(file.name)))
}

fn prune(all: &Heads, latest: &Path, keep: usize) -> anyhow::Result<()> {
    let Some(newest) = all.get(latest) else { return Ok(()) };
    let others = own(all, &newest.cluster_id).filter(|(path, _)| *path != latest);
    let (paths, indexes): (Vec<&PathBuf>, Vec<u64>) = others.map(|(path, head)| (path, head.position.index)).unzip();

    let mut surplus = retention::surplus_snapshots(&indexes, newest.position.index, keep).into_iter();
    surplus.try_for_each(|at| directory::remove(paths[at]))
}

/// One member's view of the directory.
struct Watcher<'a> {
    schedule: &'a Schedule,
    member: &'a Member,
    known: Heads,
    /// When the directory was last read.
    listed_at: Option<Instant>,
    /// The latest snapshot, and when the next one is due.
    latest: Option<(PathBuf, Instant)>,
}

impl Watcher<'_> {
    async fn pass(&mut self, may_take: bool) -> anyhow::Result<()> {
        let Member { store, env, metrics, .. } = self.member;
        self.read().await?;
        let Some(cluster) = store.status().cluster_id else { return Ok(()) };
        self.find_latest(&cluster);

        let started = env.clock.now();
        if self.member.has_gap.swap(false, Ordering::Relaxed) {
            self.latest.iter_mut().for_each(|(_, due)| *due = started);
        }
        let is_due = self.latest.as_ref().is_none_or(|(_, due)| *due <= started);
        if !(may_take && is_due && store.leadership().borrow().is_self) {
            return Ok(());
        }

        let (directory, path) =
            (self.schedule.directory.clone(), self.schedule.directory.join(name(&cluster, env.clock.wall())));
        blocking(move || remove_unfinished(&directory, &cluster)).await?;
        let Summary { revision, keys, bytes, taken_at, .. } =
            land(path.clone(), None, store.snapshot().await?, None).await?;
        self.latest = Some((path.clone(), started + self.schedule.every));
        metrics.snapshots.inc();
        metrics.snapshot_time.set(taken_at.as_second());
        tracing::info!(%revision, keys, bytes, "a snapshot was taken");

        self.read().await?;
        let (known, keep) = (self.known.clone(), self.schedule.keep);
        blocking(move || prune(&known, &path, keep)).await?;
        self.read().await
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        let (directory, mut known) = (self.schedule.directory.clone(), self.known.clone());
        // A file that a user has named may have been replaced.
        known.retain(|path, head| is_scheduled_file(&head.cluster_id, path));
        self.known = blocking(move || list(&directory, &known)).await?;

        let keys = self.known.values().map(|head| head.key).collect();
        self.member.store.report_kept_keys(&self.schedule.directory.display().to_string(), &keys);
        Ok(())
    }

    /// The wall clock dates only a snapshot that appeared while this member was not watching.
    fn find_latest(&mut self, cluster: &str) {
        let clock = &self.member.env.clock;
        let (now, end) = (clock.now(), self.member.store.committed_log().end);
        let watched = self.listed_at.replace(now).map(|last| now.saturating_duration_since(last));
        let age = |head: &Head| clock.wall().duration_since(head.position.taken_at).unsigned_abs();
        let is_current = |path: &PathBuf| self.latest.as_ref().is_some_and(|(latest, _)| latest == path);

        let own_history = own(&self.known, cluster).filter(|(_, head)| head.position.index < end);
        let latest = own_history.max_by_key(|(path, head)| (head.position.index, is_current(path), Reverse(age(head))));
        if latest.is_some_and(|(path, _)| is_current(path)) {
            return;
        }

        let follows_the_known_one = self.latest.as_ref().is_some_and(|(path, _)| self.known.contains_key(path));
        self.latest = latest.map(|(path, head)| {
            let age = watched.filter(|_| follows_the_known_one).map_or(age(head), |watched| age(head).min(watched));
            (path.clone(), now + self.schedule.every.saturating_sub(age))
        });
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft_store::Revision;
    use quorate_raft_store::backup::SnapshotPosition;

    use super::*;

    #[test]
    fn names_tell_whose_they_are_and_when_they_were_taken() {
        let name = name("0123456789abcdef", "2026-01-02T03:04:05.678Z".parse().unwrap());
        assert_eq!(name, "quorate-01234567-20260102T030405.678Z.snapshot");
        assert!(is_scheduled("0123456789abcdef", &name) && !is_scheduled("1123456789abcdef", &name));
        assert!(!is_scheduled("0123456789abcdef", &format!("{name}.part")));
    }

    #[test]
    fn only_the_earliest_in_the_log_of_this_cluster_go() {
        const OWN: &str = "01234567-a";
        let directory = tempfile::tempdir().unwrap();
        let path = |cluster, second| directory.path().join(name(cluster, Timestamp::from_second(second).unwrap()));
        let head = |(cluster, second, index): (&'static str, i64, u64)| {
            let position = SnapshotPosition { index, revision: Revision(0), taken_at: Timestamp::UNIX_EPOCH };
            (path(cluster, second), Head { cluster_id: cluster.to_owned(), position, key: None })
        };
        // The first has the time of a wrong clock, and the second is of a cluster whose files have the same prefix.
        let heads = [(OWN, 999, 1), ("01234567-b", 1, 1), ("b", 1, 1), (OWN, 3, 2), (OWN, 2, 3)].map(head);
        let files = heads.clone().map(|(path, _)| path);
        let unreadable = path(OWN, 0);
        let parts = [OWN, "b"].map(|cluster| path(cluster, 4).with_extension("snapshot.part"));
        for file in files.iter().chain(&parts).chain([&unreadable]) {
            std::fs::write(file, "").unwrap();
        }

        remove_unfinished(directory.path(), OWN).unwrap();
        assert_eq!(parts.map(|part| part.exists()), [false, true]);
        prune(&list(directory.path(), &heads.into()).unwrap(), &files[4], 2).unwrap();
        assert_eq!((files.map(|file| file.exists()), unreadable.exists()), ([false, true, true, true, true], true));
    }
}
