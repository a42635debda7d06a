//! The one writer of the log: whatever waits becomes one synced write, then everyone in it is told, in order.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex};
use quorate_env::Clock;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::record;
use super::sync_latency::Pace;
use crate::disk::DiskError;
use crate::disk::log::{LogDisk, LogOp};
use crate::disk::space_guard::RETRY_FULL;
use crate::metrics::Metrics;
use crate::raft::{Entry, TypeConfig};

pub(crate) const WRITER_THREAD: &str = "log-writer";
/// One synced write takes at most about so many bytes.
const GROUP_BYTES: usize = 4 << 20;
/// Between two looks at whether a simulated disk answers again.
const LOOK_AT_STALL: Duration = Duration::from_millis(10);
/// As at a start that finds it: see [`crate::OpenError::Damaged`].
const DAMAGED: &str = "the log is damaged; keep the data directory aside: a member among several is removed from the cluster and \
                       added again with an empty directory, a lone one is restored from a backup";

/// The queue to the writer. Its length is bounded by what the proposers may have in flight and, on a follower, by the
/// leader's replication window.
#[derive(Clone)]
pub(crate) struct Writer(Arc<WriterShared>);

pub(crate) struct WriterShared {
    queue: Mutex<Queue>,
    thread_wake: Condvar,
    task_wake: Notify,
    flushed: AtomicU64,
    /// Where a removal that waits for the writer begins; there is one at a time.
    removed_from: AtomicU64,
    /// Bytes of entries written since the last reset: what a restart would have to replay.
    unflushed_bytes: AtomicU64,
    queued_jobs: AtomicU64,
    completed_jobs: AtomicU64,
    full: AtomicBool,
    pace: Mutex<Pace>,
    ended: CancellationToken,
    metrics: Arc<Metrics>,
    clock: Clock,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    committed: Option<LogOp>,
    /// See [`Writer::defer`].
    deferred: Option<LogOp>,
    closed: bool,
}

enum Job {
    Append(Vec<Entry>, IOFlushed<TypeConfig>),
    Run(Vec<LogOp>, oneshot::Sender<io::Result<()>>),
}

impl Writer {
    pub(crate) fn new(metrics: Arc<Metrics>, clock: Clock) -> Self {
        Self(Arc::new(WriterShared {
            queue: Mutex::default(),
            thread_wake: Condvar::new(),
            task_wake: Notify::new(),
            flushed: AtomicU64::new(0),
            removed_from: AtomicU64::new(u64::MAX),
            unflushed_bytes: AtomicU64::new(0),
            queued_jobs: AtomicU64::new(0),
            completed_jobs: AtomicU64::new(0),
            full: AtomicBool::new(false),
            pace: Mutex::default(),
            ended: CancellationToken::new(),
            metrics,
            clock,
        }))
    }

    /// Entries up to this index are on disk.
    pub(super) fn flushed(&self) -> u64 {
        let removed_from = self.0.removed_from.load(Ordering::Acquire);
        self.0.flushed.load(Ordering::Acquire).min(removed_from.saturating_sub(1))
    }

    /// `index` and what follows is about to be removed: it does not count as flushed, whatever is still on its way.
    pub(super) fn unflush(&self, index: u64) {
        self.0.removed_from.store(index, Ordering::Release);
    }

    /// The disk refused the last write for want of space.
    pub(crate) fn is_full(&self) -> bool {
        self.0.full.load(Ordering::Acquire)
    }

    pub(crate) fn has_work(&self) -> bool {
        self.0.queued_jobs.load(Ordering::Relaxed) > self.completed()
    }

    /// Grows with each synced write.
    pub(crate) fn completed(&self) -> u64 {
        self.0.completed_jobs.load(Ordering::Relaxed)
    }

    /// The usual time of a synced write, or that of the last one if it took longer.
    pub(crate) fn recent_sync(&self) -> Duration {
        self.0.pace.lock().recent()
    }

    /// How long a synced write takes of late.
    pub(crate) fn usual_sync(&self) -> Duration {
        self.0.pace.lock().usual()
    }

