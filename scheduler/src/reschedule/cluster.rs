//! One reading of the cluster: the scheduler's view, and what decides whether a pod may be moved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_api::requests::{Resources, pod_requests};
use quorate_api::selector::LabelSelector;
use quorate_reflector::client::{Client, Resource, items, text};
use serde_json::{Value, json};

use super::history;
use crate::api::{self, ApiError, BUDGETS, PODS, POOLS, RESERVATIONS, VOLUMES, condition, key};
use crate::constraint::selector;
use crate::pod::{PodInfo, PodKey};
use crate::reservation::Reservation;
use crate::view::View;

const LIST_TIMEOUT: Duration = Duration::from_secs(120);
/// With the value `false`, either keeps a pod where it is.
const RESCHEDULE: &str = "scheduling.quorate.io/reschedule";
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
/// The controllers whose templates are compared with their pods.
pub(super) static OWNERS: [Resource; 4] = [
    Resource::new("apps/v1", "replicasets", "ReplicaSet"),
    Resource::new("apps/v1", "statefulsets", "StatefulSet"),
    Resource::new("v1", "replicationcontrollers", "ReplicationController"),
    Resource::new("batch/v1", "jobs", "Job"),
];

/// Namespace, kind and name.
pub(super) type OwnerKey = (String, String, String);

#[derive(Debug, Default)]
pub(super) struct Cluster {
    pub(super) view: View,
    pub(super) facts: Facts,
}

#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) pods: BTreeMap<PodKey, Pod>,
    pub(super) pending: BTreeMap<PodKey, PodInfo>,
    pub(super) budgets: BTreeMap<PodKey, Budget>,
    /// Their next pod would not be the replacement: they have a pending pod, or a reservation.
    pub(super) busy_owners: BTreeSet<OwnerKey>,
    /// Why an owner could not replace a pod.
    pub(super) doubts: BTreeMap<OwnerKey, String>,
    /// Namespaces of pools in which pods wait.
    pub(super) contended: BTreeSet<String>,
    pub(super) recent_moves: usize,
    /// What of each owner's template bears on placement.
    templates: BTreeMap<OwnerKey, Value>,
    template_requests: BTreeMap<OwnerKey, Resources>,
    local_claims: BTreeSet<PodKey>,
}

#[derive(Debug)]
pub(super) struct Pod {
    pub(super) uid: String,
    /// Why no request may move it.
    pub(super) pinned: Option<&'static str>,
    /// Of a DaemonSet, or a mirror pod: it does not keep a node from counting as empty.
    pub(super) belongs_to_node: bool,
    pub(super) has_empty_dir: bool,
    pub(super) ready: bool,
    pub(super) restarts: i64,
    pub(super) grace_seconds: u64,
    may_be_resized: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Budget {
    pub(super) uid: String,
    pub(super) selector: LabelSelector,
    pub(super) allowed: i64,
    /// A pod that is not ready can be evicted without spending it.
    pub(super) unready_are_free: bool,
    /// Since when it has allowed nothing.
    pub(super) blocked_since: Option<Timestamp>,
}

impl Budget {
    pub(super) fn from_json(budget: &Value) -> Self {
        let number = |field: &str| budget["status"][field].as_i64().unwrap_or(0);
        let is_current = number("observedGeneration") >= budget["metadata"]["generation"].as_i64().unwrap_or(0);
        let allows = condition(budget, "DisruptionAllowed");
        Self {
            uid: text(budget, "/metadata/uid").to_owned(),
            selector: selector(budget.pointer("/spec/selector")),
            allowed: if is_current { number("disruptionsAllowed") } else { 0 },
            unready_are_free: budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow"
                || (number("currentHealthy") >= number("desiredHealthy") && number("desiredHealthy") > 0),
            blocked_since: text(allows, "/lastTransitionTime").parse().ok().filter(|_| allows["status"] == "False"),
        }
    }
}

pub(super) fn owner_of(pod: &PodInfo) -> Option<OwnerKey> {
    pod.controller.as_ref().map(|owner| (pod.key.0.clone(), owner.kind.clone(), owner.name.clone()))
}

pub(super) fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

impl Cluster {
    pub(super) async fn read(client: &Client) -> Result<Self, ApiError> {
        let view = crate::run::snapshot(client.kube().clone(), "default-scheduler", client.env(), LIST_TIMEOUT);
        // The lists come first in the join because they report a missing right at once, where a watch retries.
        let lists = async {
            let mut cluster = Self::default();
            cluster.facts.recent_moves = history::recent(client).await?;
            for resource in OWNERS.iter().cloned().chain([VOLUMES, BUDGETS, POOLS, RESERVATIONS, PODS]) {
                api::each(client, &resource, "", &mut |object| cluster.put(&resource.kind, object)).await?;
            }
            Ok(cluster)
        };
        let (reserved, mut view) = futures::try_join!(lists, async { view.await.map_err(ApiError::local) })?;
        for placeholder in
            reserved.view.keys(crate::view::Source::Pods).iter().filter_map(|key| reserved.view.placed(key))
        {
            view.put_pod(placeholder.clone());
        }
        let mut cluster = Self { view, facts: reserved.facts };
        cluster.allow_for_resizes();
        Ok(cluster)
    }

