//! A copy of built-in volumes at one instant, as if all their writers had been killed then.
//!
//! The files are copied while the pods run. The pods are then paused, and what has changed meanwhile is copied again.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_api::quorate::volumes::volume::{TOO_BUSY, VolumeId};
use quorate_env::Clock;
use tokio_util::sync::CancellationToken;

use super::space::{Scratch, Space};
use super::{Persistent, PersistentError, checked, directories};
use crate::host::cgroup::{Cgroups, Freezer};
use crate::volumes::mirror::{self, Mirror, Writers};
use crate::volumes::{disk_bytes, isolated};

const PAUSE_BUDGET: Duration = Duration::from_secs(5);
/// The second copies what has changed during the first, which may take minutes.
const LIVE_PASSES: usize = 2;
/// Entries and chunks between two looks at the free space.
const SPACE_CHECK_STEPS: u64 = 64;
/// A file from this size on is copied in full only after a look at the free space.
const SPACE_CHECK_BYTES: u64 = 1 << 20;
/// A node makes one copy at a time, so that no pod is paused twice and no two copies count on the same free space.
const LOCK: &str = "copy/all";
const FREE_SPACE: &str = "free some, for example with `quorate volume purge`";

#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("volume {0} has no data on this node: it has never been mounted, is being restored, or has moved")]
    Absent(String),
    #[error("a copy of the volume needs {} MB more disk space than the node can spare; {FREE_SPACE}", .0.div_ceil(1_000_000))]
    NoSpace(u64),
    #[error(
        "{TOO_BUSY} to be copied in a pause of {} s; its pods run again. Put the node's volumes on XFS or \
         btrfs, or use the application's own backups",
        PAUSE_BUDGET.as_secs()
    )]
    TooBusy,
    #[error("a pod of the volume started while it was copied")]
    PodStarted,
    #[error("cannot pause the volume's pods: {0}")]
    Pause(io::Error),
    #[error("cannot copy the volume: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Volume(#[from] PersistentError),
}

/// Dropping it deletes the copy.
#[derive(Debug)]
pub(crate) struct InstantCopy {
    scratch: Scratch,
    pub(crate) taken: Timestamp,
    pub(crate) pause: Duration,
}

impl InstantCopy {
    pub(crate) fn path(&self, volume: &str) -> PathBuf {
        self.scratch.path().join(volume)
    }
}

/// It moves into the thread of each pass, so the scratch directory outlives a pass that was abandoned.
struct Copier {
    scratch: Scratch,
    mirrors: Vec<Mirror>,
    space: Space,
}

impl Copier {
    fn new(scratch: Scratch, space: Space, names: &[String], clock: &Clock) -> Result<Self, CopyError> {
        let source = |name: &str| directories::path(&space.root, name);
        if !mirror::can_reflink(scratch.path())? {
            check_space(&space, names.iter().map(|name| disk_bytes(&source(name))).sum())?;
        }

        let mirrors = names.iter().map(|name| Mirror::new(&source(name), scratch.path().join(name), clock.clone()));
        let mirrors = mirrors.collect::<io::Result<_>>()?;
        Ok(Self { scratch, mirrors, space })
    }

    async fn pass(mut self, writers: Writers) -> Result<Self, CopyError> {
        let abandoned = CancellationToken::new();
        let _abandon_on_drop = abandoned.clone().drop_guard();

        let work = move || {
            let mut steps = 0_u64;
            let mut check = |needed: u64| {
                // A file system that has reflinks can still refuse one.
                if needed >= SPACE_CHECK_BYTES {
                    check_space(&self.space, needed).map_err(io::Error::other)?;
                }

                steps += 1;
                if steps.is_multiple_of(SPACE_CHECK_STEPS) && self.space.is_short() {
                    return Err(io::Error::other(format!("the node ran short of disk space; {FREE_SPACE}")));
                }
                if abandoned.is_cancelled() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
            };
            self.mirrors.iter_mut().try_for_each(|mirror| mirror.pass(writers, &mut check))?;
            Ok(self)
        };
        let passed: io::Result<Self> = isolated::run(LOCK, work).await?;
        passed.map_err(|error| error.downcast().unwrap_or_else(CopyError::Io))
    }
}

fn check_space(space: &Space, needed: u64) -> Result<(), CopyError> {
    let spare = space.spare_bytes()?;
    if needed > spare { Err(CopyError::NoSpace(needed - spare)) } else { Ok(()) }
}

impl Persistent {
    /// The built-in volumes that share a pod with this one, and itself.
    pub(crate) fn sharing_pods_with(&self, name: &str) -> BTreeSet<String> {
        let pods = self.writers(|id| id == name);
        let records = self.records.lock();
        let shared = records.iter().filter(|((pod, _), record)| pods.contains(pod) && record.built_in.is_some());
        shared.map(|(_, record)| record.id.clone()).chain([name.to_owned()]).collect()
    }

