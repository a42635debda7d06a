//! The log in `--archive-dir`, copied by the member that leads.
//!
//! It resumes after the archive's last entry, even if another leader wrote that. So no member truncates entries that are not
//! archived yet, up to a bound: a folder that cannot be written to must not fill their disks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use quorate_env::clock::Instant;
use quorate_env::{blocking, durable};
use quorate_raft_store::backup::{self, BackupKey, KeptKeys, Segment, segment_start};
use quorate_raft_store::{Consistency, LOWEST_LEVEL};

use super::directories::Member;
use super::shipper::{self, Batch, Sink};
use crate::directory::{self, OpenSegment};
use crate::retention;

/// What was committed is archived after about so long.
const COPY_EVERY: Duration = Duration::from_millis(500);
/// How often each member checks the directory.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// A segment ends at this size, or after this part of the retention: only whole segments expire.
const SEGMENT_BYTES: u64 = 64 << 20;
const SEGMENTS_A_RETENTION: u32 = 24;

/// Where the log is archived.
#[derive(Clone, Debug)]
pub struct Archive {
    /// All members may share it; each cluster has a folder of its own in it.
    pub directory: PathBuf,
    /// What is older may go; zero keeps everything.
    pub retention: Duration,
}

impl Archive {
    pub(super) async fn run(self, member: Member) {
        let Member { store, env, .. } = &member;
        let mut leadership = store.leadership();
        let copy = async {
            member.await_key().await;
            while let Ok(term) = leadership.wait_for(|now| now.is_self).await.map(|now| now.term) {
                let cluster = store.status().cluster_id.unwrap_or_default();
                let folder = self.directory.join(&cluster);
                let log = ArchiveLog { archive: &self, member: &member, cluster, folder, term, key: None, open: None };
                tokio::select! {
                    never = shipper::run(log, store, env, COPY_EVERY) => match never {},
                    () = async { drop(leadership.wait_for(|now| !now.is_self || now.term != term).await) } => {}
                }
            }
        };

        tokio::select! {
            () = copy => {}
            () = self.watch(&member) => {}
        }
    }

    /// A follower reports a missing directory before it has to lead.
    async fn watch(&self, member: &Member) {
        let mut survey = Survey::default();
        loop {
            let directory = self.directory.clone();
            let status = member.store.status();
            let archived = if status.feature_level > LOWEST_LEVEL { member.store.archived() } else { 0 };
            let looked;
            (looked, survey) =
                blocking(move || (survey.look(&directory, status.cluster_id, (status.member, archived)), survey)).await;

            match looked {
                Ok(keys) => {
                    member.store.report_kept_keys(&self.directory.display().to_string(), &keys);
                    // The leader's problem ends with its next copy.
                    if !member.store.leadership().borrow().is_self {
                        member.store.report_archive_problem(None);
                    }
                }
                Err(error) => member.archive_failed(&self.directory, &error),
            }
            member.env.clock.sleep(LOOK_EVERY).await;
        }
    }
}

/// What a member remembers of the archive between two looks.
#[derive(Default)]
struct Survey {
    marked: u64,
    /// The keys of the segments that have ended.
    keys: BTreeMap<Segment, KeptKeys>,
}

impl Survey {
    /// Notes how far the cluster has archived, so that a restore from a folder that is not shared notices what it lacks.
    /// Returns the keys that the archive needs. Blocks its thread.
    fn look(&mut self, root: &Path, cluster: Option<String>, (id, archived): (u64, u64)) -> anyhow::Result<KeptKeys> {
        directory::list_given(root)?;
        let Some(folder) = cluster.map(|cluster| root.join(cluster)) else { return Ok(KeptKeys::new()) };
        if archived > self.marked {
            directory::create_subfolder(&folder)?;
            backup::mark_archived(&folder, id, archived).with_context(|| folder.display().to_string())?;
            self.marked = archived;
        }

        let mut known = std::mem::take(&mut self.keys);
        let mut needed = KeptKeys::new();
        // A restore to before the last one needs the folders of earlier clusters.
        let entries = std::fs::read_dir(root).with_context(|| root.display().to_string())?;
        for path in entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()) {
            // Another folder, such as `lost+found`, need not be readable.
            let segments =
                if path == folder { backup::segments(&path)? } else { backup::segments(&path).unwrap_or_default() };
            for [segment, next] in segments.array_windows() {
                let keys = known.remove(segment).unwrap_or_else(|| {
                    // Earlier releases changed the key within a segment.
                    let first = segment.keys().next();
                    if first == next.keys().next() { first.into_iter().collect() } else { segment.keys().collect() }
                });
                needed.extend(&keys);
                self.keys.insert(segment.clone(), keys);
            }
            needed.extend(segments.last().and_then(|segment| segment.keys().next()));
        }
        Ok(needed)
    }
}

