//! While a member leads, it writes the committed log into the archive.
//!
//! It begins behind what the archive holds, whoever wrote it. So that it can, no member cuts from its log what is not
//! archived yet (`upkeep::checkpoints`), up to a bound: a folder that cannot be written to must not fill their disks.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_env::{Backoff, Clock, Random, blocking};

use super::error::{BackupError, with_causes};
use super::metrics::Metrics;
use super::proto::{ArchivedEntry, LogPosition, SegmentHeader};
use super::segment::{self, Writer};
use crate::cluster::leader::LeaderLink;
use crate::cluster::members::Members;
use crate::raft::log::LogStore;
use crate::raft::machine::StateMachine;
use crate::raft::{Entry, Payload};
use crate::state::encryption::Seals;
use crate::status::cluster_id;

/// What was committed is archived after about so long.
const ARCHIVE_EVERY: Duration = Duration::from_millis(500);
/// A segment ends when it has so many bytes.
const SEGMENT_BYTES: u64 = 64 << 20;
/// How often a follower checks that the directory is there.
const CHECK_EVERY: Duration = Duration::from_secs(30);
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Where the log is archived.
#[derive(Clone, Debug)]
pub struct Archive {
    /// All members may share it; each cluster has a folder of its own in it.
    pub directory: PathBuf,
    /// What is older may go; zero keeps everything.
    pub retention: Duration,
}

/// See the module.
pub(crate) struct Archiver {
    pub(crate) archive: Archive,
    pub(crate) seals: Option<Arc<Seals>>,
    pub(crate) log: LogStore,
    pub(crate) leader: LeaderLink,
    pub(crate) machine: StateMachine,
    pub(crate) members: Arc<Members>,
    pub(crate) metrics: Metrics,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
}

