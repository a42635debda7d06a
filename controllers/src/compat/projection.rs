//! The fields of each kind that released plans read.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_api::name::ObjectKey;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::Convert;
pub use crate::objects::persistent::{Modification, VolumeAttributesClass};
pub use crate::objects::{
    BudgetSpec, BudgetStatus, ClaimSource, ClusterRole, Condition, ConfigMap, ContainerPort, ControllerRevision,
    DaemonSet, DaemonSetSpec, DaemonSetStatus, Deployment, DeploymentSpec, DeploymentStatus, Endpoint, EndpointAddress,
    EndpointConditions, EndpointPort, EndpointSubset, Endpoints, IpAddress, Lease, LeaseSpec, Named, Namespace,
    NamespaceSpec, NamespaceStatus, NodeSpec, OrderedRollingUpdate, OrderedStrategy, PodDisruptionBudget, PodIp,
    Projected, QuotaStatus, ReplicaSet, ReplicaSetSpec, ReplicaStatus, ReplicationController,
    ReplicationControllerSpec, ResourceQuota, RollingUpdate, Secret, SecretData, ServiceAccount, ServiceCidr,
    ServiceCidrSpec, ServiceCidrStatus, ServicePort, StatefulSetStatus, Strategy, Taint, TargetRef, TokenData,
    TokenSecret, Toleration, condition,
};
use crate::objects::{null_as_empty, projected};

