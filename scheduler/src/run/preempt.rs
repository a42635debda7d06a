//! Carries out a preemption: mark and delete the victims, then nominate the node.
//!
//! The nomination keeps the freed room from pods of equal or lower priority, and survives a change of leader in the pod's status.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_reflector::client::{Client, Error, Request};
use serde_json::{Value, json};

use super::report::Reporter;
use super::{Done, Scheduler};
use crate::api::{self, PODS};
use crate::filter::RuleSet;
use crate::pod::{PodInfo, PodKey};
use crate::preemption::{self, Plan};
use crate::preemption_state::Budget;

/// For all requests of one preemption together.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Requests of one gang's preemption that are in flight at once.
const GANG_REQUESTS: usize = 32;

/// What the watches report beside the public [`super::Cause`].
#[derive(Debug)]
pub(super) enum Observed {
    Pod {
        key: PodKey,
        started: Option<Timestamp>,
        nominated: Option<String>,
        group: Option<String>,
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
        let group = pod["spec"]["schedulingGroup"]["podGroupName"].as_str().map(str::to_owned);
        Self::Pod { key, started, nominated: text("nominatedNodeName").map(str::to_owned), group }
    }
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
            Observed::Pod { key, started, nominated, group } => {
                // After the first decision, changes of the field are this scheduler's own writes, and may be older than its memory.
                if let (Some(node), Some(pod), 0) = (nominated, self.pending.get(&key), self.sequence) {
                    state.nominate(pod, &node);
                }
                state.started.extend(started.map(|time| (key.clone(), time)));
                if let Some(group) = group {
                    self.observe_member(&key, group);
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
            self.wake(RuleSet::FREED);
        }
    }

    /// For a pod that fits nowhere. `would_help` is false where the diagnosis has ruled preemption out.
    pub(super) fn preempt(
        &mut self,
        pod: &PodInfo,
        attempts: u32,
        would_help: bool,
    ) -> Option<BoxFuture<'static, Done>> {
        if preemption::is_waiting(&self.view, pod) {
            return None;
        }
        let client = self.client.clone();
        let companions = |victim: &PodKey| self.gangs.companions(victim);
        let plan =
            would_help.then(|| preemption::select_victims(&self.view, pod, self.sequence, &companions)).flatten();
        let Some(Plan { node, victims: keys, .. }) = plan else {
            self.view.preemption.nomination(&pod.key)?;
            self.withdraw_nomination(&pod.key);
            let pod = pod.clone();
            return Some(self.limited(async move { nominate(&client, &pod, None).await }, None));
        };
        let keys = self.with_companions(keys, pod.priority);
        let victims = keys.iter().filter_map(|key| self.view.placed(key));
        let victims: Vec<PodInfo> =
            victims.filter(|victim| !self.view.preemption.is_leaving(victim)).cloned().collect();
        let displaced = self.view.preemption.nominees(&node).filter(|nominee| nominee.priority < pod.priority);
        let displaced: Vec<PodInfo> = displaced.cloned().collect();
        for nominee in &displaced {
            self.withdraw_nomination(&nominee.key);
        }
        for victim in &victims {
            self.view.preemption.mark_victim(victim);
        }
        self.view.preemption.nominate(pod, &node);
        tracing::info!(pod = %pod.key.1, namespace = %pod.key.0, node, victims = victims.len(), "preempting");
        let failed =
            Failed { pod: pod.clone(), attempts, victims: victims.iter().map(|victim| victim.key.clone()).collect() };
        let (pod, reporter, now) = (pod.clone(), self.reporter.clone(), self.env.clock.wall());
        let work = async move {
            let evictions = victims.iter().map(|victim| evict(&client, &reporter, victim, &pod, now));
            futures::future::try_join_all(evictions).await?;
            nominate(&client, &pod, Some(&node)).await?;
            for nominee in &displaced {
                nominate(&client, nominee, None).await?;
            }
            Ok(())
        };
        Some(self.limited(work, Some(failed)))
    }

    /// `placements` are the members with their nominated nodes; `dropped` have lost their nominations.
    pub(super) fn evict_for_gang(
        &self,
        victims: Vec<PodInfo>,
        placements: Vec<PodInfo>,
        dropped: Vec<PodInfo>,
        attempts: u32,
    ) -> BoxFuture<'static, Done> {
        let keys = victims.iter().map(|victim| victim.key.clone()).collect();
        let failed = placements.first().map(|pod| Failed { pod: pod.clone(), attempts, victims: keys });
        let (client, reporter, now) = (self.client.clone(), self.reporter.clone(), self.env.clock.wall());
        let work = async move {
            for some in victims.chunks(GANG_REQUESTS) {
                let evictions = some.iter().map(|victim| evict(&client, &reporter, victim, &placements[0], now));
                futures::future::try_join_all(evictions).await?;
            }
            for some in placements.chunks(GANG_REQUESTS) {
                futures::future::try_join_all(some.iter().map(|pod| nominate(&client, pod, Some(&pod.node_name))))
                    .await?;
            }
            for pod in &dropped {
                nominate(&client, pod, None).await?;
            }
            Ok(())
        };
        self.limited(work, failed)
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
            self.view.preemption.victims.remove(victim);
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
    let condition = json!({
        "type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler",
        "message": format!("{}: preempting to accommodate a higher priority pod", preemptor.scheduler_name),
        "lastTransitionTime": now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
    });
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
