//! Carries out a preemption: try the binding as a dry run, nominate the nodes, then mark and delete the victims.
//!
//! The nomination keeps the freed room from pods of equal or lower priority, and survives a change of leader in the pod's status.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use jiff::Timestamp;
use quorate_api::condition;
use quorate_reflector::client::{Client, Error, Request};
use serde_json::{Value, json};

use super::report::Reporter;
use super::{Done, Scheduler, bind};
use crate::api::{self, PODS};
use crate::filter::FilterSet;
use crate::gang::{Lifetime, Member};
use crate::planner::{self, Choose, Claim, Plan};
use crate::pod::{PodInfo, PodKey};
use crate::preemption;
use crate::preemption_state::Budget;
use crate::schedule::{Decision, Diagnosis};
use crate::victims::Policy;

/// For all requests of one preemption together.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Requests of one preemption that are in flight at once.
const REQUESTS: usize = 32;

/// What the watches report beside [`super::Change`].
#[derive(Debug)]
pub(super) enum Observed {
    Pod {
        key: PodKey,
        started: Option<Timestamp>,
        nominated: Option<String>,
        lifetime: Option<Lifetime>,
        /// The name of its PodGroup.
        group: Option<(String, Member)>,
        has_succeeded: bool,
    },
    Groups(super::gang::Update),
    /// A node's images and their sizes, which [`crate::node::NodeInfo`] has no field for.
    Images(Vec<(String, i64)>),
    Budget(PodKey, Option<Budget>),
    Budgets(BTreeMap<PodKey, Budget>),
}

impl Observed {
    pub(super) fn images(node: &Value) -> Self {
        let images = node["status"]["images"].as_array().into_iter().flatten();
        let sizes = images.flat_map(|image| {
            let names = image["names"].as_array().into_iter().flatten();
            names.filter_map(|name| Some((name.as_str()?.to_owned(), image["sizeBytes"].as_i64()?)))
        });
        Self::Images(sizes.collect())
    }

    pub(super) fn pod(key: PodKey, pod: &Value) -> Self {
        let text = |field: &str| pod["status"][field].as_str().filter(|text| !text.is_empty());
        let started = text("startTime").and_then(|time| time.parse().ok());
        let group = pod["spec"]["schedulingGroup"]["podGroupName"].as_str();
        Self::Pod {
            key,
            started,
            nominated: text("nominatedNodeName").map(str::to_owned),
            lifetime: Lifetime::from_json(pod).filter(|_| !matches!(text("phase"), Some("Succeeded" | "Failed"))),
            group: group.map(|name| (name.to_owned(), Member::from_json(pod))),
            has_succeeded: text("phase") == Some("Succeeded"),
        }
    }
}

/// A plan whose nodes are held in memory, and whose victims still run.
pub(super) struct Preemption {
    plan: Plan,
    /// Pods that have lost their nominations.
    dropped: Vec<PodInfo>,
    attempts: u32,
}

/// A preemption whose victims could not all be deleted.
pub(super) struct Failed {
    pod: PodInfo,
    attempts: u32,
    victims: Vec<PodKey>,
}

impl Scheduler {
    pub(super) fn observe_for_preemption(&mut self, observed: Observed) {
        let state = &mut self.view.preemption;
        match observed {
            Observed::Pod { key, started, nominated, lifetime, group, has_succeeded } => {
                // After the first decision, changes of the field are this scheduler's own writes, and may be older than its memory.
                if let (Some(node), Some(pod), 0) = (nominated, self.pending.get(&key), self.sequence) {
                    state.nominate(pod, &node);
                }
                state.started.extend(started.map(|time| (key.clone(), time)));
                match lifetime {
                    Some(lifetime) => state.lifetimes.insert(key.clone(), lifetime),
                    None => state.lifetimes.remove(&key),
                };
                if let Some((group, member)) = group {
                    self.observe_member(&key, group, member, has_succeeded);
                }
            }
            Observed::Images(sizes) => {
                for (image, bytes) in sizes {
                    self.view.put_image_size(&image, bytes);
                }
            }
            Observed::Groups(update) => self.observe_groups(update),
            Observed::Budget(key, Some(budget)) => drop(state.budgets.insert(key, budget)),
            Observed::Budget(key, None) => drop(state.budgets.remove(&key)),
            Observed::Budgets(all) => (state.budgets, self.awaits_budgets) = (all, false),
        }
    }