    /// Bytes of entries written since the last call of [`Writer::reset_bytes`].
    pub(crate) fn bytes(&self) -> u64 {
        self.0.unflushed_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn reset_bytes(&self) {
        self.0.unflushed_bytes.store(0, Ordering::Relaxed);
    }

    pub(super) fn append(&self, entries: Vec<Entry>, callback: IOFlushed<TypeConfig>) {
        self.push(Job::Append(entries, callback));
    }

    pub(super) fn set_committed(&self, op: LogOp) {
        self.0.queue.lock().committed = Some(op);
    }

    /// Write with the next entries, in the place of what was deferred before. It causes no sync of its own.
    pub(crate) fn defer(&self, op: LogOp) {
        self.0.queue.lock().deferred = Some(op);
    }

    /// Write what is deferred now, if anything is.
    pub(crate) fn write_deferred(&self) {
        let is_waiting = self.0.queue.lock().deferred.is_some();
        if is_waiting {
            self.write_later(Vec::new());
        }
    }

    /// Write and wait until it is durable.
    pub(crate) async fn run(&self, ops: Vec<LogOp>) -> io::Result<()> {
        let (answer, answered) = oneshot::channel();
        self.push(Job::Run(ops, answer));
        answered.await.unwrap_or_else(|_closed| Err(closing()))
    }

    /// Write with what comes next; nobody is told.
    pub(super) fn write_later(&self, ops: Vec<LogOp>) {
        let (answer, _nobody) = oneshot::channel();
        self.push(Job::Run(ops, answer));
    }

    /// Put one scalar beside the log and wait until it is durable.
    pub(crate) async fn put_meta(&self, name: &'static str, value: bytes::Bytes) -> io::Result<()> {
        self.run(vec![LogOp::Meta { name, value }]).await
    }

    fn push(&self, job: Job) {
        {
            let mut queue = self.0.queue.lock();
            if queue.closed {
                job.finish(Err(closing()));
                return;
            }
            queue.jobs.push_back(job);
            self.0.queued_jobs.fetch_add(1, Ordering::Relaxed);
        }
        self.0.thread_wake.notify_one();
        self.0.task_wake.notify_one();
    }

    /// Stop the writer; what still waits is written first.
    pub(crate) fn close(&self) {
        self.0.queue.lock().closed = true;
        self.0.thread_wake.notify_one();
        self.0.task_wake.notify_one();
    }

    pub(crate) fn set_ended(&self) {
        self.0.ended.cancel();
    }

    /// Resolves when the writer has ended and let go of its disk.
    pub(crate) async fn ended(&self) {
        self.0.ended.cancelled().await;
    }

    /// The writer as a thread's whole life.
    pub(crate) fn run_thread(&self, disk: &dyn LogDisk) {
        while let Some((jobs, riders)) = self.0.wait() {
            let ops = self.0.ops(&jobs, riders);
            while let Err(error) = self.0.write(disk, &ops) {
                self.0.note_full(&error);
                if self.0.queue.lock().closed {
                    return self.0.fail(jobs);
                }
                std::thread::sleep(RETRY_FULL);
                WriterShared::recover(disk);
            }
            self.0.finish(jobs);
        }
    }

    /// The writer as a task, for a disk that never waits.
    pub(crate) async fn run_task(&self, disk: Arc<dyn LogDisk>) {
        loop {
            let group = {
                let mut queue = self.0.queue.lock();
                if queue.jobs.is_empty() && queue.closed {
                    return;
                }
                queue.take()
            };
            let Some((jobs, riders)) = group else {
                self.0.task_wake.notified().await;
                continue;
            };
            let ops = self.0.ops(&jobs, riders);
            self.0.pace.lock().begin(self.0.clock.now());
            while disk.is_stalled() {
                self.0.clock.sleep(LOOK_AT_STALL).await;
            }
            let [before, after] = disk.delays();
            self.0.pass(before).await;
            while let Err(error) = self.0.write(&*disk, &ops) {
                self.0.note_full(&error);
                if self.0.queue.lock().closed {
                    return self.0.fail(jobs);
                }
                self.0.clock.sleep(RETRY_FULL).await;
                WriterShared::recover(&*disk);
            }
            self.0.pass(after).await;
            self.0.finish(jobs);
        }
    }
}

fn closing() -> io::Error {
    io::Error::other("the store is closing")
}

/// The jobs of one write, and what rides along.
type Group = (Vec<Job>, [Option<LogOp>; 2]);

impl Queue {
    /// What goes into the next write.
    fn take(&mut self) -> Option<Group> {
        let mut jobs = Vec::new();
        let mut bytes = 0;
        while bytes < GROUP_BYTES
            && let Some(job) = self.jobs.pop_front()
        {
            if let Job::Append(entries, _) = &job {
                bytes += entries.iter().map(super::cache::weight).sum::<usize>();
            }
            jobs.push(job);
        }
        if jobs.is_empty() { None } else { Some((jobs, [self.committed.take(), self.deferred.take()])) }
    }
}

impl Job {
    fn finish(self, result: io::Result<()>) {
        match self {
            Self::Append(_, callback) => callback.io_completed(result),
            Self::Run(_, answer) => drop(answer.send(result)),
        }
    }
}

impl WriterShared {
    fn wait(&self) -> Option<Group> {
        let mut queue = self.queue.lock();
        loop {
            if let Some(group) = queue.take() {
                return Some(group);
            }
            if queue.closed {
                return None;
            }
            self.thread_wake.wait(&mut queue);
        }
    }

