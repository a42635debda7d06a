//! Tests and reports a member whose work does not complete.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_env::Clock;

use super::readiness::Readiness;
use crate::cluster::commit::Committer;
use crate::cluster::members::{MEET_EVERY, Members};
use crate::cluster::peer::probe::{PADDING, Prober};
use crate::metrics::Metrics;
use crate::model::{Compare, Transaction};

const RETRY_WRITE_EVERY: Duration = Duration::from_millis(250);

/// See the module.
pub(crate) struct Diagnosis {
    pub(crate) prober: Prober,
    pub(crate) committer: Committer,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) members: Arc<Members>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) clock: Clock,
}

impl Diagnosis {
    pub(crate) async fn run(self) {
        tokio::join!(self.retry_writes(), self.report());
    }

    /// Clients leave a member whose writes fail, so it needs a write of its own to show that it has recovered. That one
    /// changes nothing, and is large enough to fail on a path that drops large packets.
    async fn retry_writes(&self) {
        let progress = &self.prober.elections.progress;
        let compares = vec![Compare::Absent { key: PADDING.clone() }];
        let write = Transaction { compares, ..Transaction::default() };

        loop {
            self.clock.sleep(RETRY_WRITE_EVERY).await;
            let is_abandoned = progress.writes.is_waiting() && self.metrics.pending.get() == 0;
            if is_abandoned && progress.findings().writes >= RETRY_WRITE_EVERY {
                let _counted_by_the_committer = self.committer.commit(&write).await;
            }
        }
    }

    /// Logs each change of readiness, and probes the other members while this one is not ready.
    async fn report(&self) {
        let mut logged = None;
        loop {
            self.clock.sleep(MEET_EVERY).await;
            let is_api_unreachable = self.members.unreachable_apis().contains(&self.members.own().id);
            self.prober.elections.progress.is_api_unreachable.store(is_api_unreachable, Ordering::Relaxed);

            let problem = self.readiness.problem();
            match problem {
                _ if problem == logged => {}
                Some(problem) => tracing::warn!("this member is not ready: {problem}"),
                None => tracing::info!("this member is ready"),
            }
            logged = problem;

            let mut failed = Vec::new();
            if problem.is_some() {
                let reachable = self.prober.reachable(self.prober.elections.stall_limits().probe()).await;
                failed.extend(self.members.alive().iter().map(|member| member.id).filter(|id| !reachable.contains(id)));
            }
            self.members.update_own(|own| own.failed_probes = failed);
        }
    }
}