    /// The replacement of a resized pod requests what the template says, until an autoscaler resizes it in turn. So the pod
    /// counts with the larger of both.
    pub(super) fn allow_for_resizes(&mut self) {
        for (key, _) in self.facts.pods.iter().filter(|(_, pod)| pod.may_be_resized && pod.pinned.is_none()) {
            let Some(mut pod) = self.view.placed(key).cloned() else { continue };
            if let Some(requests) = owner_of(&pod).and_then(|owner| self.facts.template_requests.get(&owner)) {
                Arc::make_mut(&mut pod.requests).raise_to(requests);
                self.view.put_pod(pod);
            }
        }
    }

    /// Pods come last: they are judged by their owners and volumes.
    pub(super) fn put(&mut self, kind: &str, object: &Value) {
        let (facts, spec, (namespace, name)) = (&mut self.facts, &object["spec"], key(object));
        match kind {
            "Pod" => facts.put_pod(object),
            "PodDisruptionBudget" => drop(facts.budgets.insert((namespace, name), Budget::from_json(object))),
            "PersistentVolume" if spec["local"].is_object() || spec["hostPath"].is_object() => {
                facts
                    .local_claims
                    .insert((text(spec, "/claimRef/namespace").into(), text(spec, "/claimRef/name").into()));
            }
            "QuotaPool" if object["status"]["waitingPods"].as_i64() > Some(0) => {
                facts.contended.extend(items(spec, "/tenants").iter().map(|own| text(own, "/namespace").to_owned()));
            }
            "Reservation" => {
                facts.busy_owners.insert((
                    namespace,
                    text(spec, "/owner/kind").into(),
                    text(spec, "/owner/name").into(),
                ));
                if let Some(reservation) = Reservation::from_json(object) {
                    self.view.put_pod(reservation.placeholder);
                }
            }
            _ if spec["template"].is_object() && object.pointer("/metadata/deletionTimestamp").is_none() => {
                let (owner, failure) = ((namespace, kind.to_owned(), name), condition(object, "ReplicaFailure"));
                if failure["status"] == "True" {
                    facts.doubts.insert(
                        owner.clone(),
                        format!("its controller cannot create pods: {}", text(failure, "/message")),
                    );
                }
                let requests = spec["template"].as_object().and_then(|template| pod_requests(template).ok());
                facts.template_requests.extend(requests.map(|requests| (owner.clone(), requests)));
                facts.templates.insert(owner, placement(&spec["template"]["spec"]));
            }
            _ => {}
        }
    }
}

impl Facts {
    fn put_pod(&mut self, pod: &Value) {
        let (key, spec, status) = (key(pod), &pod["spec"], &pod["status"]);
        let owner = items(pod, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true);
        if text(spec, "/nodeName").is_empty()
            && let Some(info) = PodInfo::from_json(pod).ok().filter(|info| !info.finished && !info.deleting)
        {
            self.busy_owners.extend(owner_of(&info));
            self.pending.insert(key.clone(), info);
        }
        let statuses = items(status, "/containerStatuses").iter().chain(items(status, "/initContainerStatuses"));
        let facts = Pod {
            uid: text(pod, "/metadata/uid").to_owned(),
            pinned: self.pinned(pod, owner),
            belongs_to_node: owner.is_some_and(|owner| owner["kind"] == "DaemonSet" || owner["kind"] == "Node"),
            has_empty_dir: items(spec, "/volumes").iter().any(|volume| volume["emptyDir"].is_object()),
            ready: is_ready(pod),
            restarts: statuses.filter_map(|own| own["restartCount"].as_i64()).max().unwrap_or(0),
            grace_seconds: spec["terminationGracePeriodSeconds"].as_u64().unwrap_or(0),
            may_be_resized: may_be_resized(pod),
        };
        self.pods.insert(key, facts);
    }

