//! Carries out a pool's reclaims, one claimant at a time: prove, try the evictions, nominate, evict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_api::condition;
use quorate_reflector::client::{Client, Error};
use quorate_reflector::events::Severity;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::WRITES_AT_ONCE;
use super::foreign::{BIND_LIMIT, REST};
use super::limits::{Budget, over_budget};
use super::memory::Memory;
use super::model::{DOOMED, Pod, Spec};
use super::plan::{self, Plan};
use super::units::{Observed, Outlook, Pods, Unit};
use crate::api::{self, PODS, Subject};
use crate::gang::Rules;
use crate::link::{Link, Verdict};
use crate::pod::PodKey;

/// Questions to the planner, per pool and round.
const CLAIMS_PER_ROUND: usize = 32;
const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// One round of one pool.
pub(super) struct Round<'a> {
    pub(super) client: &'a Client,
    pub(super) link: &'a Link,
    /// The names of the built-in scheduler.
    pub(super) schedulers: &'a [String],
    pub(super) pool: &'a str,
    pub(super) spec: &'a Spec,
    pub(super) pods: &'a [Pods],
    pub(super) groups: &'a [BTreeMap<String, Rules>],
    pub(super) budgets: &'a [Arc<Budget>],
    pub(super) memory: &'a mut Memory,
    pub(super) now: Instant,
    /// In this round, so `budgets` do not show them.
    pub(super) evicted: Pods,
}