    /// The UIDs of the pods that can write to the chosen volumes.
    pub(super) fn writers(&self, is_chosen: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let records = self.records.lock();
        let writable = records.iter().filter(|(_, record)| is_chosen(&record.id) && !record.read_only);
        writable.map(|((pod, _), _)| pod.clone()).collect()
    }

    /// Copies all these volumes in one pause of their pods. It may be cancelled at any point.
    pub(crate) async fn instant_copy(&self, volumes: &[VolumeId]) -> Result<InstantCopy, CopyError> {
        let _only_copy = self.locks.acquire(LOCK).await;
        self.check_present(volumes).await?;
        let names: BTreeSet<String> = volumes.iter().map(|volume| volume.name.clone()).collect();

        let scratch = self.scratch().await?;
        let space = self.space();
        let sources = Vec::from_iter(names.clone());
        let clock = self.env.clock.clone();
        let mut copier = isolated::run(LOCK, move || Copier::new(scratch, space, &sources, &clock)).await??;
        for _ in 0..LIVE_PASSES {
            copier = copier.pass(Writers::Running).await?;
        }

        // No further pod mounts the volumes, and none of them goes to the trash.
        let mut held = Vec::new();
        for name in &names {
            held.push(self.locks.acquire(name).await);
        }
        self.check_present(volumes).await?;
        let copy = self.finish(copier, &self.writers(|id| names.contains(id))).await?;
        drop(held);

        tracing::info!(volumes = ?names, taken = %copy.taken, pause_ms = copy.pause.as_millis(), "copied volumes");
        Ok(copy)
    }

    async fn finish(&self, copier: Copier, pods: &BTreeSet<String>) -> Result<InstantCopy, CopyError> {
        let cgroups = self.cgroups().await.map_err(CopyError::Pause)?;
        let freezers = cgroups.freezers(pods).map_err(CopyError::Pause)?;
        let taken = self.env.clock.wall();

        let copy = if freezers.is_empty() {
            InstantCopy { scratch: copier.pass(Writers::Paused).await?.scratch, taken, pause: Duration::ZERO }
        } else {
            let pause = cgroups.pause(freezers.clone(), PAUSE_BUDGET).await.map_err(CopyError::Pause)?;
            let left = PAUSE_BUDGET.saturating_sub(pause.elapsed());
            let passed = self.env.clock.timeout(left, copier.pass(Writers::Paused)).await;
            let copier = passed.ok().filter(|_| pause.holds()).ok_or(CopyError::TooBusy)??;
            InstantCopy { scratch: copier.scratch, taken, pause: pause.elapsed() }
        };

        // A pod gets its volumes before its cgroup.
        let is_paused = |found: &Freezer| freezers.iter().any(|paused| paused.uid == found.uid);
        if cgroups.freezers(pods)?.iter().all(is_paused) { Ok(copy) } else { Err(CopyError::PodStarted) }
    }

    pub(super) async fn check_present(&self, volumes: &[VolumeId]) -> Result<(), CopyError> {
        if let Some((_, damage)) = self.damage().pop_first() {
            return Err(PersistentError::MaybeInUse(damage).into());
        }

        for volume in volumes {
            let id = volume.clone();
            if !self.on_disk(checked(&volume.name)?, move |root| directories::is_present(root, &id)).await? {
                return Err(CopyError::Absent(volume.name.clone()));
            }
        }
        Ok(())
    }

    pub(super) async fn cgroups(&self) -> io::Result<Cgroups> {
        Cgroups::find(&self.cgroup_root, self.env.clock.clone()).await.map_err(io::Error::other)
    }

    pub(super) async fn scratch(&self) -> io::Result<Scratch> {
        let root = self.root.clone();
        let name = format!("{}{}", self.scratch_prefix, self.env.random.uuid());
        isolated::run("scratch", move || Scratch::create(&root, &name)).await?
    }

    /// Undoes what an agent that was killed during a copy has left, even if the process that thaws died with it.
    pub(super) async fn clean_up_copies(self: Arc<Self>) {
        let _only_copy = self.locks.acquire(LOCK).await;
        let freezers = self.cgroups().await.and_then(|cgroups| cgroups.freezers(&self.writers(|_| true)));
        freezers.iter().flatten().for_each(Freezer::thaw);

        let root = self.root.clone();
        let prefix = self.scratch_prefix.clone();
        if let Err(error) = isolated::run(LOCK, move || Scratch::remove_leftovers(&root, &prefix)).await {
            tracing::warn!(%error, "cannot remove the temporary copies of an earlier agent");
        }
    }
}
