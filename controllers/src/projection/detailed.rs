//! Projections with the fields that were added after the first release.
//!
//! A released projection has only public fields, so a new field would break struct literals. New fields go into its
//! details, which are decoded from the same watch event.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Condition, Named, Projected};

/// Dereferences to the released projection, which it shares with the base cache.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Detailed<K, D> {
    pub(crate) base: Arc<K>,
    pub(crate) details: D,
}

pub(crate) type Pod = Detailed<super::Pod, Parts<PodSpec, PodStatus>>;
pub(crate) type Node = Detailed<super::Node, Parts<Unread, NodeStatus>>;
pub(crate) type Service = Detailed<super::Service, Parts<ServiceSpec, ServiceStatus>>;
pub(crate) type StatefulSet = Detailed<super::StatefulSet, Parts<StatefulSetSpec, Unread>>;
pub(crate) type EndpointSlice = Detailed<super::EndpointSlice, SliceDetails>;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Parts<Spec: Default, Status: Default> {
    pub(crate) spec: Spec,
    pub(crate) status: Status,
}

type Unread = serde::de::IgnoredAny;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodSpec {
    pub(crate) containers: Vec<Container>,
    pub(crate) init_containers: Vec<Container>,
    pub(crate) resources: Resources,
    #[serde(deserialize_with = "only_ephemeral")]
    pub(crate) volumes: Vec<EphemeralVolume>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) resources: Resources,
    pub(crate) restart_policy: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Resources {
    pub(crate) requests: Requests,
}

/// The quantities of the resources whose usage is measured.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Requests {
    pub(crate) cpu: Option<Value>,
    pub(crate) memory: Option<Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct EphemeralVolume {
    pub(crate) name: String,
    pub(crate) ephemeral: Option<Box<Value>>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PodStatus {
    pub(crate) container_statuses: Vec<ContainerStatus>,
    pub(crate) init_container_statuses: Vec<ContainerStatus>,
    pub(crate) start_time: Option<Time>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ContainerStatus {
    pub(crate) name: String,
    pub(crate) restart_count: i32,
    pub(crate) state: ContainerState,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ContainerState {
    pub(crate) terminated: Option<Terminated>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Terminated {
    pub(crate) exit_code: i32,
    pub(crate) finished_at: Option<Time>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NodeStatus {
    pub(crate) addresses: Vec<NodeAddress>,
    pub(crate) allocatable: Requests,
    pub(crate) volumes_in_use: Vec<String>,
    pub(crate) volumes_attached: Vec<Named>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NodeAddress {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) address: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ServiceSpec {
    pub(crate) external_traffic_policy: String,
    pub(crate) traffic_distribution: String,
    pub(crate) load_balancer_class: Option<String>,
    #[serde(rename = "loadBalancerIP")]
    pub(crate) load_balancer_ip: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ServiceStatus {
    pub(crate) load_balancer: LoadBalancerStatus,
    pub(crate) conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct LoadBalancerStatus {
    pub(crate) ingress: Vec<LoadBalancerIngress>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct LoadBalancerIngress {
    pub(crate) ip: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct StatefulSetSpec {
    pub(crate) persistent_volume_claim_retention_policy: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SliceDetails {
    /// In the order of the released projection's endpoints.
    pub(crate) endpoints: Option<Vec<EndpointDetails>>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct EndpointDetails {
    pub(crate) hints: Option<Hints>,
}

/// Which clients should use an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Hints {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) for_nodes: Vec<Hint>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) for_zones: Vec<Hint>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hint {
    pub(crate) name: String,
}

impl<K, D> Deref for Detailed<K, D> {
    type Target = K;

    fn deref(&self) -> &K {
        &self.base
    }
}

impl<K, D> std::borrow::Borrow<K> for Detailed<K, D> {
    fn borrow(&self) -> &K {
        &self.base
    }
}

impl<K: Projected, D> Projected for Detailed<K, D> {
    fn metadata(&self) -> &ObjectMeta {
        self.base.metadata()
    }
}

#[cfg(test)]
impl<'de, K: Deserialize<'de>, D: Deserialize<'de>> Deserialize<'de> for Detailed<K, D> {
    fn deserialize<From: serde::Deserializer<'de>>(from: From) -> Result<Self, From::Error> {
        let object = Value::deserialize(from)?;
        let base = K::deserialize(object.clone()).map_err(serde::de::Error::custom)?;
        Ok(Self { base: Arc::new(base), details: D::deserialize(object).map_err(serde::de::Error::custom)? })
    }
}

impl PodSpec {
    /// The ordinary containers and the sidecars.
    pub(crate) fn long_running(&self) -> impl Iterator<Item = &Container> {
        let sidecars = self.init_containers.iter().filter(|container| container.restart_policy == "Always");
        self.containers.iter().chain(sidecars)
    }
}

fn only_ephemeral<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<EphemeralVolume>, D::Error> {
    let mut volumes = Vec::<EphemeralVolume>::deserialize(from)?;
    volumes.retain(|volume| volume.ephemeral.is_some());
    volumes.shrink_to_fit();
    Ok(volumes)
}