    fn ops(&self, jobs: &[Job], riders: [Option<LogOp>; 2]) -> Vec<LogOp> {
        let mut ops = Vec::with_capacity(jobs.len() + riders.len());
        let mut entries = 0u32;
        for job in jobs {
            match job {
                Job::Append(appended, _) => {
                    entries += u32::try_from(appended.len()).unwrap_or(u32::MAX);
                    let put = |entry: &Entry| LogOp::Put { index: entry.log_id.index, record: record::encode(entry) };
                    ops.extend(appended.iter().map(put));
                }
                Job::Run(run, _) => ops.extend(run.iter().cloned()),
            }
        }
        ops.extend(riders.into_iter().flatten());
        self.metrics.entries_per_fsync.observe(f64::from(entries));
        ops
    }

    /// Returns an error only if the disk is full. Any other failure of a synced write leaves unknown what is on disk:
    /// the process must not go on with it.
    fn write(&self, disk: &dyn LogDisk, ops: &[LogOp]) -> Result<(), DiskError> {
        self.pace.lock().begin(self.clock.now());
        let written = disk.write(ops);
        let took = self.pace.lock().end(self.clock.now());
        match written {
            Ok(()) => {
                self.metrics.latencies.fsync.observe(took.as_secs_f64());
                if self.full.swap(false, Ordering::AcqRel) {
                    tracing::info!("there is space for the log again; writes resume");
                }
                Ok(())
            }
            Err(error @ DiskError::Full(_)) => Err(error),
            Err(error @ DiskError::Corrupt(_)) => crate::fatal::abort(DAMAGED, &error),
            Err(error) => crate::fatal::abort("the log cannot be written", &error),
        }
    }

    fn note_full(&self, error: &DiskError) {
        if !self.full.swap(true, Ordering::AcqRel) {
            tracing::error!(%error, "no space left for the log; writes wait until there is some");
        }
    }

    fn note_removal(&self, op: &LogOp) {
        if let LogOp::RemoveFrom { index } = op {
            self.flushed.fetch_min(index.saturating_sub(1), Ordering::AcqRel);
            self.removed_from.store(u64::MAX, Ordering::Release);
        }
    }

    async fn pass(&self, time: Duration) {
        if !time.is_zero() {
            self.clock.sleep(time).await;
        }
    }

    /// Nothing of it was acknowledged. The queue fails too: Raft cannot stop while it waits for a vote that is queued there.
    fn fail(&self, jobs: Vec<Job>) {
        let queued = std::mem::take(&mut self.queue.lock().jobs);
        for job in jobs.into_iter().chain(queued) {
            job.finish(Err(closing()));
        }
    }

    fn recover(disk: &dyn LogDisk) {
        match disk.recover() {
            Ok(()) | Err(DiskError::Full(_)) => {}
            Err(error) => crate::fatal::abort("the log cannot be opened again", &error),
        }
    }

    fn finish(&self, jobs: Vec<Job>) {
        self.completed_jobs.fetch_add(jobs.len() as u64, Ordering::Relaxed);
        for job in jobs {
            match &job {
                Job::Append(entries, _) => {
                    let bytes = entries.iter().map(super::cache::weight).sum::<usize>() as u64;
                    self.unflushed_bytes.fetch_add(bytes, Ordering::Relaxed);
                    if let Some(last) = entries.last() {
                        self.flushed.store(last.log_id.index, Ordering::Release);
                    }
                }
                Job::Run(ops, _) => ops.iter().for_each(|op| self.note_removal(op)),
            }
            job.finish(Ok(()));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::disk::log::MemoryLog;

    #[tokio::test(start_paused = true)]
    async fn closing_on_a_full_disk_also_answers_the_writes_behind_the_refused_one() {
        let (writer, disk) = (Writer::new(Metrics::new(), Clock::real()), MemoryLog::default());
        disk.set_full(true);
        let write = || Box::pin(writer.put_meta("vote", "a".into()));
        let (mut refused, mut queued, mut task) = (write(), write(), Box::pin(writer.run_task(Arc::new(disk))));
        assert!((&mut refused).now_or_never().is_none());
        assert!((&mut task).now_or_never().is_none() && writer.is_full());
        assert!((&mut queued).now_or_never().is_none());
        writer.close();
        task.await;
        for write in [refused, queued] {
            assert_eq!(write.now_or_never().unwrap().unwrap_err().to_string(), "the store is closing");
        }
    }
}