    pub(super) fn withdraw_nomination(&mut self, key: &PodKey) {
        if self.view.preemption.withdraw(key) {
            self.wake(FilterSet::FREED);
        }
        self.stop_collecting_for(key);
    }

    /// For a pod that fits nowhere.
    pub(super) fn preempt(
        &mut self,
        pod: &PodInfo,
        attempts: u32,
        diagnosis: &Diagnosis,
    ) -> Option<BoxFuture<'static, Done>> {
        if preemption::is_waiting(&self.view, pod) || self.tenancy.is_promised(&pod.key) {
            return None;
        }
        let members = std::slice::from_ref(pod);
        // The diagnosis has a word on preemption only where that would not help, but it looks at one node at a time.
        let mut choose = |_: &_, _: &_| Decision::Unschedulable(diagnosis.clone());
        let plan = if pod.awaits_devices() && diagnosis.obstacle.is_none() && self.view.devices.span_nodes() {
            Some(self.plan_preemption(&Claim::all_of(members), None))
        } else {
            diagnosis.preemption.is_none().then(|| self.plan_preemption(&Claim::all_of(members), Some(&mut choose)))
        };
        self.carry_out(members, plan.flatten().unwrap_or_default(), attempts)
    }

    /// Members are placed by their profile, unless `choose` is given.
    pub(super) fn plan_preemption(&mut self, claim: &Claim<'_>, choose: Option<Choose<'_>>) -> Option<Plan> {
        let Self { view, sequence, gangs, profiles, tenancy, .. } = self;
        let pod = claim.members.iter().find(|pod| !pod.never_preempts).filter(|pod| tenancy.may_displace(pod))?;
        let earlier = Arc::clone(&view.preemption.victims);
        let rank = |other: &PodInfo| {
            preemption::rank(pod, other, other.deleting || earlier.contains(&other.key))
                .filter(|_| !tenancy.shields(other, pod))
        };
        let gangs = &*gangs;
        let companions = |victim: &PodKey| gangs.companions(victim);
        let policy = Policy { rank: &rank, companions: &companions, spends_budgets: true, quota: None };
        match choose {
            Some(choose) => planner::plan(view, claim, choose, Some(&policy)).ok(),
            None => planner::plan(view, claim, &mut super::gang::by_profile(profiles, sequence), Some(&policy)).ok(),
        }
    }

    /// Holds the plan's nodes, and evicts its victims if admission would let the bindings pass. The members that it does not
    /// place lose their nominations.
    pub(super) fn carry_out(
        &mut self,
        members: &[PodInfo],
        plan: Plan,
        attempts: u32,
    ) -> Option<BoxFuture<'static, Done>> {
        let is_dropped = |pod: &&PodInfo| {
            self.view.preemption.nomination(&pod.key).is_some()
                && !plan.placements.iter().any(|placed| placed.key == pod.key)
        };
        let dropped: Vec<PodInfo> = members.iter().filter(is_dropped).cloned().collect();
        for pod in &dropped {
            self.withdraw_nomination(&pod.key);
        }
        for victim in &plan.victims {
            self.view.preemption.mark_victim(victim);
        }
        for placed in &plan.placements {
            if self.view.preemption.nomination(&placed.key) != Some(&placed.node_name) {
                self.withdraw_nomination(&placed.key);
            }
            self.view.preemption.nominate(&PodInfo { node_name: String::new(), ..placed.clone() }, &placed.node_name);
        }
        let preemption = Preemption { plan, dropped, attempts };
        if preemption.plan.victims.is_empty() {
            return self.evict_for(preemption);
        }
        let client = self.client.clone();
        Some(Box::pin(async move {
            let outcome = bind::dry_run(&client, &preemption.plan.placements).await;
            Done::Tried(Box::new(preemption), outcome)
        }))
    }

    pub(super) fn settle_dry_run(
        &mut self,
        preemption: Preemption,
        outcome: Result<(), String>,
    ) -> Option<BoxFuture<'static, Done>> {
        let Preemption { plan: Plan { placements, victims }, attempts, .. } = &preemption;
        let is_nominated = |pod: &PodInfo| self.view.preemption.nomination(&pod.key) == Some(&pod.node_name);
        if outcome.is_ok() && placements.iter().all(is_nominated) {
            return self.evict_for(preemption);
        }
        let waiting: Vec<&PodInfo> = placements.iter().filter(|pod| is_nominated(pod)).collect();
        for pod in waiting {
            self.withdraw_nomination(&pod.key);
            if let (Err(why), Some(pending)) = (&outcome, self.pending.get(&pod.key)) {
                self.reporter.unschedulable(pending, why);
            }
        }
        let victims = victims.iter().map(|victim| victim.key.clone()).collect();
        self.settle_preemption(Failed { pod: placements.first()?.clone(), attempts: *attempts, victims });
        None
    }

    fn evict_for(&mut self, preemption: Preemption) -> Option<BoxFuture<'static, Done>> {
        let Preemption { plan: Plan { placements, victims }, mut dropped, attempts } = preemption;
        for placed in &placements {
            let others = self.view.preemption.nominated(&placed.node_name);
            for lower in others.filter(|other| other.priority < placed.priority).cloned().collect::<Vec<_>>() {
                self.withdraw_nomination(&lower.key);
                dropped.push(lower);
            }
        }
        if placements.is_empty() && dropped.is_empty() {
            return None;
        }
        for victim in &victims {
            self.gangs.report_disruption(&victim.key);
        }
        let keys = victims.iter().map(|victim| victim.key.clone()).collect();
        let failed = placements.first().map(|pod| Failed { pod: pod.clone(), attempts, victims: keys });
        if let Some(PodInfo { key: (namespace, pod), node_name: node, .. }) = placements.first() {
            tracing::info!(pod, namespace, node, victims = victims.len(), "preempting");
        }
        let (client, reporter, now) = (self.client.clone(), self.reporter.clone(), self.env.clock.wall());
        let work = async move {
            for some in placements.chunks(REQUESTS) {
                try_join_all(some.iter().map(|pod| nominate(&client, pod, Some(&pod.node_name)))).await?;
            }
            for some in victims.chunks(REQUESTS) {
                try_join_all(some.iter().map(|victim| evict(&client, &reporter, victim, &placements[0], now))).await?;
            }
            for pod in &dropped {
                nominate(&client, pod, None).await?;
            }
            Ok(())
        };
        Some(self.limited(work, failed))
    }

    fn limited(
        &self,
        work: impl Future<Output = Result<(), Error>> + Send + 'static,
        failed: Option<Failed>,
    ) -> BoxFuture<'static, Done> {
        let clock = self.env.clock.clone();
        Box::pin(async move {
            match clock.timeout(TIMEOUT, work).await {
                Ok(Ok(())) => Done::Preempted(None),
                outcome => {
                    tracing::warn!(?outcome, "a preemption failed and will be retried");
                    Done::Preempted(failed.map(Box::new))
                }
            }
        })
    }

    pub(super) fn settle_preemption(&mut self, Failed { pod, attempts, victims }: Failed) {
        for victim in &victims {
            self.view.preemption.spare(victim);
        }
        if self.pending.get(&pod.key).is_some_and(|known| known.uid == pod.uid) && !self.assumed.contains_key(&pod.key)
        {
            self.queue.put_backoff(pod.key, pod.priority, attempts, self.env.clock.now());
        }
    }
}