/// The archive during one term.
struct ArchiveLog<'a> {
    archive: &'a Archive,
    member: &'a Member,
    cluster: String,
    folder: PathBuf,
    term: u64,
    key: Option<BackupKey>,
    /// With the time at which it was begun.
    open: Option<(OpenSegment, Instant)>,
}

impl Sink for ArchiveLog<'_> {
    async fn resume(&mut self) -> anyhow::Result<u64> {
        let store = &self.member.store;
        let folder = self.folder.clone();
        self.open = None;
        let mut last = blocking(move || {
            directory::create_subfolder(&folder)?;
            anyhow::Ok(backup::last_archived(&folder)?)
        })
        .await?;

        // All that was archived is committed, so a confirmed store has it, unless its directory was put back.
        store.confirm(Consistency::Linearizable).await?;
        if last.is_some_and(|last| last >= store.committed_log().end) {
            let now = self.member.env.clock.wall().strftime("%Y%m%dT%H%M%SZ").to_string();
            let folder = self.folder.clone();
            let aside = folder.with_extension(format!("before-{now}"));
            tracing::error!(to = %aside.display(), "the archive is ahead of the store, so it is moved aside; take a new snapshot");
            blocking(move || durable::rename(&folder, &aside)).await?;
            self.member.note_gap();
            last = None;
        }

        // A new archive begins with what there is. The last leader may have written to a folder of its own.
        Ok(last.map_or_else(|| store.committed_log().start, |last| last + 1).max(store.archived()))
    }

    async fn gap(&mut self, wanted: u64, kept: u64) {
        self.open = None;
        self.member.note_gap();
        let folder = self.folder.display();
        tracing::error!(%folder, from = wanted, to = kept, "the archived log has a gap; take a new snapshot");
    }

    async fn key(&mut self) -> anyhow::Result<Option<BackupKey>> {
        // A segment has one key, so that the key is no longer needed once the segment has expired.
        let key = self.member.store.copy_key().await?;
        if key.as_ref().map(BackupKey::id) != self.key.as_ref().map(BackupKey::id) {
            (self.key, self.open) = (key, None);
        }
        Ok(self.key.clone())
    }

    async fn write(&mut self, Batch { first, blocks, .. }: Batch) -> anyhow::Result<()> {
        let clock = &self.member.env.clock;
        let retention = self.archive.retention;
        let has_expired =
            |since: Instant| !retention.is_zero() && since + retention / SEGMENTS_A_RETENTION <= clock.now();
        let open = self.open.take().filter(|(segment, since)| segment.bytes < SEGMENT_BYTES && !has_expired(*since));

        let folder = self.folder.clone();
        let term = self.term;
        let now = clock.now();
        let start = segment_start(&self.cluster, clock.wall());
        let written = blocking(move || {
            let begin = || {
                directory::create_subfolder(&folder)?;
                let segment = OpenSegment::begin(Segment::new(&folder, first, term).path, &start)?;
                durable::sync(&folder).with_context(|| folder.display().to_string())?;
                prune(&folder, retention).map(|()| (segment, now))
            };
            let (mut segment, since) = open.map_or_else(begin, Ok)?;
            segment.append(&blocks, true).map(|()| (segment, since))
        });
        self.open = Some(written.await?);
        Ok(())
    }

    fn copied(&mut self, next: u64, _caught_up: Option<Instant>) {
        self.member.store.report_archived(next);
        self.member.store.report_archive_problem(None);
        self.member.metrics.archived.set(i64::try_from(next.saturating_sub(1)).unwrap_or(i64::MAX));
    }

    fn failed(&mut self, error: &anyhow::Error) {
        self.member.archive_failed(&self.archive.directory, error);
    }
}

/// Removes the segments that are older than the retention, counted back from the one that was just begun.
fn prune(folder: &Path, retention: Duration) -> anyhow::Result<()> {
    if retention.is_zero() {
        return Ok(());
    }

    let segments = backup::segments(folder)?;
    let begun = |segment: &Segment| u64::try_from(segment.begun_at()?.as_millisecond()).ok();
    let begun_ms: Vec<Option<u64>> = segments.iter().map(begun).collect();
    let expired = retention::expired_segments(&begun_ms, u64::try_from(retention.as_millis()).unwrap_or(u64::MAX));
    segments[..expired].iter().try_for_each(|segment| directory::remove(&segment.path))
}