    fn pinned(&self, pod: &Value, owner: Option<&Value>) -> Option<&'static str> {
        let Some(owner) = owner else { return Some("it has no controller") };
        let (namespace, spec) = (text(pod, "/metadata/namespace"), &pod["spec"]);
        let is_local = |volume: &Value| {
            let claim = volume["persistentVolumeClaim"]["claimName"].as_str();
            volume["hostPath"].is_object()
                || volume["ephemeral"].is_object()
                || claim.is_some_and(|claim| self.local_claims.contains(&(namespace.to_owned(), claim.to_owned())))
        };
        let annotations = &pod["metadata"]["annotations"];
        // A mistyped value is most likely an opt-out too.
        if annotations[RESCHEDULE].as_str().is_some_and(|value| value != "true")
            || annotations[SAFE_TO_EVICT] == "false"
        {
            return Some("it has opted out");
        }
        if items(spec, "/volumes").iter().any(is_local) {
            return Some("it has a node-local volume");
        }
        let has_claim =
            !items(spec, "/resourceClaims").is_empty() || pod["status"]["extendedResourceClaimStatus"].is_object();
        if spec["schedulingGroup"].is_object() || has_claim {
            return Some("it is in a PodGroup or has a resource claim");
        }
        let known = OWNERS.iter().find(|own| owner["kind"] == *own.kind && owner["apiVersion"] == *own.api_version)?;
        match self.templates.get(&(namespace.to_owned(), known.kind.to_string(), text(owner, "/name").to_owned())) {
            None => Some("its controller is gone"),
            Some(template) if template["nodeName"].is_string() => Some("its controller's template names its node"),
            Some(template) if !follows(template, pod) => Some("its controller's template has changed"),
            Some(_) => None,
        }
    }
}

/// A resize is among the few changes that raise a pod's generation.
fn may_be_resized(pod: &Value) -> bool {
    pod["metadata"]["generation"].as_i64() > Some(1)
}

/// Whether the pod was made from a template like this one.
fn follows(template: &Value, pod: &Value) -> bool {
    let mut template = template.clone();
    if may_be_resized(pod) {
        template["resources"] = Value::Null;
        for container in template["containers"].as_array_mut().into_iter().flatten() {
            container["resources"] = Value::Null;
        }
    }
    is_within(&template, &placement(&pod["spec"]))
}

/// The fields of a pod's spec by which its replacement could fit elsewhere than it does.
fn placement(spec: &Value) -> Value {
    let containers = items(spec, "/containers").iter().chain(items(spec, "/initContainers"));
    let containers =
        containers.map(|own| json!({"name": own["name"], "resources": own["resources"], "ports": own["ports"]}));
    let fields =
        ["nodeName", "nodeSelector", "affinity", "topologySpreadConstraints", "priorityClassName", "resources"];
    let mut kept: Value = fields.into_iter().map(|field| (field, spec[field].clone())).collect();
    kept["containers"] = containers.collect();
    kept
}

/// Whether `whole` says all that `part` says. Defaults and admission add to a template, so equality would be too strict.
fn is_within(part: &Value, whole: &Value) -> bool {
    match part {
        Value::Null => true,
        Value::Object(fields) => fields.iter().all(|(name, own)| is_within(own, &whole[name])),
        Value::Array(list) => list.iter().all(|own| items(whole, "").iter().any(|other| is_within(own, other))),
        _ => part == whole,
    }
}

/// Validates a pod's opt-out.
pub fn validate_pod_annotation(key: &str, value: &str) -> Result<(), String> {
    if key == RESCHEDULE && !matches!(value, "true" | "false") {
        return Err("expected \"true\" or \"false\"".to_owned());
    }
    Ok(())
}
