//! The controllers. None knows of another: they meet in the objects they write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_api::name::ObjectKey;
use quorate_api::selector::LabelSelector;
use quorate_env::Env;
use serde_json::{Value, json};

use crate::control_loop::Controller;
use crate::informer::Delta;
use crate::kind::Kind;
use crate::objects::{Pod, Projected, reference};
use crate::plan::{Plan, Target};
use crate::settings::Settings;

mod autoscaler;
mod backends;
mod claim;
mod cronjob;
mod daemonset;
mod deployment;
mod devices;
mod disruption;
mod endpoints;
mod endpointslice;
pub(crate) mod garbage;
mod job;
mod loadbalancer;
pub(crate) mod migration;
mod mirror;
mod namespace;
mod nodefit;
mod nodelifecycle;
mod podgc;
mod protection;
mod rank;
mod replicaset;
pub(crate) mod resourcequota;
mod revisions;
mod roles;
mod rootca;
mod scale;
mod serviceaccount;
mod servicecidr;
mod slices;
mod statefulset;
mod tainteviction;
mod tally;
mod templates;
mod tokencleaner;
mod tokens;
pub(crate) mod volumes;

/// The controllers that work from the shared cache alone. The garbage collector, the quota counter and the storage
/// version migrator bring their own watches.
pub(crate) fn all(settings: &Settings, env: &Env) -> Vec<Box<dyn Controller>> {
    let mut controllers: Vec<Box<dyn Controller>> = vec![
        Box::new(servicecidr::controller()),
        Box::new(namespace::NamespaceController::new((settings.client_for)(namespace::ACCOUNT))),
        Box::new(serviceaccount::controller()),
        Box::new(rootca::RootCa::new(settings.cluster_ca_pem.clone())),
        Box::new(tokencleaner::controller()),
        Box::new(tokens::Tokens::new(settings)),
        Box::new(roles::controller()),
        Box::new(protection::ConfirmedClaims::new(settings, env)),
        Box::new(protection::volumes()),
        Box::new(protection::attributes_classes()),
        Box::new(job::ttl::controller()),
    ];
    // A hub's objects are templates, so nothing may create pods or endpoints for them.
    if !settings.is_hub {
        controllers.extend(for_workloads(settings, env));
    } else if settings.member_clusters.is_some() {
        controllers.push(Box::new(autoscaler::Autoscaler::new(settings, env)));
    }
    controllers
}

fn for_workloads(settings: &Settings, env: &Env) -> Vec<Box<dyn Controller>> {
    let mut controllers: Vec<Box<dyn Controller>> = vec![
        Box::new(deployment::controller()),
        Box::new(replicaset::replica_set_controller()),
        Box::new(replicaset::replication_controller()),
        Box::new(daemonset::controller(env)),
        Box::new(statefulset::controller(env)),
        Box::new(job::JobController::new(settings, env)),
        Box::new(job::orphans::controller()),
        Box::new(cronjob::controller()),
        Box::new(autoscaler::Autoscaler::new(settings, env)),
        Box::new(disruption::Disruption::new(settings, env)),
        Box::new(endpoints::EndpointsController::default()),
        Box::new(endpointslice::SliceController::default()),
        Box::new(mirror::controller()),
        Box::new(nodelifecycle::NodeLifecycle::new(settings.node_grace, settings.zone_failover, env.clone())),
        Box::new(tainteviction::TaintEviction::new(settings.zone_failover)),
        Box::new(podgc::PodCollector::new(podgc::TERMINATED_LIMIT)),
        Box::new(volumes::binder::Binder::default()),
        Box::new(volumes::lifecycle::controller()),
        Box::new(volumes::ephemeral::controller()),
        Box::new(volumes::unused::controller()),
        Box::new(volumes::provision::controller()),
        Box::new(volumes::reclaim::controller()),
        Box::new(volumes::placement::controller()),
        Box::new(volumes::generations::roll_call_controller()),
        Box::new(volumes::attach::AttachDetach::new(settings.without_forced_detach)),
        Box::new(volumes::attach::node_status_controller()),
        Box::new(volumes::default_class::DefaultClass::new(!settings.without_local_storage)),
        Box::new(devices::templates::controller()),
        Box::new(devices::release::Release::new(settings)),
        Box::new(devices::eviction::DeviceTaintEviction::default()),
    ];
    if settings.load_balancer_nodes {
        controllers.push(Box::new(loadbalancer::controller()));
    }
    controllers
}

/// The reference by which an object is managed.
fn controller_reference(kind: Kind, owner: &impl Projected) -> Value {
    let resource = kind.resource();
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
fn owners_of<K: Projected>(delta: &Delta<K>, kind: Kind, candidates: impl Fn(&K) -> Vec<ObjectKey>) -> Vec<ObjectKey> {
    let (kind, mut keys) = (kind.resource().kind, Vec::new());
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

fn target(kind: Kind, object: &dyn Projected) -> Target {
    Target::namespaced(kind.resource(), object.namespace(), object.name())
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

/// What a merge patch must say to turn one set of labels into another; `None` if they are equal.
fn label_changes<'a>(
    old: &'a BTreeMap<String, String>,
    new: &'a BTreeMap<String, String>,
) -> Option<BTreeMap<&'a String, Option<&'a String>>> {
    (old != new).then(|| old.keys().chain(new.keys()).map(|key| (key, new.get(key))).collect())
}

/// The condition that says why a pod is about to be deleted.
fn disruption_target(pod: &Pod, reason: &str, message: &str, now: Timestamp) -> Value {
    let mut condition = quorate_api::condition::new("DisruptionTarget", "True", reason, message, seconds(now));
    condition["observedGeneration"] = json!(pod.generation());
    condition
}

/// The API's form of a time: whole seconds.
fn seconds(time: Timestamp) -> Value {
    json!(quorate_api::time::Time::from_timestamp(time))
}
