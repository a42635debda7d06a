//! Pods. They outnumber every other kind, so what replicas have in common is shared, and what is rare is boxed.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use quorate_api::name::ObjectKey;
use quorate_api::object::Object;
use quorate_api::quota::{Measure, Scope};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};

use super::devices::PodClaim;
use super::{Projected, projected};
use crate::body::Body;

/// Of a pod's annotations, only those with these prefixes are kept.
const ANNOTATION_PREFIXES: [&str; 2] = ["batch.kubernetes.io/", "controller.kubernetes.io/"];

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "Decoded")]
pub(crate) struct Pod {
    /// Without labels and owners: read those through [`Projected`].
    pub(crate) metadata: ObjectMeta,
    labels: Arc<BTreeMap<String, String>>,
    owners: Arc<[OwnerReference]>,
    pub(crate) spec: PodSpec,
    pub(crate) status: PodStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Decoded {
    metadata: ObjectMeta,
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodSpec {
    pub(crate) node_name: String,
    pub(crate) hostname: Box<str>,
    pub(crate) subdomain: Box<str>,
    pub(crate) containers: Arc<[Container]>,
    pub(crate) init_containers: Arc<[Container]>,
    pub(crate) tolerations: Arc<[Toleration]>,
    pub(crate) resources: Option<Box<Resources>>,
    pub(crate) overhead: Option<Box<Value>>,
    pub(crate) active_deadline_seconds: Option<i64>,
    pub(crate) priority_class_name: Box<str>,
    #[serde(deserialize_with = "with_claims")]
    pub(crate) volumes: Box<[Volume]>,
    pub(crate) resource_claims: Box<[PodClaim]>,
    #[serde(deserialize_with = "notable_affinity")]
    pub(crate) affinity: Option<Box<Affinity>>,
}

/// The little that controllers need of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Affinity {
    /// The node that it requires by name, as a DaemonSet's pod does; empty if there is none.
    pub(crate) required_node: String,
    /// All of it, if it looks at other namespaces, which a quota may limit.
    across_namespaces: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Container {
    pub(crate) name: String,
    #[serde(skip_serializing)]
    pub(crate) ports: Box<[ContainerPort]>,
    pub(crate) resources: Resources,
    pub(crate) restart_policy: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_field_names, reason = "the API's names")]
pub(crate) struct ContainerPort {
    pub(crate) name: String,
    pub(crate) container_port: i32,
    pub(crate) protocol: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Resources {
    pub(crate) requests: Map<String, Value>,
    pub(crate) limits: Map<String, Value>,
}

/// The quantities of the resources whose usage is measured.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Requests {
    pub(crate) cpu: Option<Value>,
    pub(crate) memory: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_field_names, reason = "the API's names")]
