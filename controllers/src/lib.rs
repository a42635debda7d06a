//! Keeps the cluster as its objects ask for: one module per controller, one runner for all.
//!
//! Knows nothing of storage and of the API server's internals: it reads by watches and writes through
//! [`kube::Client`]s. Controllers know nothing of each other; they meet in the objects they write.
//!
//! Start at [`runner`] (how a change becomes a pass), then any module of [`controller`] (what a pass decides).
//!
//! Flow: [`observe`] → [`cache::Cache`] and [`cache::Change`] → a controller's `wakes` → [`queue::Queue`] → its `plan`
//! (pure: cache and time in, [`action::Action`]s out) → [`execute::Executor`] → the API → the watch again.
//!
//! Invariants:
//! - a pass never acts on a picture older than the last pass's writes (`tests::scenes::a_lagging_watch_never_creates_twice`);
//! - a creation without an answer is settled before another is decided on (`tests::scenes::an_answer_lost_creates_nothing_twice`);
//! - one key has one pass at a time (`queue::tests`);
//! - a zone loses its pods no faster than its state allows (`controller::nodelifecycle::zones::tests`);
//! - a stall, a lagging cache or a step of the wall clock ends no grace period (`tests::stalls`);
//! - a rollout stays within its surge and its unavailability (`controller::deployment::tests`);
//! - nothing with a living owner is collected (`controller::garbage::tests`).
//!
//! Tasks: a watch per kind, a loop and a note writer per controller, the grace clock; all end with the scope given to [`run`].
//! Bounds: `runner::PASSES_IN_FLIGHT`, `execute::PODS_IN_FLIGHT`, `queue::BACKOFF_MAX`, the note queue.

pub mod action;
pub mod cache;
mod census;
pub mod controller;
pub mod discovery;
pub mod execute;
mod extension;
mod failures;
mod grace;
pub mod metrics;
pub mod notes;
pub mod observe;
pub mod projection;
pub mod queue;
pub mod resource;
pub mod runner;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod write;

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_env::{Env, Scope};

pub use metrics::Metrics;

use crate::cache::{Cache, Change};
use crate::execute::Executor;
use crate::grace::Grace;
use crate::notes::Notes;
use crate::observe::{Listener, Observer};
use crate::runner::{Controller, Station};

/// Gives the client that acts as `system:serviceaccount:kube-system:NAME`.
pub type ClientFor = Arc<dyn Fn(&str) -> kube::Client + Send + Sync>;

#[derive(Clone)]
pub struct Config {
    /// Acts as `system:kube-controller-manager`: lists and watches for all controllers.
    pub client: kube::Client,
    pub client_for: ClientFor,
    pub sign_token: controller::tokens::Sign,
    pub metrics: Metrics,
    /// The certificate authority that pods are to trust, for every namespace.
    pub cluster_ca_pem: String,
    /// How old a node's last sign of life may be.
    pub node_grace: std::time::Duration,
}

/// Upstream's default for [`Config::node_grace`], and what nodes are built for.
pub const DEFAULT_NODE_GRACE: std::time::Duration = std::time::Duration::from_secs(40);

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").field("node_grace", &self.node_grace).finish_non_exhaustive()
    }
}

/// Runs every controller until the scope is cancelled. The caller starts it where it may act, and only there.
pub fn run(config: Config, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    run_with(config, &Options::default(), env, scope)
}

/// Built-in add-ons that can be turned on or off.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Leaves out the built-in storage class.
    pub without_local_storage: bool,
    /// Gives LoadBalancer Services the addresses of the nodes.
    pub load_balancer_nodes: bool,
    /// Replaces the pods of a zone as soon as all of its nodes are unreachable.
    pub zone_failover: bool,
}

/// Like [`run`], with options.
pub fn run_with(config: Config, options: &Options, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    let (cache, grace) = (Arc::default(), grace(&config, &env));
    let base = controller::base(&config, options, &env, &cache, &grace);
    let extended = controller::extended(&config, options, &env);
    run_these(Selection { base, extended, cache, grace }, config, env, scope)
}

/// Like [`run`], for a federation hub: without the controllers of workloads, endpoints and nodes.
pub fn run_on_hub(config: Config, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    let grace = grace(&config, &env);
    let (base, extended) = (controller::for_hub(&config, &grace), controller::extended_for_hub());
    run_these(Selection { base, extended, cache: Arc::default(), grace }, config, env, scope)
}

fn grace(config: &Config, env: &Env) -> Grace {
    Grace::new((config.client_for)(grace::ACCOUNT), env.clock.clone())
}

/// The controllers to run on each cache, and the extended cache, which some of `base` read too.
struct Selection {
    base: Vec<Box<dyn Controller>>,
    extended: Vec<Arc<dyn extension::Controller>>,
    cache: Arc<extension::Cache>,
    grace: Grace,
}

fn run_these(selection: Selection, config: Config, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (cache, extended) = (Arc::new(Cache::default()), selection.cache);
        selection.grace.start(&cache, &scope);
        let start = |controller| Arc::new(station(controller, &config, &env, &scope).with_extended(&extended));
        let quota = controller::resourcequota::station(&config, &env, &scope);
        let mut stations: Vec<Arc<Station>> = selection.base.into_iter().map(start).chain([quota]).collect();
        let listener: Listener = {
            let (cache, stations) = (Arc::clone(&cache), stations.clone());
            Arc::new(move |change: &Change| stations.iter().for_each(|station| station.hear(&cache, change)))
        };
        let mut listening = Vec::new();
        for controller in selection.extended {
            let adapter = extension::Adapter {
                controller: Arc::clone(&controller),
                cache: Arc::clone(&extended),
                grace: selection.grace.clone(),
            };
            let station = start(Box::new(adapter));
            station.add(controller.initial_keys());
            stations.push(Arc::clone(&station));
            listening.push((controller, station));
        }
        let extended_listener: extension::observe::Listener = {
            let cache = Arc::clone(&extended);
            Arc::new(move |change| listening.iter().for_each(|(own, station)| station.add(own.wakes(&cache, change))))
        };
        let client = config.client.clone();
        let observer = Observer { client, cache: Arc::clone(&cache), listener, env: env.clone(), scope: scope.clone() };
        extension::observe::start(&observer, &extended, &extended_listener);
        controller::migration::start(&config, &env, &scope);
        controller::garbage::start(&config, &cache, &env, &scope);
        for station in stations {
            let (cache, scope_of_work) = (Arc::clone(&cache), scope.clone());
            scope.spawn_lasting(&format!("{station:?}"), station.work(cache, scope_of_work));
        }
        scope.cancelled().await;
    })
}

fn station(controller: Box<dyn Controller>, config: &Config, env: &Env, scope: &Scope) -> Station {
    let client = (config.client_for)(controller.account());
    let notes = Notes::start(client.clone(), controller.component(), env, scope);
    let executor = Executor::new(client, config.client.clone(), notes, env.clone());
    Station::new(controller, executor, config.metrics.clone(), env.clone())
}
