//! Counts a Job's pods: those in its status, and those that have finished since.

use std::cmp::max_by_key;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::BURST;
use super::indexes::Indexes;
use super::outcome::Outcome;
use super::pods::{self, Verdict};
use crate::objects::batch::{Job, JobStatus};
use crate::objects::{Pod, Projected};

pub(super) struct Tally<'a> {
    pub(super) job: &'a Job,
    pub(super) pods: &'a [Arc<Pod>],
    pub(super) active: Vec<Arc<Pod>>,
    pub(super) terminating: usize,
    pub(super) succeeded: usize,
    pub(super) failed: usize,
    pub(super) completed_indexes: Indexes,
    pub(super) failed_indexes: Indexes,
    /// The last failed pod of each index that waits for a replacement. It keeps its finalizer until the replacement exists,
    /// because its annotations are the only record of the index's failures.
    pub(super) awaiting_replacement: BTreeMap<usize, &'a Pod>,
}

impl<'a> Tally<'a> {
    pub(super) fn of(job: &'a Job, observed: &'a [Arc<Pod>]) -> Self {
        let uncounted = &job.status.uncounted_terminated_pods;
        let recorded = recorded(job);
        let mut tally = Self {
            job,
            pods: observed,
            active: observed.iter().filter(|pod| pod.is_active()).cloned().collect(),
            terminating: observed.iter().filter(|pod| pods::is_terminating(pod)).count(),
            succeeded: job.status.succeeded + uncounted.succeeded.len(),
            failed: job.status.failed + uncounted.failed.len(),
            completed_indexes: Indexes::default(),
            failed_indexes: Indexes::default(),
            awaiting_replacement: BTreeMap::new(),
        };
        for pod in observed.iter().filter(|pod| pods::is_tracked(pod) && !recorded.contains(pod.uid())) {
            tally.succeeded += usize::from(pods::has_succeeded(pod));
            tally.failed += usize::from(pods::has_failed(job, pod) && counts_as_failure(job, pod));
        }
        tally.succeeded += usize::from(tally.succeeded > 0 && quorate_env::bugs::happens("job-counts-twice"));
        if job.is_indexed() {
            tally.count_indexes();
        }
        tally
    }

    fn count_indexes(&mut self) {
        let (job, observed) = (self.job, self.pods);
        let completions = job.spec.completions.unwrap_or(0);
        let tracked = observed.iter().filter(|pod| pods::is_tracked(pod));
        let indexed: Vec<(usize, &Pod)> = tracked.filter_map(|pod| Some((pods::index(job, pod)?, &**pod))).collect();
        let failed_before = Indexes::parse(job.status.failed_indexes.as_deref().unwrap_or_default(), completions);
        let successes =
            indexed.iter().filter(|(index, pod)| pods::has_succeeded(pod) && !failed_before.contains(*index));
        self.completed_indexes = Indexes::parse(&job.status.completed_indexes, completions)
            .with(successes.map(|(index, _)| *index).collect());
        self.succeeded = self.completed_indexes.count();

        let Some(limit) = job.spec.backoff_limit_per_index else { return };
        let mut failures = indexed;
        failures.retain(|(index, pod)| pods::has_failed(job, pod) && !self.completed_indexes.contains(*index));
        let fails_index = |pod: &Pod| match pods::verdict(job, pod) {
            Verdict::FailIndex => true,
            Verdict::Ignore => false,
            Verdict::Count | Verdict::FailJob(_) => pods::counted_failures(pod) >= limit,
        };
        self.failed_indexes =
            failed_before.with(failures.iter().filter(|(_, pod)| fails_index(pod)).map(|(index, _)| *index).collect());
        let running: BTreeSet<usize> = self.active.iter().filter_map(|pod| pods::index(job, pod)).collect();
        for (index, pod) in failures {
            if !self.failed_indexes.contains(index) && !running.contains(&index) {
                let last = self.awaiting_replacement.entry(index).or_insert(pod);
                *last = max_by_key(*last, pod, |pod| (pods::earlier_failures(pod), pods::finished_at(pod)));
            }
        }
    }

    /// Writes the counts into `status`. Returns the pods whose finalizer may be removed once that status is stored.
    pub(super) fn record(&self, status: &mut JobStatus, outcome: Option<&Outcome>) -> Vec<Arc<Pod>> {
        let job = self.job;
        status.active = self.active.len();
        status.ready = Some(self.active.iter().filter(|pod| pod.is_ready()).count());
        status.terminating = Some(self.terminating);

        let tracked = self.pods.iter().filter(|pod| pods::is_tracked(pod));
        let tracked_uids: BTreeSet<&str> = tracked.clone().map(|pod| pod.uid()).collect();
        let uncounted = &mut status.uncounted_terminated_pods;
        for (uids, counter) in
            [(&mut uncounted.succeeded, &mut status.succeeded), (&mut uncounted.failed, &mut status.failed)]
        {
            *counter += uids.extract_if(.., |uid| !tracked_uids.contains(uid.as_str())).count();
        }

        let recorded = recorded(job);
        let (mut released, new): (Vec<Arc<Pod>>, Vec<Arc<Pod>>) =
            tracked.cloned().partition(|pod| recorded.contains(pod.uid()));
        let ends = outcome.is_some() || job.is_deleting();
        let room = BURST.saturating_sub(released.len());
        for pod in new.into_iter().filter(|pod| ends || self.is_done(pod)).take(room) {
            if pods::has_succeeded(&pod) {
                uncounted.succeeded.extend((!job.is_indexed()).then(|| pod.uid().to_owned()));
            } else if (pods::has_failed(job, &pod) || outcome.is_some_and(|outcome| !outcome.success))
                && counts_as_failure(job, &pod)
            {
                uncounted.failed.push(pod.uid().to_owned());
            }
            released.push(pod);
        }

        if job.is_indexed() {
            status.succeeded = self.succeeded;
            status.completed_indexes = self.completed_indexes.to_string();
            status.failed_indexes = job.spec.backoff_limit_per_index.map(|_| self.failed_indexes.to_string());
        }
        released
    }

    fn is_done(&self, pod: &Pod) -> bool {
        let waiting = pods::index(self.job, pod).and_then(|index| self.awaiting_replacement.get(&index));
        pods::has_succeeded(pod)
            || (pods::has_failed(self.job, pod) && waiting.is_none_or(|last| last.uid() != pod.uid()))
    }
}

fn recorded(job: &Job) -> BTreeSet<&str> {
    let uncounted = &job.status.uncounted_terminated_pods;
    uncounted.succeeded.iter().chain(&uncounted.failed).map(String::as_str).collect()
}

fn counts_as_failure(job: &Job, pod: &Pod) -> bool {
    (!job.is_indexed() || pods::index(job, pod).is_some()) && pods::verdict(job, pod) != Verdict::Ignore
}
