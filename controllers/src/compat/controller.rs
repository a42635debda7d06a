//! The released controllers: the built-in ones, behind the released trait, cache and plans.

use futures::future::BoxFuture;
use quorate_api::name::ObjectKey;
use quorate_env::Env;

use super::action::Plan;
use super::cache::{Cache, Change};
use super::runner::{Controller, Pass, PassError};
use super::{Config, Convert};
use crate::{builtin, control_loop};

/// A built-in `Pure` as a released one. The expression is evaluated at each call, since `Pure` holds function pointers.
macro_rules! pure {
    ($builtin:expr) => {
        Pure {
            name: $builtin.name,
            account: $builtin.account,
            component: $builtin.component,
            wakes: |cache, change| ($builtin.wakes)(&cache.convert(), &change.convert()),
            plan: |pass, key| Plan::from_successor(($builtin.plan)(&pass.convert(), key)),
        }
    };
}

mod cluster;
mod network;
mod workloads;

pub use cluster::{
    garbage, migration, namespace, nodefit, nodelifecycle, podgc, protection, resourcequota, roles, rootca,
    serviceaccount, tainteviction, tokencleaner, tokens,
};
pub use network::{backends, endpoints, endpointslice, mirror, servicecidr, slices};
pub use workloads::{claim, daemonset, deployment, disruption, replicaset, revisions, statefulset, templates};

/// All that work from the released cache alone.
#[deprecated(note = "use `run_controllers`")]
pub fn all(config: &Config, env: &Env) -> Vec<Box<dyn Controller>> {
    vec![
        Box::new(deployment::controller()),
        Box::new(replicaset::replica_set_controller()),
        Box::new(replicaset::replication_controller()),
        Box::new(daemonset::controller(env)),
        Box::new(endpoints::controller()),
        Box::new(mirror::controller()),
        Box::new(servicecidr::controller()),
        Box::new(namespace::NamespaceController::new((config.client_for)(namespace::ACCOUNT))),
        Box::new(serviceaccount::controller()),
        Box::new(rootca::RootCa::new(config.cluster_ca_pem.clone())),
        Box::new(nodelifecycle::NodeLifecycle::new(config.node_grace, env.clone())),
        Box::new(tainteviction::controller()),
        Box::new(disruption::controller()),
        Box::new(podgc::PodCollector::new(podgc::TERMINATED_LIMIT)),
        Box::new(tokencleaner::controller()),
        Box::new(builtin::tokens::Tokens::new(&config.convert())),
        Box::new(roles::controller()),
        Box::new(protection::claims()),
        Box::new(protection::volumes()),
        Box::new(protection::attributes_classes()),
        Box::new(statefulset::controller()),
        Box::new(endpointslice::controller()),
    ]
}

macro_rules! released {
    ($($builtin:ty),+) => {$(
        impl Controller for $builtin {
            fn name(&self) -> &'static str {
                control_loop::Controller::name(self)
            }

            fn account(&self) -> &'static str {
                control_loop::Controller::account(self)
            }

            fn component(&self) -> &'static str {
                control_loop::Controller::component(self)
            }

            fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
                control_loop::Controller::wakes(self, &cache.convert(), &change.convert())
            }

            fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
                Box::pin(async move {
                    let planned = control_loop::Controller::pass(self, pass.convert(), key).await;
                    planned.map(Plan::from_successor).map_err(|error| PassError(error.to_string()))
                })
            }
        }
    )+};
}

released! {
    daemonset::DaemonSets, garbage::GarbageCollector, namespace::NamespaceController, nodelifecycle::NodeLifecycle,
    podgc::PodCollector, rootca::RootCa, tainteviction::TaintEviction, builtin::tokens::Tokens
}
