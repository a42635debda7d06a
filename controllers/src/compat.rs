//! The items of earlier releases that the product has outgrown, at their released paths. Each converts to its private
//! successor and calls that. Released items that the product still uses are re-exported beside them.

#![expect(deprecated, reason = "this module implements the deprecated items")]

pub mod action;
pub mod cache;
pub mod controller;
pub mod execute;
pub mod notes;
pub mod observe;
pub mod projection;
pub mod resource;
pub mod runner;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_env::{Env, Scope};

use crate::informer::Delta;
use crate::metrics::Metrics;
use crate::run_controllers;
use crate::settings::{ClientFor, Settings, Sign};

#[deprecated(note = "use `Settings`")]
#[derive(Clone)]
pub struct Config {
    /// Acts as `system:kube-controller-manager`: lists and watches for all controllers.
    pub client: kube::Client,
    pub client_for: ClientFor,
    pub sign_token: Sign,
    pub metrics: Metrics,
    /// The certificate authority that pods are to trust, for every namespace.
    pub cluster_ca_pem: String,
    /// How old a node's last heartbeat may be.
    pub node_grace: std::time::Duration,
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").field("node_grace", &self.node_grace).finish_non_exhaustive()
    }
}

/// Built-in add-ons that can be turned on or off.
#[deprecated(note = "use `Settings`")]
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

/// Runs every controller until the scope is cancelled.
#[deprecated(note = "use `run_controllers`")]
pub fn run(config: Config, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    run_controllers(config.convert(), env, scope)
}

/// Like [`run`], with options.
#[deprecated(note = "use `run_controllers`")]
pub fn run_with(config: Config, options: &Options, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    let Options { without_local_storage, load_balancer_nodes, zone_failover } = *options;
    let settings = Settings { without_local_storage, load_balancer_nodes, zone_failover, ..config.convert() };
    run_controllers(settings, env, scope)
}

/// Like [`run`], for a federation hub: without the controllers of workloads, endpoints and nodes.
#[deprecated(note = "use `run_controllers` with `Settings::is_hub`")]
pub fn run_on_hub(config: Config, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    run_controllers(Settings { is_hub: true, ..config.convert() }, env, scope)
}

/// Converts a released value to the product's form of it.
trait Convert {
    type Successor;
    fn convert(&self) -> Self::Successor;
}

impl Convert for Config {
    type Successor = Settings;

    fn convert(&self) -> Settings {
        let Self { client, client_for, sign_token, metrics, cluster_ca_pem, node_grace } = self.clone();
        Settings { node_grace, ..Settings::new(client, client_for, sign_token, metrics, cluster_ca_pem) }
    }
}

impl<T: Convert> Convert for Arc<T> {
    type Successor = Arc<T::Successor>;

    fn convert(&self) -> Self::Successor {
        Arc::new(T::convert(self))
    }
}

impl<T: Convert> Convert for Option<T> {
    type Successor = Option<T::Successor>;

    fn convert(&self) -> Self::Successor {
        self.as_ref().map(T::convert)
    }
}

impl<T: Convert> Convert for [T] {
    type Successor = Vec<T::Successor>;

    fn convert(&self) -> Self::Successor {
        self.iter().map(T::convert).collect()
    }
}

impl<T: Convert> Convert for Delta<T> {
    type Successor = Delta<T::Successor>;

    fn convert(&self) -> Self::Successor {
        Delta { key: self.key.clone(), old: self.old.convert(), new: self.new.convert() }
    }
}