mod convert;

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Pod {
    pub metadata: ObjectMeta,
    pub spec: PodSpec,
    pub status: PodStatus,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodSpec {
    pub node_name: String,
    pub hostname: String,
    pub subdomain: String,
    pub containers: Vec<Container>,
    pub init_containers: Vec<Container>,
    pub tolerations: Vec<Toleration>,
    #[serde(deserialize_with = "with_claims")]
    pub volumes: Vec<Volume>,
    /// Kept whole: which node a daemon's pod is meant for is said in it.
    pub affinity: Option<Value>,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Container {
    pub ports: Vec<ContainerPort>,
    pub restart_policy: String,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodStatus {
    pub phase: String,
    pub reason: String,
    #[serde(rename = "podIP")]
    pub pod_ip: String,
    #[serde(rename = "podIPs")]
    pub pod_ips: Vec<PodIp>,
    pub conditions: Vec<Condition>,
    pub container_statuses: Vec<ContainerStatus>,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainerStatus {
    pub restart_count: i32,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Node {
    pub metadata: ObjectMeta,
    pub spec: NodeSpec,
    pub status: NodeStatus,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeStatus {
    pub conditions: Vec<Condition>,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Service {
    pub metadata: ObjectMeta,
    pub spec: ServiceSpec,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceSpec {
    pub selector: BTreeMap<String, String>,
    pub ports: Vec<ServicePort>,
    #[serde(rename = "clusterIP")]
    pub cluster_ip: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub ip_families: Vec<String>,
    pub publish_not_ready_addresses: bool,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EndpointSlice {
    pub metadata: ObjectMeta,
    pub address_type: String,
    #[serde(deserialize_with = "null_as_empty")]
    pub endpoints: Vec<Endpoint>,
    #[serde(deserialize_with = "null_as_empty")]
    pub ports: Vec<EndpointPort>,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StatefulSet {
    pub metadata: ObjectMeta,
    pub spec: StatefulSetSpec,
    pub status: StatefulSetStatus,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StatefulSetSpec {
    pub replicas: Option<i32>,
    pub selector: Value,
    pub template: Value,
    pub volume_claim_templates: Vec<Value>,
    pub service_name: String,
    pub pod_management_policy: String,
    pub update_strategy: OrderedStrategy,
    pub revision_history_limit: Option<i32>,
    pub min_ready_seconds: i32,
    pub ordinals: BTreeMap<String, i32>,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PersistentVolume {
    pub metadata: ObjectMeta,
    pub spec: StorageSpec,
    pub status: StorageStatus,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PersistentVolumeClaim {
    pub metadata: ObjectMeta,
    pub spec: StorageSpec,
    pub status: StorageStatus,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageSpec {
    pub volume_attributes_class_name: String,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageStatus {
    pub phase: String,
    pub current_volume_attributes_class_name: String,
    pub modify_volume_status: Modification,
}

#[deprecated(note = "the controllers' projection of this kind is private")]
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Volume {
    pub name: String,
    pub persistent_volume_claim: Option<ClaimSource>,
    pub ephemeral: Option<IgnoredAny>,
}

projected!(Pod, NamespaceResourceScope);
projected!(Node, ClusterResourceScope);
projected!(Service, NamespaceResourceScope);
projected!(EndpointSlice, NamespaceResourceScope);
projected!(StatefulSet, NamespaceResourceScope);
projected!(PersistentVolume, ClusterResourceScope);
projected!(PersistentVolumeClaim, NamespaceResourceScope);

impl Pod {
    /// Neither finished nor on its way out: counts as a replica.
    pub fn is_active(&self) -> bool {
        !self.is_finished() && self.metadata.deletion_timestamp.is_none()
    }

    pub fn is_finished(&self) -> bool {
        self.status.phase == "Succeeded" || self.status.phase == "Failed"
    }

    pub fn is_ready(&self) -> bool {
        condition(&self.status.conditions, "Ready").is_some_and(|ready| ready.status == "True")
    }

    /// Ready for at least `min_ready` seconds. `Err` holds how many seconds are missing, if only time is.
    pub fn availability(&self, min_ready: i32, now: jiff::Timestamp) -> Result<(), Option<i64>> {
        if !self.is_ready() {
            return Err(None);
        }
        if min_ready <= 0 {
            return Ok(());
        }
        let since = condition(&self.status.conditions, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
        let missing =
            since.map_or(i64::from(min_ready), |since| since.0.as_second() + i64::from(min_ready) - now.as_second());
        if missing <= 0 { Ok(()) } else { Err(Some(missing)) }
    }

    /// All addresses; the first is the primary one.
    pub fn addresses(&self) -> Vec<&str> {
        if self.status.pod_ips.is_empty() {
            return Some(self.status.pod_ip.as_str()).filter(|ip| !ip.is_empty()).into_iter().collect();
        }
        self.status.pod_ips.iter().map(|own| own.ip.as_str()).collect()
    }

    /// Containers whose ports a service may name: the ordinary ones and the init containers that stay.
    pub fn port_containers(&self) -> impl Iterator<Item = &Container> {
        let sidecars = self.spec.init_containers.iter().filter(|container| container.restart_policy == "Always");
        self.spec.containers.iter().chain(sidecars)
    }

    pub fn claim_keys(&self) -> impl Iterator<Item = ObjectKey> {
        self.spec.volumes.iter().map(|volume| ObjectKey::namespaced(self.namespace(), volume.claim_name(self)))
    }

    /// An ephemeral volume refers only to a claim that this pod owns.
    pub fn uses(&self, claim: &impl Projected) -> bool {
        self.spec.volumes.iter().any(|volume| {
            volume.claim_name(self) == claim.name()
                && (volume.ephemeral.is_none() || claim.is_controlled_by(self.uid()))
        })
    }
}

impl Volume {
    /// The claim behind this volume of `pod`.
    pub fn claim_name(&self, pod: &Pod) -> String {
        match &self.persistent_volume_claim {
            Some(source) => source.claim_name.clone(),
            None => format!("{}-{}", pod.name(), self.name),
        }
    }
}

/// Nearly every pod has volumes, and few have claims: the others are not kept.
fn with_claims<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Volume>, D::Error> {
    let mut volumes = Vec::<Volume>::deserialize(from)?;
    volumes.retain(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some());
    volumes.shrink_to_fit();
    Ok(volumes)
}

impl Service {
    pub fn is_headless(&self) -> bool {
        self.spec.cluster_ip == "None"
    }
}

impl StatefulSet {
    pub fn replicas(&self) -> i32 {
        self.spec.replicas.unwrap_or(1)
    }

    /// The number of the first pod.
    pub fn first_ordinal(&self) -> i32 {
        self.spec.ordinals.get("start").copied().unwrap_or(0)
    }
}

impl Node {
    pub fn zone(&self) -> Option<&String> {
        self.labels().get("topology.kubernetes.io/zone")
    }

    /// Region and zone: where nodes fail together.
    pub fn failure_domain(&self) -> (String, String) {
        self.convert().failure_domain()
    }
}