/// A preemption deletes without asking the eviction API: budgets guide the choice of victims, but cannot block it.
async fn evict(
    client: &Client,
    reporter: &Reporter,
    victim: &PodInfo,
    preemptor: &PodInfo,
    now: Timestamp,
) -> Result<(), Error> {
    let message = format!("{}: preempting to accommodate a higher priority pod", preemptor.scheduler_name);
    let condition = condition::new("DisruptionTarget", "True", "PreemptionByScheduler", &message, format!("{now:.0}"));
    patch_status(client, victim, json!({"conditions": [condition]})).await?;
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": victim.uid}});
    let deleted = client.request(&Request::delete(&PODS.path(&victim.key.0, &victim.key.1), &options)).await;
    unless_moot(deleted.map(|_| reporter.preempted(victim, preemptor)))
}

async fn nominate(client: &Client, pod: &PodInfo, node: Option<&str>) -> Result<(), Error> {
    patch_status(client, pod, json!({"nominatedNodeName": node})).await
}

async fn patch_status(client: &Client, pod: &PodInfo, status: Value) -> Result<(), Error> {
    let patch = json!({"metadata": {"uid": pod.uid}, "status": status});
    unless_moot(api::patch_status(client, &PODS, &pod.key, &patch).await.map(drop))
}

/// The pod is gone (404), is another one of that name (409, 422), or has been bound meanwhile (422).
fn unless_moot(outcome: Result<(), Error>) -> Result<(), Error> {
    outcome.or_else(|error| if matches!(error.code(), Some(404 | 409 | 422)) { Ok(()) } else { Err(error) })
}