pub(crate) struct Toleration {
    pub(crate) key: String,
    pub(crate) operator: String,
    pub(crate) value: String,
    pub(crate) effect: String,
    pub(crate) toleration_seconds: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Volume {
    pub(crate) name: String,
    pub(crate) persistent_volume_claim: Option<ClaimSource>,
    pub(crate) ephemeral: Option<Box<Value>>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ClaimSource {
    pub(crate) claim_name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodStatus {
    pub(crate) phase: String,
    pub(crate) reason: String,
    #[serde(rename = "qosClass", deserialize_with = "is_best_effort")]
    pub(crate) is_best_effort: bool,
    #[serde(rename = "podIP")]
    pub(crate) pod_ip: String,
    #[serde(rename = "podIPs")]
    pub(crate) pod_ips: Box<[PodIp]>,
    pub(crate) conditions: Box<[PodCondition]>,
    pub(crate) container_statuses: Box<[ContainerStatus]>,
    pub(crate) init_container_statuses: Box<[ContainerStatus]>,
    pub(crate) start_time: Option<Time>,
    pub(crate) resource_claim_statuses: Box<[PodClaim]>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct PodIp {
    pub(crate) ip: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodCondition {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) status: String,
    pub(crate) last_transition_time: Option<Time>,
    #[serde(rename = "reason", deserialize_with = "is_infeasible")]
    is_infeasible: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ContainerStatus {
    pub(crate) name: String,
    #[serde(skip_serializing)]
    pub(crate) restart_count: i32,
    #[serde(skip_serializing)]
    pub(crate) state: ContainerState,
    /// These two are kept only for a pod that [may be resized](Pod::may_be_resized).
    #[serde(skip_serializing_if = "Option::is_none")]
    allocated_resources: Option<Box<Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resources: Option<Box<Value>>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct ContainerState {
    pub(crate) running: Option<serde::de::IgnoredAny>,
    pub(crate) terminated: Option<Box<Terminated>>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Terminated {
    pub(crate) exit_code: i32,
    pub(crate) finished_at: Option<Time>,
}

projected!(resource Pod, NamespaceResourceScope);

impl Projected for Pod {
    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn labels(&self) -> &BTreeMap<String, String> {
        &self.labels
    }

    fn owners(&self) -> &[OwnerReference] {
        &self.owners
    }
}

impl From<Decoded> for Pod {
    fn from(Decoded { metadata, spec, status }: Decoded) -> Self {
        Self::new(metadata, spec, status)
    }
}

impl Pod {
    pub(crate) fn new(mut metadata: ObjectMeta, spec: PodSpec, status: PodStatus) -> Self {
        let labels = Arc::new(metadata.labels.take().unwrap_or_default());
        let owners = metadata.owner_references.take().unwrap_or_default().into();
        metadata.generate_name = None;
        if let Some(annotations) = &mut metadata.annotations {
            annotations.retain(|key, _| ANNOTATION_PREFIXES.iter().any(|prefix| key.starts_with(prefix)));
        }
        // An emptied map keeps its allocation.
        metadata.annotations.take_if(|annotations| annotations.is_empty());

        let mut pod = Self { metadata, labels, owners, spec, status };
        if !pod.may_be_resized() {
            for status in pod.status.container_statuses.iter_mut().chain(&mut pod.status.init_container_statuses) {
                status.allocated_resources = None;
                status.resources = None;
            }
        }
        pod
    }

    /// Replaces each shareable part by an equal one of `others`.
    pub(crate) fn share(&mut self, others: &[&Self]) {
        fn reuse<T: PartialEq + ?Sized>(own: &mut Arc<T>, others: &[&Pod], part: fn(&Pod) -> &Arc<T>) {
            if let Some(equal) = others.iter().map(|other| part(other)).find(|other| **other == *own) {
                *own = Arc::clone(equal);
            }
        }
        reuse(&mut self.labels, others, |pod| &pod.labels);
        reuse(&mut self.owners, others, |pod| &pod.owners);
        reuse(&mut self.spec.containers, others, |pod| &pod.spec.containers);
        reuse(&mut self.spec.init_containers, others, |pod| &pod.spec.init_containers);
        reuse(&mut self.spec.tolerations, others, |pod| &pod.spec.tolerations);
    }

    /// Neither finished nor on its way out: counts as a replica.
    pub(crate) fn is_active(&self) -> bool {
        !self.is_finished() && !self.is_deleting()
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.status.phase == "Succeeded" || self.status.phase == "Failed"
    }

    pub(crate) fn ready_condition(&self) -> Option<&PodCondition> {
        self.status.conditions.iter().find(|condition| condition.kind == "Ready")
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.ready_condition().is_some_and(|ready| ready.status == "True")
    }

    /// Ready for at least `min_ready` seconds. `Err` holds how many seconds are missing, if only time is.
    pub(crate) fn availability(&self, min_ready: i32, now: jiff::Timestamp) -> Result<(), Option<i64>> {
        if !self.is_ready() {
            return Err(None);
        }
        if min_ready <= 0 {
            return Ok(());
        }
        let since = self.ready_condition().and_then(|ready| ready.last_transition_time.as_ref());
        let missing =
            since.map_or(i64::from(min_ready), |since| since.0.as_second() + i64::from(min_ready) - now.as_second());
        if missing <= 0 { Ok(()) } else { Err(Some(missing)) }
    }

    /// All addresses; the first is the primary one.
    pub(crate) fn addresses(&self) -> Vec<&str> {
        if self.status.pod_ips.is_empty() {
            return Some(self.status.pod_ip.as_str()).filter(|ip| !ip.is_empty()).into_iter().collect();
        }
        self.status.pod_ips.iter().map(|own| own.ip.as_str()).collect()
    }

    /// Its spec has changed, so its status may hold more resources than its spec asks for. A deletion is a generation too.
    pub(crate) fn may_be_resized(&self) -> bool {
        !self.is_finished() && self.generation() > 1 + i64::from(self.is_deleting())
    }

    /// The fields by which quotas measure a pod, as JSON. Pods for which they are equal use the same of any quota.
    pub(crate) fn metered(&self) -> Vec<u8> {
        let metadata = Body::new()
            .with_some("deletionTimestamp", self.metadata.deletion_timestamp.as_ref())
            .with_some("deletionGracePeriodSeconds", self.metadata.deletion_grace_period_seconds);
        let spec = Body::new()
            .with("containers", &self.spec.containers[..])
            .with("initContainers", &self.spec.init_containers[..])
            .with_some("resources", self.spec.resources.as_ref())
            .with_some("overhead", self.spec.overhead.as_ref())
            .with_some("activeDeadlineSeconds", self.spec.active_deadline_seconds)
            .with("priorityClassName", &self.spec.priority_class_name)
            .with_some("affinity", self.spec.affinity.as_ref().and_then(|own| own.across_namespaces.as_ref()));

        let mut status = Body::new()
            .with_some("phase", self.is_finished().then_some(&self.status.phase))
            .with_some("qosClass", self.status.is_best_effort.then_some("BestEffort"));
        if self.may_be_resized() {
            let infeasible = self.status.conditions.iter().filter(|own| own.is_infeasible);
            let conditions: Vec<_> = infeasible.map(|own| json!({"type": own.kind, "reason": "Infeasible"})).collect();
            status = status
                .with("containerStatuses", &self.status.container_statuses)
                .with("initContainerStatuses", &self.status.init_container_statuses)
                .with("conditions", conditions);
        }

        Body::new().nest("metadata", &metadata).nest("spec", &spec).nest("status", &status).into_bytes()
    }

    pub(crate) fn claim_keys(&self) -> impl Iterator<Item = ObjectKey> {
        self.spec.volumes.iter().map(|volume| ObjectKey::namespaced(self.namespace(), volume.claim_name(self)))
    }

    /// An ephemeral volume refers only to a claim that this pod owns.
    pub(crate) fn uses(&self, claim: &impl Projected) -> bool {
        self.spec.volumes.iter().any(|volume| {
            volume.claim_name(self) == claim.name()
                && (volume.ephemeral.is_none() || claim.is_controlled_by(self.uid()))
        })
    }
}

impl PodSpec {
    /// The ordinary containers and the sidecars.
    pub(crate) fn long_running(&self) -> impl Iterator<Item = &Container> {
        let sidecars = self.init_containers.iter().filter(|container| container.restart_policy == "Always");
        self.containers.iter().chain(sidecars)
    }
}

impl Volume {
    /// The claim behind this volume of `pod`.
    pub(crate) fn claim_name(&self, pod: &Pod) -> String {
        match &self.persistent_volume_claim {
            Some(source) => source.claim_name.clone(),
            None => format!("{}-{}", pod.name(), self.name),
        }
    }
}

fn notable_affinity<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<Affinity>>, D::Error> {
    let whole = Value::deserialize(from)?;
    let terms = &whole["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    let mut fields = terms.as_array().into_iter().flatten().filter_map(|term| term["matchFields"].as_array()).flatten();
    let named = fields.find(|field| field["key"] == "metadata.name" && field["operator"] == "In");
    let required_node = named.and_then(|field| field["values"][0].as_str()).unwrap_or_default().to_owned();

    let scope = Scope { name: "CrossNamespacePodAffinity".to_owned(), ..Scope::default() };
    let pod = Object::from_value(json!({"spec": {"affinity": whole}}));
    let across_namespaces = pod.is_ok_and(|pod| scope.holds(Measure::Pod, &pod)).then_some(whole);

    let affinity = Affinity { required_node, across_namespaces };
    Ok((affinity != Affinity::default()).then(|| Box::new(affinity)))
}

fn is_infeasible<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Ok(Option::<String>::deserialize(from)?.is_some_and(|reason| reason == "Infeasible"))
}

fn is_best_effort<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Ok(String::deserialize(from)? == "BestEffort")
}

/// Nearly every pod has volumes, and few have claims: the others are not kept.
fn with_claims<'de, D: Deserializer<'de>>(from: D) -> Result<Box<[Volume]>, D::Error> {
    let mut volumes = Vec::<Volume>::deserialize(from)?;
    volumes.retain(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some());
    Ok(volumes.into())
}
