//! Copies the committed log to a destination.

use std::convert::Infallible;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use quorate_env::clock::Instant;
use quorate_env::{Backoff, blocking};
use quorate_raft_store::backup::segment_start;
use tokio::sync::watch;

use super::{Backups, Keeper, RETRY_FIRST, RETRY_MAX};
use crate::bucket::PART_BYTES;
use crate::catalog::{Chunk, Series};
use crate::directory::{self, SEGMENT_BYTES};
use crate::place::Place;

/// The disk is measured again after so many bytes, or so long.
const MEASURE_BYTES: u64 = 4 << 20;
const MEASURE_EVERY: Duration = Duration::from_secs(10);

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

struct Segment {
    file: std::fs::File,
    path: PathBuf,
    bytes: u64,
}

pub(super) struct Shipper<'a> {
    keeper: &'a Keeper,
    series: &'a Series,
    shipped: &'a watch::Sender<Shipped>,
    /// After a failure the next write begins another one, which makes up for a torn end.
    segment: Option<Segment>,
    /// When the disk last had room, and what was written since.
    measured: Option<(Instant, u64)>,
}

impl<'a> Shipper<'a> {
    pub(super) fn new(keeper: &'a Keeper, series: &'a Series, shipped: &'a watch::Sender<Shipped>) -> Self {
        Self { keeper, series, shipped, segment: None, measured: None }
    }

    pub(super) async fn run(mut self) -> Infallible {
        let Backups { store, env, .. } = &*self.keeper.backups;
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX, env.random.clone());
        loop {
            let (started, log, next) = (env.clock.now(), store.committed_log(), self.shipped.borrow().next);
            if next < log.start {
                self.keeper.status.lock().held = None;
                self.shipped.send_modify(|shipped| shipped.is_cut = true);
                return std::future::pending().await;
            }
            match self.copy(next, log.end).await {
                Ok(next) => {
                    backoff.reset();
                    if matches!(self.keeper.place, Place::Directory(_)) {
                        self.keeper.backups.copied.send_replace(next);
                    }
                    self.keeper.status.lock().log_copied((next >= log.end).then_some(started), next);
                    if next >= log.end {
                        env.clock.sleep_until(started + self.keeper.copy_every).await;
                    }
                }
                Err(error) => {
                    self.keeper.status.lock().log_failed(&error);
                    env.clock.sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// Copies entries of `first..end` in one write; returns the next one.
    async fn copy(&mut self, first: u64, end: u64) -> anyhow::Result<u64> {
        if first >= end {
            return Ok(first);
        }
        let (store, keys) = (&self.keeper.backups.store, self.keeper.keys().await?);
        let (mut blocks, mut next, mut last, mut at) = (Vec::new(), first, None, None);
        while next < end && blocks.len() < PART_BYTES {
            let Some(excerpt) = store.log_excerpt(next..end, &keys.writer).await? else { break };
            blocks.extend_from_slice(&excerpt.bytes);
            (next, last, at) = (excerpt.last.index + 1, Some(excerpt.last), excerpt.at.or(at));
        }
        let last = last.with_context(|| format!("the store no longer has entry {first} of its log"))?;
        let bytes = blocks.len() as u64;
        self.expect_room(bytes).await?;
        match &self.keeper.place {
            Place::Directory(root) => self.append(root.join(self.series.log()), first, blocks).await?,
            Place::Bucket(bucket) => {
                let name = format!("{}/{}", self.series.log(), Chunk { first, last });
                self.keeper.pause_for_newer_key().await?;
                bucket.put(&name, keys.seal(&name, &blocks)?).await?;
            }
        }
        self.measured = self.measured.map(|(when, since)| (when, since + bytes));
        self.shipped.send_modify(|shipped| (shipped.next, shipped.bytes) = (next, shipped.bytes + bytes));
        let mut status = self.keeper.status.lock();
        status.log_time = at.or(status.log_time);
        Ok(next)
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

    async fn append(&mut self, folder: PathBuf, first: u64, blocks: Vec<u8>) -> anyhow::Result<()> {
        let (open, start) =
            (self.segment.take(), segment_start(&self.series.cluster, self.keeper.backups.env.clock.wall()));
        self.segment = blocking(move || {
            let (mut segment, start) = match open {
                Some(segment) => (segment, &[][..]),
                None => {
                    let path = directory::segment(&folder, first);
                    (Segment { file: directory::create(&path)?, path, bytes: 0 }, &start[..])
                }
            };
            segment.bytes += blocks.len() as u64;
            let is_full = segment.bytes >= SEGMENT_BYTES;
            let written = segment.file.write_all(start).and_then(|()| segment.file.write_all(&blocks));
            let synced = written.and_then(|()| if is_full { segment.file.sync_data() } else { Ok(()) });
            synced.with_context(|| segment.path.display().to_string())?;
            anyhow::Ok((!is_full).then_some(segment))
        })
        .await?;
        Ok(())
    }
}
