//! Released items that the scheduler has outgrown. Each converts at the edge; no product code uses them.
#![expect(deprecated, reason = "these items name each other")]

pub(crate) mod filter;
pub(crate) mod score;
#[cfg(test)]
mod tests;

use futures::future::BoxFuture;
use quorate_env::{Env, Scope};

use crate::link::Link;
use crate::metrics::Metrics;
use crate::pod::PodInfo;
use crate::preemption::{self, Plan};
use crate::profile::{self, Profile};
use crate::run::{Settings, serve};
use crate::schedule::{Decision, schedule_with};
use crate::view::View;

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

/// [`schedule_with`] the default profile.
#[deprecated(note = "use `schedule_with` and `Profile::default()`")]
pub fn schedule(view: &View, pod: &PodInfo, sequence: u64) -> Decision {
    schedule_with(&profile::DEFAULT, view, pod, sequence)
}

/// The victims for a pod. None if no set of lower-priority pods makes room, or if the pod may not preempt.
#[deprecated(note = "internal to the scheduler; `explain::explain` names the victims")]
pub fn plan(view: &View, pod: &PodInfo, sequence: u64) -> Option<Plan> {
    preemption::select_victims(view, pod, sequence)
}
