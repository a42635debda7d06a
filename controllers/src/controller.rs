//! The controllers. None knows of another: they meet in the objects they write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_api::name::ObjectKey;
use quorate_api::selector::LabelSelector;
use quorate_env::Env;
use serde_json::{Value, json};

use crate::action::{Plan, Target};
use crate::cache::Delta;
use crate::grace::Grace;
use crate::projection::{Pod, Projected};
use crate::resource::ResourceType;
use crate::runner::Controller;
use crate::{Config, Options, extension};

mod autoscaler;
pub mod backends;
pub mod claim;
mod cronjob;
pub mod daemonset;
pub mod deployment;
pub mod disruption;
pub mod endpoints;
pub mod endpointslice;
pub mod garbage;
mod job;
mod loadbalancer;
pub mod migration;
pub mod mirror;
pub mod namespace;
pub mod nodefit;
pub mod nodelifecycle;
pub mod podgc;
pub mod protection;
mod rank;
pub mod replicaset;
pub mod resourcequota;
pub mod revisions;
pub mod roles;
pub mod rootca;
pub mod serviceaccount;
pub mod servicecidr;
pub mod slices;
pub mod statefulset;
pub mod tainteviction;
pub mod templates;
pub mod tokencleaner;
pub mod tokens;
mod volumes;

/// All that work from the base cache alone. [`crate::run`] starts more: the garbage collector and the quota counter, which
/// bring their own watches, and the controllers of Jobs, autoscalers and volumes.
pub fn all(config: &Config, env: &Env) -> Vec<Box<dyn Controller>> {
    let mut controllers = unamended(config, &Options::default(), env, &Grace::default());
    controllers.push(Box::new(statefulset::controller()));
    controllers.push(Box::new(endpointslice::controller()));
    controllers
}

fn unamended(config: &Config, options: &Options, env: &Env, grace: &Grace) -> Vec<Box<dyn Controller>> {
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
        Box::new(
            nodelifecycle::NodeLifecycle::new(config.node_grace, env.clone())
                .with_zone_failover(options.zone_failover)
                .with_grace(grace),
        ),
        Box::new(tainteviction::controller().with_zone_failover(options.zone_failover).with_grace(grace)),
        Box::new(disruption::controller()),
        Box::new(podgc::PodCollector::new(podgc::TERMINATED_LIMIT).with_grace(grace)),
        Box::new(tokencleaner::TokenCleaner::new(grace)),
        Box::new(tokens::Tokens::new(config)),
        Box::new(roles::controller()),
        Box::new(protection::claims()),
        Box::new(protection::volumes()),
        Box::new(protection::attributes_classes()),
    ]
}

/// What [`crate::run`] starts on the base cache.
pub(crate) fn base(
    config: &Config,
    options: &Options,
    env: &Env,
    extended: &Arc<extension::Cache>,
    grace: &Grace,
) -> Vec<Box<dyn Controller>> {
    let mut controllers = unamended(config, options, env, grace);
    controllers.push(Box::new(statefulset::WithBackoff::new(statefulset::with_retention(extended), env.clock.clone())));
    controllers.push(Box::new(endpointslice::with_hints(extended)));
    controllers
}

/// What [`crate::run`] starts on the extended cache.
pub(crate) fn extended(config: &Config, options: &Options, env: &Env) -> Vec<Arc<dyn extension::Controller>> {
    let mut controllers: Vec<Arc<dyn extension::Controller>> = vec![
        Arc::new(job::JobController::default()),
        Arc::new(job::orphans::controller()),
        Arc::new(job::ttl::controller()),
        Arc::new(cronjob::controller()),
        Arc::new(autoscaler::Autoscaler::new(config, env)),
        Arc::new(volumes::binder::controller()),
        Arc::new(volumes::lifecycle::controller()),
        Arc::new(volumes::ephemeral::controller()),
        Arc::new(volumes::unused::controller()),
        Arc::new(volumes::provision::controller()),
        Arc::new(volumes::reclaim::controller()),
        Arc::new(volumes::attach::AttachDetach::default()),
        Arc::new(volumes::attach::node_status_controller()),
        Arc::new(volumes::default_class::DefaultClass::new(!options.without_local_storage)),
    ];
    if options.load_balancer_nodes {
        controllers.push(Arc::new(loadbalancer::controller()));
    }
    controllers
}