/// Why archiving was broken off.
#[derive(Debug, thiserror::Error)]
enum Interrupted {
    #[error(transparent)]
    Archive(#[from] BackupError),
    #[error("the log cannot be read: {0}")]
    Log(#[from] std::io::Error),
    /// The store is closing.
    #[error("the store is closing")]
    Closing,
}

/// How far one leader is.
struct Progress {
    folder: PathBuf,
    cluster: String,
    next: u64,
    term: u64,
    segment: Option<Writer>,
    seals: Option<Arc<Seals>>,
}

impl Archiver {
    pub(crate) async fn run_as_leader(self) {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX, self.random.clone());
        let mut leadership = self.leader.subscribe();
        loop {
            let directory = self.archive.directory.clone();
            let outcome = match blocking(move || super::check_directory(&directory)).await {
                Ok(()) if self.leader.is_self() => self.lead(&mut backoff).await,
                outcome => outcome.map_err(Interrupted::from),
            };
            match outcome {
                Ok(()) => {
                    self.members.update_own(|own| own.archive_problem.clear());
                    let leads = async { leadership.wait_for(|now| now.is_self).await.is_ok() };
                    if self.clock.timeout(CHECK_EVERY, leads).await == Ok(false) {
                        return;
                    }
                }
                Err(Interrupted::Closing) => return,
                Err(error) => {
                    self.metrics.archive_failures.inc();
                    let (directory, problem) = (self.archive.directory.display(), with_causes(&error));
                    tracing::error!(%directory, error = problem, "the log is not archived; trying again");
                    self.members.update_own(|own| own.archive_problem = problem);
                    self.clock.sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// Archive until another member leads.
    async fn lead(&self, backoff: &mut Backoff) -> Result<(), Interrupted> {
        let mut progress = self.begin().await?;
        while self.leader.now().is_self && self.leader.now().term == progress.term {
            progress = self.catch_up(progress).await?;
            backoff.reset();
            self.members.update_own(|own| (own.archived, own.archive_problem) = (progress.next, String::new()));
            self.metrics.archived.set(i64::try_from(progress.next.saturating_sub(1)).unwrap_or(i64::MAX));
            self.clock.sleep(ARCHIVE_EVERY).await;
        }
        Ok(())
    }

    async fn begin(&self) -> Result<Progress, Interrupted> {
        let term = self.leader.now().term;
        let mut scalars = self.machine.subscribe_scalars();
        let known = scalars.wait_for(|scalars| scalars.cluster.is_some()).await.map(|now| now.cluster);
        let cluster = known.map_err(|_closed| Interrupted::Closing)?.map(cluster_id).unwrap_or_default();
        let directory = self.archive.directory.clone();
        let folder = directory.join(&cluster);
        let made = folder.clone();
        let end = blocking(move || {
            // Only its own folder: where the archive's directory is missing, what is mounted there is.
            match std::fs::create_dir(&made) {
                Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                    return Err(BackupError::directory(&directory)(error));
                }
                Ok(()) | Err(_) => {}
            }
            segment::end(&made)
        });
        // A new archive begins with what there is. The last leader may have written to a folder of its own.
        let next = end.await?.map_or_else(|| self.log.first(), |end| end + 1).max(self.members.archived());
        Ok(Progress { folder, cluster, next, term, segment: None, seals: self.seals.clone() })
    }

    /// Write and sync all that is applied, and thus committed.
    async fn catch_up(&self, mut progress: Progress) -> Result<Progress, Interrupted> {
        let to = self.machine.applied_index() + 1;
        if progress.next >= to {
            return Ok(progress);
        }
        while progress.next < to {
            let kept = self.log.first();
            if kept > progress.next {
                self.tell_gap(&progress, kept);
                // Within a segment there is none.
                (progress.next, progress.segment) = (kept, None);
            }
            let entries = self.log.read(progress.next, to).await?;
            let index = |entry: &Entry| entry.log_id.index;
            let (Some(first), Some(last)) = (entries.first().map(index), entries.last().map(index)) else { break };
            if first > progress.next {
                // Cut at this moment; the next look tells.
                break;
            }
            progress.next = last + 1;
            let header = SegmentHeader { cluster_id: progress.cluster.clone(), begun_at_ms: self.wall_ms() };
            let retention = self.archive.retention;
            progress = blocking(move || write(progress, header, first, entries, retention)).await?;
        }
        blocking(move || progress.segment.as_ref().map_or(Ok(()), Writer::sync).map(|()| progress))
            .await
            .map_err(Interrupted::from)
    }

    fn tell_gap(&self, progress: &Progress, first: u64) {
        self.metrics.archive_gaps.inc();
        let folder = progress.folder.display();
        tracing::error!(%folder, from = progress.next, to = first, "the archived log has a gap; take a new snapshot");
    }

    fn wall_ms(&self) -> u64 {
        u64::try_from(self.clock.wall().as_millisecond()).unwrap_or_default()
    }
}

fn write(
    mut progress: Progress,
    header: SegmentHeader,
    first: u64,
    entries: Vec<Entry>,
    retention: Duration,
) -> Result<Progress, BackupError> {
    let mut segment = match progress.segment.take().filter(|segment| segment.bytes < SEGMENT_BYTES) {
        Some(segment) => segment,
        None => begin_segment(&progress.folder, (first, progress.term), header, retention)?,
    };
    segment.append(entries.into_iter().map(archived).collect(), progress.seals.as_deref())?;
    progress.segment = Some(segment);
    Ok(progress)
}

fn begin_segment(
    folder: &Path,
    place: (u64, u64),
    header: SegmentHeader,
    retention: Duration,
) -> Result<Writer, BackupError> {
    let segment = Writer::begin(folder, place, header)?;
    if !retention.is_zero() {
        segment::prune(folder, u64::try_from(retention.as_millis()).unwrap_or(u64::MAX))?;
    }
    Ok(segment)
}

pub(super) fn archived(entry: Entry) -> ArchivedEntry {
    let id = entry.log_id;
    let body = match entry.payload {
        Payload::Normal(body) => Some(body.0),
        Payload::Blank | Payload::Membership(_) => None,
    };
    let position = LogPosition { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index };
    ArchivedEntry { position: Some(position), body }
}