impl Round<'_> {
    /// The plan after the reclaims, and whether more are due at once.
    pub(super) async fn run(mut self) -> (Plan, bool) {
        self.memory.refresh(self.pods, self.now);
        if !self.memory.foreign.is_empty() {
            for pod in self.pods.iter().flatten().filter(|pod| !pod.bound) {
                self.record_reclaims(pod).await;
            }
        }
        for _ in 0..CLAIMS_PER_ROUND {
            let plan = self.plan();
            if !plan.doomed.is_empty() {
                self.evict(plan.doomed, "the rest of its PodGroup was evicted").await;
                continue;
            }
            let Some(claimant) = self.memory.next_claimant(&plan, self.now) else { return (plan, false) };
            if self.is_overdue(&plan, claimant) {
                self.abandon(claimant).await;
                continue;
            }
            let asked = self.link.ask(self.memory.foreign.limit(plan.reclaim(self.spec, claimant)));
            let Ok(Some(verdict)) = self.client.env().clock.timeout(ANSWER_LIMIT, asked).await else {
                return (plan, false);
            };
            if let Some(outlook) = self.follow(claimant, verdict).await {
                self.memory.note_verdict(&plan, claimant, outlook, self.now);
            }
        }
        (self.plan(), true)
    }

    fn plan(&self) -> Plan {
        let (Self { pods, groups, memory, .. }, now) = (self, self.client.env().clock.wall().as_second());
        let protected = &memory.protected.keys().cloned().collect();
        let observed = Observed { pods, groups, evicted: &memory.evicted, protected, outlooks: &memory.outlooks, now };
        plan::plan(self.pool, self.spec, &observed)
    }

    /// The name of the claimant's scheduler, unless that is the built-in one.
    fn other_scheduler<'a>(&self, claimant: &'a Unit) -> Option<&'a String> {
        let mut names = claimant.pods.iter().filter_map(|pod| Some(&pod.placement.as_ref()?.scheduler_name));
        names.find(|name| !self.schedulers.contains(name))
    }

    fn is_overdue(&mut self, plan: &Plan, claimant: &Unit) -> bool {
        let uid = &claimant.pods[0].uid;
        claimant.outlook == Outlook::Promised
            && !self.memory.foreign.is_empty()
            && self.memory.foreign.is_overdue(uid, plan.admitted.iter().any(|pod| pod.uid == *uid), self.now)
    }

    async fn abandon(&mut self, claimant: &Unit) {
        self.memory.abandon(claimant, self.now);
        self.nominate(&claimant.pods, &BTreeMap::new()).await;
        let (pod, scheduler) = (&claimant.pods[0], self.other_scheduler(claimant).map_or("", String::as_str));
        let next = if self.memory.foreign.may_evict(&pod.uid) {
            format!("tries again in {} minutes", REST.as_secs() / 60)
        } else {
            "evicts no more pods for this one".to_owned()
        };
        let (pool, seconds) = (self.pool, BIND_LIMIT.as_secs());
        let why = format!(
            "Scheduler {scheduler} has not bound the pod within {seconds} s of a reclaim, so QuotaPool {pool} lends the capacity \
             again and {next}. Check that scheduler; a new pod can reclaim at once."
        );
        let event = Subject(PODS, &pod.key, &pod.uid).event(Severity::Warning, "ReclaimAbandoned", &why);
        api::record(self.client, event).await;
    }

    /// None if the claimant must be planned again, without victims that have turned out to be protected.
    async fn follow(&mut self, claimant: &Unit, verdict: Verdict) -> Option<Outlook> {
        let (nodes, keys) = match verdict {
            // With a deficit, only because the loop has bound it already.
            Verdict::Fits if claimant.deficit.iter().any(|amount| *amount > 0) => return Some(Outlook::Promised),
            Verdict::Fits => return Some(Outlook::Open),
            Verdict::Reserved { victims, .. } if victims.is_empty() => return Some(Outlook::Promised),
            Verdict::Reserved { nodes, victims } => (nodes, victims),
            Verdict::Blocked | Verdict::Unfit => {
                let nominated: Pods = claimant.pods.iter().filter(|pod| pod.nominated).cloned().collect();
                self.nominate(&nominated, &BTreeMap::new()).await;
                return Some(if verdict == Verdict::Unfit { Outlook::Unfit } else { Outlook::Blocked });
            }
        };
        let victims: Pods = self.pods.iter().flatten().filter(|pod| keys.contains(&pod.key)).cloned().collect();
        if !self.are_allowed(&victims).await {
            return None;
        }
        // This also finds a claimant that was deleted a moment ago.
        if !quorate_env::bugs::happens("reclaim-without-nomination") && !self.nominate(&claimant.pods, &nodes).await {
            return Some(Outlook::Blocked);
        }
        let (namespace, name) = &claimant.pods[0].key;
        tracing::info!(pool = self.pool, namespace, pod = name, victims = victims.len(), "reclaiming");
        let uid = &claimant.pods[0].uid;
        self.evict(victims.clone(), &format!("pod {uid} has the better claim")).await;
        if self.other_scheduler(claimant).is_some() {
            let is_complete = victims.iter().all(|pod| self.memory.evicted.contains(&pod.uid));
            let leaving =
                self.pods.iter().flatten().filter(|pod| pod.deleting || self.memory.evicted.contains(&pod.uid));
            let leaving = leaving.map(|pod| pod.uid.clone()).collect();
            self.memory.foreign.note_reclaim(uid, is_complete, leaving);
            self.record_reclaims(&claimant.pods[0]).await;
        }
        Some(Outlook::Promised)
    }

    /// For the next leader. A write that fails is repeated in the next round.
    async fn record_reclaims(&self, pod: &Pod) {
        let Some(condition) = self.memory.foreign.missing_condition(pod, self.client.now()) else { return };
        if let Err(error) = self.patch(pod, json!({"conditions": [condition]})).await {
            tracing::debug!(%error, namespace = pod.key.0, pod = pod.key.1, "cannot record the reclaims for a pod");
        }
    }

    /// Whether every eviction would be allowed, so that no pod is evicted for room that cannot be completed.
    async fn are_allowed(&mut self, victims: &[Arc<Pod>]) -> bool {
        let all: Pods = self.evicted.iter().chain(victims).cloned().collect();
        let mut refused = over_budget(&all, self.pods, self.budgets);
        refused.retain(|uid, _| !self.memory.evicted.contains(uid));
        // A budget that earlier evictions have overdrawn is no reason to spare pods that it does not cover.
        if victims.iter().any(|pod| refused.contains_key(&pod.uid)) {
            for (uid, why) in refused {
                self.memory.protect(uid, why, self.now);
            }
            return false;
        }
        let mut are_allowed = true;
        for some in victims.chunks(WRITES_AT_ONCE) {
            let tries: Vec<_> = some.iter().map(|pod| api::evict(self.client, &pod.key, &pod.uid, true)).collect();
            for (pod, answer) in some.iter().zip(join_all(tries).await) {
                if answer.is_err() {
                    are_allowed = false;
                    self.note(pod, answer);
                }
            }
        }
        are_allowed
    }

    /// Returns whether all writes succeeded. Other schedulers, and the next leader, read the field.
    async fn nominate(&self, pods: &[Arc<Pod>], nodes: &BTreeMap<PodKey, String>) -> bool {
        let mut is_written = true;
        for some in pods.chunks(WRITES_AT_ONCE) {
            let writes: Vec<_> =
                some.iter().map(|pod| self.patch(pod, json!({"nominatedNodeName": nodes.get(&pod.key)}))).collect();
            is_written &= join_all(writes).await.iter().all(Result::is_ok);
        }
        is_written
    }

    async fn patch(&self, pod: &Pod, status: Value) -> Result<Value, Error> {
        api::patch_status(self.client, &PODS, &pod.key, &json!({"metadata": {"uid": pod.uid}, "status": status})).await
    }

    /// Of each gang that goes whole, one pod is marked first and evicted last. If a request fails or the leader dies in
    /// between, a later round finds the mark and evicts the rest.
    async fn evict(&mut self, victims: Pods, cause: &str) {
        let group = |pod: &Pod| pod.group.as_ref().map(|(name, _)| (pod.key.0.clone(), name.clone()));
        let uids: BTreeSet<&String> = victims.iter().map(|pod| &pod.uid).collect();
        let stays = |pod: &&Arc<Pod>| {
            pod.bound && !pod.deleting && !uids.contains(&pod.uid) && !self.memory.evicted.contains(&pod.uid)
        };
        let in_part: BTreeSet<PodKey> = self.pods.iter().flatten().filter(stays).filter_map(|pod| group(pod)).collect();
        let mut gangs: BTreeMap<Option<PodKey>, Pods> = BTreeMap::new();
        for pod in victims {
            gangs.entry(group(&pod).filter(|group| !in_part.contains(group))).or_default().push(pod);
        }
        let message = format!("Evicted from QuotaPool {}: {cause}", self.pool);
        for (group, mut pods) in gangs {
            pods.sort_by_key(|pod| pod.doomed_until);
            let last = if group.is_some() && pods.len() > 1 { pods.pop() } else { None };
            if let Some(last) = last.as_ref().filter(|last| last.doomed_until.is_none()) {
                let mut mark = condition::bare(DOOMED, "True", self.client.now());
                mark["message"] = json!(message);
                if let Err(error) = self.patch(last, json!({"conditions": [mark]})).await {
                    tracing::warn!(%error, namespace = last.key.0, pod = last.key.1, "cannot mark a gang that is evicted");
                }
            }
            if self.evict_each(&pods, &message).await {
                self.evict_each(last.as_slice(), &message).await;
            }
        }
    }

    /// Returns whether none is left.
    async fn evict_each(&mut self, pods: &[Arc<Pod>], message: &str) -> bool {
        let client = self.client;
        for some in pods.chunks(WRITES_AT_ONCE) {
            let mut evictions = Vec::new();
            for pod in some {
                evictions.push(async move {
                    api::evict(client, &pod.key, &pod.uid, false).await?;
                    let event = Subject(PODS, &pod.key, &pod.uid).event(Severity::Normal, "QuotaReclaimed", message);
                    api::record(client, event).await;
                    Ok(())
                });
            }
            for (pod, answer) in some.iter().zip(join_all(evictions).await) {
                self.note(pod, answer);
            }
        }
        pods.iter().all(|pod| self.memory.evicted.contains(&pod.uid))
    }

    fn note(&mut self, pod: &Arc<Pod>, answer: Result<(), Error>) {
        match answer {
            Err(error) if !error.is_not_found() && !error.is_conflict() => {
                let why = format!("cannot evict pod {}/{}: {error}", pod.key.0, pod.key.1);
                self.memory.protect(pod.uid.clone(), why, self.now);
            }
            _ => {
                self.memory.evicted.insert(pod.uid.clone());
                self.evicted.push(Arc::clone(pod));
            }
        }
    }
}