pub(crate) fn extended_for_hub() -> Vec<Arc<dyn extension::Controller>> {
    vec![Arc::new(job::ttl::controller())]
}

/// The subset that a federation hub runs: its objects are templates, so nothing may create pods or endpoints for them.
pub(crate) fn for_hub(config: &Config, grace: &Grace) -> Vec<Box<dyn Controller>> {
    vec![
        Box::new(servicecidr::controller()),
        Box::new(namespace::NamespaceController::new((config.client_for)(namespace::ACCOUNT))),
        Box::new(serviceaccount::controller()),
        Box::new(rootca::RootCa::new(config.cluster_ca_pem.clone())),
        Box::new(tokencleaner::TokenCleaner::new(grace)),
        Box::new(tokens::Tokens::new(config)),
        Box::new(roles::controller()),
        Box::new(protection::claims()),
        Box::new(protection::volumes()),
        Box::new(protection::attributes_classes()),
    ]
}

/// What an event is about.
fn reference(kind: impl Into<ResourceType>, object: &impl Projected) -> ObjectReference {
    let resource = kind.into();
    ObjectReference {
        api_version: Some(resource.api_version()),
        kind: Some(resource.kind.into_owned()),
        name: Some(object.name().to_owned()),
        namespace: object.metadata().namespace.clone(),
        uid: object.metadata().uid.clone(),
        resource_version: object.metadata().resource_version.clone(),
        ..ObjectReference::default()
    }
}

/// The reference by which an object is managed.
fn controller_reference(kind: impl Into<ResourceType>, owner: &impl Projected) -> Value {
    let resource = kind.into();
    json!({
        "apiVersion": resource.api_version(),
        "kind": resource.kind,
        "name": owner.name(),
        "uid": owner.uid(),
        "controller": true,
        "blockOwnerDeletion": true,
    })
}

/// The manager of an object in either of its states; for one without a manager, those that would have it.
fn owners_of<K: Projected>(
    delta: &Delta<K>,
    kind: impl Into<ResourceType>,
    candidates: impl Fn(&K) -> Vec<ObjectKey>,
) -> Vec<ObjectKey> {
    let (kind, mut keys) = (kind.into().kind, Vec::new());
    for object in delta.states() {
        match object.controller() {
            Some(owner) if owner.kind == kind => {
                keys.push(ObjectKey::namespaced(object.namespace(), &owner.name));
            }
            Some(_) => {}
            None => keys.extend(candidates(object)),
        }
    }
    keys.dedup();
    keys
}

/// The selector of a workload; one that cannot be read selects nothing.
fn selector_of(selector: &Value) -> LabelSelector {
    LabelSelector::from_json(Some(selector)).unwrap_or_else(|_unreadable| LabelSelector::nothing())
}

/// Pods that are ready but not yet available will be without any change that would tell.
fn look_when_available<'a>(
    plan: &mut Plan,
    pods: impl IntoIterator<Item = &'a Arc<Pod>>,
    min_ready_seconds: i32,
    now: Timestamp,
) {
    let waits = pods.into_iter().filter_map(|pod| pod.availability(min_ready_seconds, now).err()?);
    if let Some(seconds) = waits.min() {
        plan.look_again_in(Duration::from_secs(u64::try_from(seconds).unwrap_or(1)));
    }
}

/// Plans another pass for a time in Unix seconds. Timers do not follow a step of the wall clock, so long waits are split.
fn look_again_at(plan: &mut Plan, second: i64, now: Timestamp) {
    const LONGEST_WAIT: Duration = Duration::from_secs(600);
    let millis = second.saturating_mul(1000).saturating_sub(now.as_millisecond());
    plan.look_again_in(Duration::from_millis(u64::try_from(millis).unwrap_or(0)).min(LONGEST_WAIT));
}

fn target(kind: impl Into<ResourceType>, object: &dyn Projected) -> Target {
    Target::namespaced(kind.into(), object.namespace(), object.name())
}

fn whole_second(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}

/// A JSON object of strings.
fn string_map(value: Option<&Value>) -> BTreeMap<String, String> {
    let map = value.and_then(Value::as_object);
    let pairs = map.into_iter().flatten().filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
    pairs.collect()
}

/// The API's form of a time: whole seconds.
fn seconds(time: Timestamp) -> Value {
    json!(quorate_api::time::Time::from_timestamp(time))
}
