//! HorizontalPodAutoscalers: sets the replicas of any resource with a `scale` subresource from metrics.
//!
//! A pass reads the scale and the metrics through the API (`source`); the rest is pure. Each metric proposes a number of
//! replicas (`proposal`), the largest is damped by the stabilization windows and rate limits (`history`), and the result
//! becomes a write to the scale and a status (`decision`). On a hub, pods and metrics come from its `members`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_api::selector::LabelSelector;
use quorate_env::Env;

use self::decision::{Decision, Obstacle};
use self::history::History;
use self::members::{Clusters, Members};
use self::proposal::{Proposal, Workload};
use self::source::Source;
use super::scale::Scale;
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change, required_by};
use crate::kind::Kind;
use crate::objects::autoscaling::HorizontalPodAutoscaler;
use crate::objects::{Pod, Projected};
use crate::plan::Plan;
use crate::settings::{MemberClusters, Settings};

mod decision;
mod history;
mod members;
mod proposal;
mod source;

const ACCOUNT: &str = "horizontal-pod-autoscaler";
/// CPU usage is averaged since the previous evaluation, so a step in load takes full effect within two periods.
const PERIOD: Duration = Duration::from_secs(10);

pub(crate) struct Autoscaler {
    source: Source,
    member_clusters: Option<MemberClusters>,
    memory: Mutex<BTreeMap<ObjectKey, Memory>>,
}

/// What is kept of one autoscaler between passes. A new leader starts without it, and so waits a full window.
#[derive(Debug, Default)]
struct Memory {
    uid: String,
    /// The pods of its target.
    selector: Option<LabelSelector>,
    history: History,
}

impl std::fmt::Debug for Autoscaler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Autoscaler")
    }
}

impl Controller for Autoscaler {
    fn name(&self) -> &'static str {
        "horizontalpodautoscaler"
    }

    fn account(&self) -> &'static str {
        ACCOUNT
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::HorizontalPodAutoscaler, key)
    }

    fn wakes(&self, _cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        let Change::HorizontalPodAutoscaler(delta) = change else { return Vec::new() };
        match (&delta.old, &delta.new) {
            (Some(old), Some(new)) if old.uid() == new.uid() && old.spec == new.spec => Vec::new(),
            _ => vec![delta.key.clone()],
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let Some(hpa) = pass.cache.autoscalers.get(&key) else {
                self.memory().remove(&key);
                return Ok(Plan::nothing());
            };
            let mut plan = match self.member_clusters.as_ref().map(|of| of(hpa.namespace(), hpa.name())) {
                Some(None) => Plan::nothing(),
                clusters => self.evaluate(&pass, &hpa, clusters.flatten()).await,
            };
            plan.look_again_in(PERIOD);
            Ok(plan)
        })
    }
}

impl Autoscaler {
    pub(crate) fn new(settings: &Settings, env: &Env) -> Self {
        let source = Source::new((settings.client_for)(ACCOUNT), env.clock.clone());
        Self { source, member_clusters: settings.member_clusters.clone(), memory: Mutex::default() }
    }

    fn memory(&self) -> MutexGuard<'_, BTreeMap<ObjectKey, Memory>> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn evaluate(&self, pass: &Pass, hpa: &HorizontalPodAutoscaler, clusters: Option<Clusters>) -> Plan {
        let decision = Decision::new(hpa, pass.now, pass.grace.now(pass.now).as_second(), pass.last_failure.clone());
        let scale = self.source.api.scale(hpa.namespace(), &hpa.spec.scale_target_ref).await;
        let selector = scale.as_ref().ok().and_then(|scale| selector_of(scale).ok());
        {
            let mut all = self.memory();
            let memory = all.entry(hpa.key()).or_default();
            if memory.uid != hpa.uid() {
                *memory = Memory { uid: hpa.uid().to_owned(), ..Memory::default() };
            }
            memory.selector = selector;
        }
        let scale = match scale {
            Ok(scale) => scale,
            Err(why) => return decision.without_scale(&why),
        };
        let proposals =
            if decision.needs_metrics(&scale) { Some(self.proposals(pass, hpa, &scale, clusters).await) } else { None };
        decision.decide(&scale, proposals, &mut self.memory().entry(hpa.key()).or_default().history)
    }

    async fn proposals(
        &self,
        pass: &Pass,
        hpa: &HorizontalPodAutoscaler,
        scale: &Scale,
        clusters: Option<Clusters>,
    ) -> Result<Vec<Result<Proposal, String>>, Obstacle> {
        let selector = selector_of(scale)?;
        let mut members = match clusters {
            Some(clusters) => Some(Members::read(clusters, &self.source, hpa.namespace(), &scale.selector).await?),
            None => None,
        };
        let cached =
            || pass.cache.pods.labelled(hpa.namespace(), &required_by(&selector), |labels| selector.matches(labels));
        let pods = members.as_ref().map_or_else(cached, Members::pods);
        if let Some(other) = self.rival(hpa, &pods) {
            let message =
                format!("pods by selector {} are controlled by more than one HPA: also by {other}", scale.selector);
            return Err(Obstacle { reason: "AmbiguousSelector", message });
        }
        let missing = members.as_mut().and_then(|members| members.missing.take());
        let members = members.as_ref();
        let reads = hpa.spec.metrics.iter().map(|metric| async move {
            match members {
                Some(members) => members.samples(hpa.namespace(), metric, &scale.selector).await,
                None => self.source.samples(hpa.namespace(), metric, &scale.selector).await,
            }
        });
        let samples = join_all(reads).await;
        let workload = Workload { spec: &hpa.spec, scale, pods: &pods, now: pass.now };
        let proposals: Vec<_> =
            hpa.spec.metrics.iter().zip(samples).map(|(metric, samples)| workload.propose(metric, &samples?)).collect();

        let grows = proposals.iter().flatten().any(|it| it.replicas.min(hpa.spec.max_replicas) > scale.wanted);
        missing.filter(|_| !grows).map_or(Ok(proposals), Err)
    }

    /// Another autoscaler whose target has one of these pods.
    fn rival(&self, hpa: &HorizontalPodAutoscaler, pods: &[Arc<Pod>]) -> Option<String> {
        let all = self.memory();
        let from = all.range(ObjectKey::namespaced(hpa.namespace(), "")..);
        let mut neighbours = from.take_while(|(key, _)| key.namespace.as_deref() == Some(hpa.namespace()));
        let shares = |selector: &LabelSelector| pods.iter().any(|pod| selector.matches(pod.labels()));
        let found =
            neighbours.find(|(key, memory)| key.name != hpa.name() && memory.selector.as_ref().is_some_and(shares));
        found.map(|(key, _)| key.name.clone())
    }
}

fn selector_of(scale: &Scale) -> Result<LabelSelector, Obstacle> {
    let invalid = |message| Obstacle { reason: "InvalidSelector", message };
    if scale.selector.is_empty() {
        return Err(invalid("the HPA target's scale is missing a selector".to_owned()));
    }
    LabelSelector::parse(&scale.selector)
        .map_err(|error| invalid(format!("the selector of the target's scale is invalid: {error}")))
}
