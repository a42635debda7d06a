//! Samples, on the Raft thread, whether each stage of a write completes the work that waits for it.

mod process;
pub(super) mod wait;

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_env::Clock;

use crate::cluster::election::Elections;
use crate::cluster::group::Group;
use crate::cluster::progress::{Findings, Stall, StallLimits};
use crate::cluster::propose::Proposer;
use crate::metrics::Metrics;
use crate::pool::Pool;
use crate::raft::log::{WRITER_THREAD, Writer};
use crate::raft::machine::APPLY_THREAD;
use wait::{Sampler, Wait};

/// A member that has failed leads only as a last resort for so long after.
const AVOID_FOR: Duration = Duration::from_secs(30);

/// See the module.
pub(crate) struct Watchdog {
    pub(crate) elections: Arc<Elections>,
    pub(crate) group: Group,
    pub(crate) proposer: Proposer,
    pub(crate) writer: Writer,
    pub(crate) readers: Pool,
    pub(crate) metrics: Arc<Metrics>,
    /// A simulated member has no threads or file descriptors of its own.
    pub(crate) is_simulated: bool,
    pub(crate) clock: Clock,
}

#[derive(Default)]
struct Waits {
    log: Wait,
    apply: Wait,
    disk_reads: Wait,
    runtime: Wait,
    file_descriptors: Wait,
    reads: Wait,
    writes: Wait,
}

impl Watchdog {
    pub(crate) async fn run(self) {
        let progress = &self.elections.progress;
        let sampler = Sampler::new(self.clock.clone());
        let mut waits = Waits::default();
        let mut suspect_until = self.clock.now();
        let mut avoided_until = self.clock.now();

        loop {
            let step = sampler.next().await;
            let limits = self.elections.stall_limits();
            self.sample(&mut waits, step, &limits);

            let stages = [
                (Stall::Log, waits.log),
                (Stall::Apply, waits.apply),
                (Stall::DiskReads, waits.disk_reads),
                (Stall::Runtime, waits.runtime),
                (Stall::FileDescriptors, waits.file_descriptors),
            ];
            let stall = stages.iter().find(|(_, wait)| wait.is_stalled(&limits)).map(|(stall, _)| *stall);
            let local = stages.iter().map(|(_, wait)| wait.total()).max().unwrap_or_default();

            let now = self.clock.now();
            if local >= limits.suspect {
                // Members do not recover from a shared fault at the same instant.
                suspect_until = now + limits.suspect;
            }
            if progress.take_failure() || stall.is_some() || progress.reason_to_decline().is_some() {
                avoided_until = now + AVOID_FOR;
            }

            let is_suspect = now < suspect_until;
            self.publish(Findings {
                stall,
                local,
                writes: waits.writes.total(),
                log_is_suspect: waits.log.total() >= limits.suspect,
                is_suspect,
                is_unserved: !is_suspect && waits.reads.total().max(waits.writes.total()) >= limits.suspect,
                is_avoided: now < avoided_until || self.elections.clocks.is_wrong(),
            });
        }
    }

    fn sample(&self, waits: &mut Waits, step: Duration, limits: &StallLimits) {
        let progress = &self.elections.progress;
        // A full disk and a fence have their own reports and transfers of leadership.
        let is_enabled = !self.proposer.is_disk_full() && self.proposer.fenced().is_none();
        let committed = self.group.raft.metrics().borrow_watched().local_committed.map_or(0, |id| id.index);
        let applied = self.group.machine.applied_index();
        let has_writes = progress.writes.is_waiting() || self.metrics.pending.get() > 0;

        waits.log.observe(is_enabled && self.writer.has_work(), self.writer.completed(), step);
        waits.apply.observe(is_enabled && committed > applied, applied, step);
        waits.runtime.observe(true, progress.ticks(), step);
        waits.reads.observe(is_enabled && progress.reads.is_waiting(), progress.reads.completed(), step);
        waits.writes.observe(is_enabled && has_writes, progress.writes.completed(), step);
        if self.is_simulated {
            return;
        }

        let backlog = self.readers.backlog_progress();
        waits.disk_reads.observe(backlog.is_some(), backlog.unwrap_or_default(), step);
        // Long scans of a cold disk look blocked too, so reads always get the long limit.
        waits.disk_reads.note_busy();

        waits.file_descriptors.observe(process::lacks_file_descriptors(), 0, step);
        let threads = [
            (&mut waits.log, Some(WRITER_THREAD)),
            (&mut waits.apply, Some(APPLY_THREAD)),
            (&mut waits.runtime, progress.runtime_threads()),
        ];
        for (wait, name) in threads {
            if wait.blocked() >= limits.suspect && name.is_some_and(process::is_runnable) {
                wait.note_busy();
            }
        }
    }

    fn publish(&self, findings: Findings) {
        let before = std::mem::replace(&mut *self.elections.progress.findings.lock(), findings);
        if before.is_avoided != findings.is_avoided {
            self.group.members.update_own(|own| own.avoided = findings.is_avoided);
        }
    }
}
