//! Copies the committed log to a destination: a series in the data directory or the bucket, or the archive.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Context;
use jiff::Timestamp;
use quorate_env::clock::Instant;
use quorate_env::{Backoff, Env, blocking};
use quorate_raft_store::Store;
use quorate_raft_store::backup::{BackupKey, LogMark, segment_start};
use tokio::sync::watch;

use super::{Keeper, RETRY_FIRST, RETRY_MAX};
use crate::bucket::PART_BYTES;
use crate::catalog::{Chunk, Series};
use crate::directory::{self, OpenSegment, SEGMENT_BYTES};
use crate::place::Place;

/// The disk is measured again after so many bytes, or so long.
const MEASURE_BYTES: u64 = 4 << 20;
const MEASURE_EVERY: Duration = Duration::from_secs(10);

/// Consecutive entries, as blocks of a segment.
pub(super) struct Batch {
    pub(super) first: u64,
    last: LogMark,
    /// Of the last entry that carries a time.
    at: Option<Timestamp>,
    pub(super) blocks: Vec<u8>,
}

/// Where the log is copied to.
pub(super) trait Sink {
    /// The first entry that it lacks. It is asked at the start, and after each failure.
    async fn resume(&mut self) -> anyhow::Result<u64>;
    /// The store has only the entries from `kept` on. If this returns, the copy goes on there.
    async fn gap(&mut self, wanted: u64, kept: u64);
    /// For the next batch.
    async fn key(&mut self) -> anyhow::Result<Option<BackupKey>>;
    async fn write(&mut self, batch: Batch) -> anyhow::Result<()>;
    /// It has all before `next`. That was the whole log at `caught_up`.
    fn copied(&mut self, next: u64, caught_up: Option<Instant>);
    fn failed(&mut self, error: &anyhow::Error);
}

/// Copies what is new once in `every`.
pub(super) async fn run(mut sink: impl Sink, store: &Store, env: &Env, every: Duration) -> Infallible {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX, env.random.clone());
    let mut position = None;
    loop {
        let (started, end) = (env.clock.now(), store.committed_log().end);
        match copy(&mut sink, store, position.take(), end).await {
            Ok(next) => {
                backoff.reset();
                position = Some(next);
                sink.copied(next, (next >= end).then_some(started));
                if next >= end {
                    env.clock.sleep_until(started + every).await;
                }
            }
            Err(error) => {
                sink.failed(&error);
                env.clock.sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Copies entries before `end` in one write; returns the next one.
async fn copy(sink: &mut impl Sink, store: &Store, position: Option<u64>, end: u64) -> anyhow::Result<u64> {
    let wanted = match position {
        Some(next) => next,
        None => sink.resume().await?,
    };
    let first = wanted.max(store.committed_log().start);
    if first > wanted {
        sink.gap(wanted, first).await;
    }
    if first >= end {
        return Ok(first);
    }

    let key = sink.key().await?;
    let (mut blocks, mut next, mut last, mut at) = (Vec::new(), first, None, None);
    while next < end && blocks.len() < PART_BYTES {
        let Some(excerpt) = store.log_excerpt(next..end, key.as_ref()).await? else { break };
        blocks.extend_from_slice(&excerpt.bytes);
        (next, last, at) = (excerpt.last.index + 1, Some(excerpt.last), excerpt.at.or(at));
    }

    let last = last.with_context(|| format!("the store no longer has entry {first} of its log"))?;
    sink.write(Batch { first, last, at, blocks }).await?;
    Ok(next)
}

/// How far the log of a series is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shipped {
    pub(super) next: u64,
    pub(super) bytes: u64,
    /// The store no longer has the next entry, so the series cannot go on.
    pub(super) is_cut: bool,
}

impl Shipped {
    pub(super) fn at(next: u64, bytes: u64) -> Self {
        Self { next, bytes, is_cut: false }
    }
}

/// The log of a series.
pub(super) struct SeriesLog<'a> {
    keeper: &'a Keeper,
    series: &'a Series,
    shipped: &'a watch::Sender<Shipped>,
    /// After a failure the next write begins another one, which makes up for a torn end.
    segment: Option<OpenSegment>,
    /// When the disk last had room, and what was written since.
    measured: Option<(Instant, u64)>,
}

impl<'a> SeriesLog<'a> {
    pub(super) fn new(keeper: &'a Keeper, series: &'a Series, shipped: &'a watch::Sender<Shipped>) -> Self {
        Self { keeper, series, shipped, segment: None, measured: None }
    }

    async fn expect_room(&mut self, bytes: u64) -> anyhow::Result<()> {
        let now = self.keeper.backups.env.clock.now();
        if self.measured.is_none_or(|(when, since)| since + bytes >= MEASURE_BYTES || when + MEASURE_EVERY <= now) {
            let reserve = self.keeper.status.lock().reserve;
            self.keeper.expect_room(reserve + bytes.max(MEASURE_BYTES)).await?;
            self.measured = Some((now, 0));
        }
        Ok(())
    }
}

impl Sink for SeriesLog<'_> {
    async fn resume(&mut self) -> anyhow::Result<u64> {
        Ok(self.shipped.borrow().next)
    }

    async fn gap(&mut self, _wanted: u64, _kept: u64) {
        self.keeper.status.lock().held = None;
        self.shipped.send_modify(|shipped| shipped.is_cut = true);
        std::future::pending::<()>().await;
    }

    async fn key(&mut self) -> anyhow::Result<Option<BackupKey>> {
        Ok(Some(self.keeper.keys().await?.writer))
    }

    async fn write(&mut self, Batch { first, last, at, blocks }: Batch) -> anyhow::Result<()> {
        let bytes = blocks.len() as u64;
        self.expect_room(bytes).await?;

        match &self.keeper.place {
            Place::Directory(root) => {
                let (folder, open) = (root.join(self.series.log()), self.segment.take());
                let start = segment_start(&self.series.cluster, self.keeper.backups.env.clock.wall());
                self.segment = blocking(move || {
                    let begin = || {
                        directory::create_folder(&folder)?;
                        OpenSegment::begin(directory::segment(&folder, first), &start)
                    };
                    let mut segment = open.map_or_else(begin, Ok)?;
                    let is_full = segment.bytes + bytes >= SEGMENT_BYTES;
                    segment.append(&blocks, is_full).map(|()| (!is_full).then_some(segment))
                })
                .await?;
            }
            Place::Bucket(bucket) => {
                let name = format!("{}/{}", self.series.log(), Chunk { first, last });
                self.keeper.pause_for_newer_key().await?;
                bucket.put(&name, self.keeper.keys().await?.seal(&name, &blocks)?).await?;
            }
        }

        self.measured = self.measured.map(|(when, since)| (when, since + bytes));
        self.shipped.send_modify(|shipped| (shipped.next, shipped.bytes) = (last.index + 1, shipped.bytes + bytes));
        let mut status = self.keeper.status.lock();
        status.log_time = at.or(status.log_time);
        Ok(())
    }

    fn copied(&mut self, next: u64, caught_up: Option<Instant>) {
        if matches!(self.keeper.place, Place::Directory(_)) {
            self.keeper.backups.copied.send_replace(next);
        }
        self.keeper.status.lock().log_copied(caught_up, next);
    }

    fn failed(&mut self, error: &anyhow::Error) {
        self.keeper.status.lock().log_failed(error);
    }
}
