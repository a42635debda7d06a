//! Answers queries about the past from a member's local backups.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use jiff::Timestamp;
use quorate_env::blocking;
use quorate_raft_store::Consistency;
use quorate_raft_store::backup::Until;

use super::Backups;
use crate::query::{Entry, Query, When, append_series};
use crate::repository::{Listed, Repository};
use crate::scratch::{Job, ScratchDir};

/// One runs, and the others wait.
pub(super) const MAX_QUERIES: usize = 4;
/// How long a query waits for the latest writes to reach the backups.
const COPY_LIMIT: Duration = Duration::from_secs(5);
/// A query about changes replays at most so many series, the latest ones.
const MAX_SERIES: usize = 8;

#[derive(Debug)]
pub struct Past {
    /// The time that was asked for, or the later one at which the backups or the kept changes begin.
    pub from: Timestamp,
    pub entries: Vec<Entry>,
    /// Older changes were left out, since there were too many.
    is_cut: bool,
}

impl Backups {
    pub async fn query(self: Arc<Self>, query: Query) -> anyhow::Result<Past> {
        let time = query.when.time();
        ensure!(self.config.disk_percent > 0, "this member keeps no local backups (--backup-disk-percent is 0)");
        ensure!(time <= self.env.clock.wall(), "{time} is in the future");
        let _place = self.queries.try_acquire().context("other requests are reading the backups; try again later")?;
        let _turn = self.querying.lock().await;
        self.store.confirm(Consistency::Linearizable).await?;
        let (end, mut copied) = (self.store.committed_log().end, self.copied.subscribe());
        let copied = async { copied.wait_for(|next| *next >= end).await.is_ok() };
        let is_current = self.env.clock.timeout(COPY_LIMIT, copied).await == Ok(true);
        let repository = Repository::directory(self.root());
        let (all, cluster) = (repository.list().await?, self.store.status().cluster_id);
        let last = all.last().filter(|last| Some(last.latest.cluster()) == cluster.as_deref());
        let last = last.context("this member has no backups yet; `quorate status` says why")?;

        // A series may be that of the cluster from which this one was restored.
        let covering = all.iter().rposition(|series| series.first().position.taken_at <= time);
        match query.when {
            When::Since(_) => {
                ensure!(is_current, "this member's backups lack the latest writes; `quorate status` says why");
                let first = covering.unwrap_or_default().max(all.len().saturating_sub(MAX_SERIES));
                self.replay_all(&all[first..all.len() - 1], last, &query).await
            }
            // The log has all writes up to now, however long ago the last one was.
            When::At(_) if is_current && last.latest.position.taken_at <= time => {
                self.replay(last, Until::End, query).await
            }
            When::At(_) => {
                let begin = all[0].first().position.taken_at;
                let covering = covering
                    .with_context(|| format!("the backups begin at {begin}, after the point that was asked for"))?;
                self.replay(&all[covering], Until::Time(time), query).await
            }
        }
    }

    /// Goes back from the last series for as long as the earlier ones can be read.
    async fn replay_all(self: &Arc<Self>, earlier: &[Listed], last: &Listed, query: &Query) -> anyhow::Result<Past> {
        let mut past = self.replay(last, Until::End, query.clone()).await?;
        let mut begin = last.first().position.revision;

        for series in earlier.iter().rev() {
            if past.is_cut {
                break;
            }
            match self.replay(series, Until::End, query.clone()).await {
                Ok(mut before) => {
                    past = blocking(move || append_series(&mut before.entries, past.entries, begin).map(|()| before))
                        .await?;
                    begin = series.first().position.revision;
                }
                Err(error) => {
                    tracing::warn!("the history before {} cannot be read: {error:#}", past.from);
                    break;
                }
            }
        }
        Ok(past)
    }

    async fn replay(self: &Arc<Self>, series: &Listed, until: Until, query: Query) -> anyhow::Result<Past> {
        let repository = Repository::directory(self.root());
        let from = query.when.time().max(series.first().position.taken_at);
        let start = series.backups().rfind(|backup| backup.position.taken_at <= from).unwrap_or(&series.latest);
        let log = repository.0.log_from(&start.series, start.position.index).await?;
        // History is compacted during a replay, so a long log does not add up.
        let bytes = start.bytes + log.iter().map(|file| file.bytes).sum::<u64>().min(series.latest.bytes);
        let (path, keys) = (self.scratch_path().join("query"), self.local_keys().await?);
        let scratch = blocking(move || ScratchDir::for_restore(path, bytes)).await?;
        let found = repository.prepare_from(series, Until::Time(from), until, &keys, scratch.path()).await?;
        let job = Job {
            snapshot: found.snapshot,
            sha256: found.sha256,
            log: found.log.folder,
            through: found.log.through,
            scratch: scratch.path().to_owned(),
            secrets: keys.secrets,
            query: Some(query),
        };
        let (_digest, found) = job.run(&self.env.clock).await?;
        blocking(move || {
            let cut_at = found.cut_at.map(Timestamp::from_second).transpose()?;
            Ok(Past { from: cut_at.unwrap_or(from), entries: found.open(scratch.path())?, is_cut: cut_at.is_some() })
        })
        .await
    }
}
