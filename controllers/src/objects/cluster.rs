//! Nodes, namespaces and what each namespace is given.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, Time};
use serde::{Deserialize, Serialize};

use super::{Condition, Named, Requests, projected};

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Node {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: NodeSpec,
    pub(crate) status: NodeStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NodeSpec {
    pub(crate) unschedulable: bool,
    pub(crate) taints: Vec<Taint>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Taint {
    pub(crate) effect: String,
    pub(crate) key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) time_added: Option<Time>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) value: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NodeStatus {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) addresses: Vec<NodeAddress>,
    pub(crate) allocatable: Requests,
    pub(crate) declared_features: Vec<String>,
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
pub(crate) struct Lease {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: LeaseSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct LeaseSpec {
    pub(crate) renew_time: Option<MicroTime>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Namespace {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: NamespaceSpec,
    pub(crate) status: NamespaceStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NamespaceSpec {
    pub(crate) finalizers: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NamespaceStatus {
    pub(crate) phase: String,
    pub(crate) conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ServiceAccount {
    pub(crate) metadata: ObjectMeta,
    pub(crate) secrets: Vec<Named>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ConfigMap {
    pub(crate) metadata: ObjectMeta,
    pub(crate) data: BTreeMap<String, String>,
}

/// A bootstrap token, without what it opens.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Secret {
    pub(crate) metadata: ObjectMeta,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) data: SecretData,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct SecretData {
    pub(crate) expiration: Option<ByteString>,
}

projected!(Secret, NamespaceResourceScope);
projected!(Node, ClusterResourceScope);
projected!(Lease, NamespaceResourceScope);
projected!(Namespace, ClusterResourceScope);
projected!(ServiceAccount, NamespaceResourceScope);
projected!(ConfigMap, NamespaceResourceScope);

impl ConfigMap {
    /// The name of the only ones that are watched.
    pub(crate) const ROOT_CA: &'static str = "kube-root-ca.crt";
}

impl Secret {
    pub(crate) const TYPE: &'static str = "bootstrap.kubernetes.io/token";
}

impl Node {
    pub(crate) fn zone(&self) -> Option<&String> {
        self.metadata.labels.as_ref().and_then(|labels| labels.get("topology.kubernetes.io/zone"))
    }

    pub(crate) fn is_ready(&self) -> bool {
        super::condition(&self.status.conditions, "Ready").is_some_and(|ready| ready.status == "True")
    }

    /// Region and zone: where nodes fail together.
    pub(crate) fn failure_domain(&self) -> (String, String) {
        let label = |key: &str| self.metadata.labels.as_ref().and_then(|labels| labels.get(key)).cloned();
        (
            label("topology.kubernetes.io/region").unwrap_or_default(),
            label("topology.kubernetes.io/zone").unwrap_or_default(),
        )
    }
}
