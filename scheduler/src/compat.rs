//! Released items that the scheduler has outgrown. Each converts at the edge; no product code uses them.
#![expect(deprecated, reason = "these items name each other")]

pub(crate) mod filter;
pub(crate) mod pod;
pub(crate) mod score;
#[cfg(test)]
mod tests;
pub(crate) mod view;

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use quorate_env::{Env, Scope};
use serde_json::Value;

use self::filter::Rule;
use self::pod::PodInfo;
use self::view::View;
use crate::explain::explain_pod;
use crate::filter::{Filter, RuleSet};
use crate::link::Link;
use crate::metrics::Metrics;
use crate::node::NodeInfo;
use crate::pod::PodKey;
use crate::preemption::{self, Plan};
use crate::profile::{self, Profile};
use crate::run::{Settings, serve};
use crate::schedule::{Decision, schedule_pod};
use crate::view::{Claim, OwnerKind, Source};

#[deprecated(note = "use `Settings`")]
#[derive(Clone)]
pub struct Config {
    /// Acts as `system:kube-scheduler`.
    pub client: kube::Client,
    /// Whose pods are scheduled: `spec.schedulerName`.
    pub scheduler_name: String,
    pub metrics: Metrics,
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").field("scheduler_name", &self.scheduler_name).finish_non_exhaustive()
    }
}

/// The fields of [`Settings`] that [`Config`] lacks.
#[deprecated(note = "use `Settings`")]
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    pub profiles: Vec<Profile>,
    pub own_thread: bool,
    pub link: Option<Link>,
}

/// Schedules until the scope is cancelled.
#[deprecated(note = "use `serve`")]
pub fn run(config: Config, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    run_with(config, Options::default(), env, scope)
}

/// [`run`] with other than the default options.
#[deprecated(note = "use `serve`")]
pub fn run_with(config: Config, options: Options, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    serve(settings(config, options), env, scope)
}

fn settings(config: Config, options: Options) -> Settings {
    let (Config { client, scheduler_name, metrics }, Options { profiles, own_thread, link }) = (config, options);
    Settings { client, scheduler_name, metrics, latencies: None, profiles, own_thread, link }
}

/// Everything that makes the loop turn.
#[deprecated(note = "internal to the scheduler")]
#[derive(Debug)]
pub enum Cause {
    Node(Box<NodeInfo>),
    Pod(Box<PodInfo>),
    Namespace(String, BTreeMap<String, String>),
    /// With its selector.
    Service(PodKey, Option<Value>),
    Owner(OwnerKind, PodKey, Option<Value>),
    Claim(PodKey, Claim),
    /// A storage class, and whether its claims wait for their first pod.
    Class(String, bool),
    Gone(Source, PodKey),
    /// A source has been read to its end: what the list did not name is gone.
    Listed(Source, Vec<PodKey>),
}

/// Which node, or why none. `sequence` makes pods rotate over nodes of equal score.
#[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
pub fn schedule_with(profile: &Profile, view: &View, pod: &PodInfo, sequence: u64) -> Decision {
    let mut decision = schedule_pod(profile, &view.inner, &pod.successor(), sequence);

    // An unusable claim ends the cycle, so no other rule objects beside it.
    if let Decision::Unschedulable(diagnosis) = &mut decision
        && diagnosis.rules == RuleSet::new(&[Filter::DeviceClaims])
    {
        diagnosis.rules = RuleSet::of(&[Rule::Volumes]);
    }
    decision
}

/// Why a pod is pending or was placed where it is. `view` must not contain the pod itself.
#[deprecated(note = "use `why`")]
pub fn explain(view: &View, pod: &PodInfo) -> String {
    explain_pod(&view.inner, &pod.successor())
}

/// [`schedule_with`] the default profile.
#[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
pub fn schedule(view: &View, pod: &PodInfo, sequence: u64) -> Decision {
    schedule_with(&profile::DEFAULT, view, pod, sequence)
}

/// The victims for a pod. None if no set of lower-priority pods makes room, or if the pod may not preempt.
#[deprecated(note = "internal to the scheduler; `why` names the victims")]
pub fn plan(view: &View, pod: &PodInfo, sequence: u64) -> Option<Plan> {
    preemption::select_victims(&view.inner, &pod.successor(), sequence)
}
