//! The released Cluster, which lacks `spec.encrypt`, and the functions that take it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::client::{Client, Error};
use crate::cluster::{ClusterInfo, ClusterSpec, Condition, DeletionPolicy, Metadata, Mode, SecretRef, Status, Taint};
use crate::fencing;
use crate::placement::fleet::{Candidate, Health};
use crate::token::{HubAddress, Token};

#[deprecated(note = "lacks newer fields; read `cluster::CLUSTERS` with a `client::Client`")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cluster {
    pub metadata: Metadata,
    pub spec: Spec,
    pub status: Status,
}

#[deprecated(note = "lacks newer fields; read `cluster::CLUSTERS` with a `client::Client`")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    pub mode: Mode,
    /// The Secret in [`crate::cluster::NAMESPACE`] that holds the kubeconfig, in mode `Direct`.
    pub secret_ref: Option<SecretRef>,
    pub region: String,
    /// Clusters with the same non-empty network name can route to each other's pods.
    pub network: String,
    /// Other clusters cannot reach this one's nodes, so it imports services and exports none.
    pub import_only: bool,
    /// The source addresses of this cluster's nodes as other clusters see them, if they are behind NAT.
    pub egress_ranges: Vec<String>,
    /// The cluster's share of the hash ring; 1 if absent.
    pub weight: Option<u32>,
    pub taints: Vec<Taint>,
    pub deletion_policy: DeletionPolicy,
}

impl Cluster {
    pub fn name(&self) -> &str {
        &self.metadata.name
    }

    /// The Cluster is being deleted, and waits for a finalizer.
    pub fn is_leaving(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.status.conditions.iter().find(|condition| condition.kind == kind)
    }

    /// Makes the garbage collector delete an object along with this Cluster.
    pub fn owner_reference(&self) -> serde_json::Value {
        self.successor().owner_reference()
    }

    pub(super) fn of(cluster: &ClusterInfo) -> Self {
        let ClusterInfo { metadata, spec, status } = cluster.clone();
        let ClusterSpec {
            mode,
            secret_ref,
            region,
            network,
            import_only,
            egress_ranges,
            weight,
            taints,
            deletion_policy,
            ..
        } = spec;
        let spec =
            Spec { mode, secret_ref, region, network, import_only, egress_ranges, weight, taints, deletion_policy };
        Self { metadata, spec, status }
    }

    fn successor(&self) -> ClusterInfo {
        let Self { metadata, spec, status } = self.clone();
        let Spec { mode, secret_ref, region, network, import_only, egress_ranges, weight, taints, deletion_policy } =
            spec;
        let spec = ClusterSpec {
            mode,
            secret_ref,
            region,
            network,
            import_only,
            egress_ranges,
            weight,
            taints,
            deletion_policy,
            encrypt: None,
            paused: false,
        };
        ClusterInfo { metadata, spec, status }
    }
}

/// Why the cluster cannot enforce at-most-one, if it cannot.
#[deprecated(note = "internal to the hub; `explain::sections` reports its decisions")]
pub fn refusal(cluster: &Cluster) -> Option<String> {
    fencing::refusal_of(&cluster.successor())
}

impl Candidate {
    #[deprecated(note = "internal to the hub; `explain::sections` reports its decisions")]
    pub fn new(cluster: &Cluster, health: Health) -> Self {
        Self::of(&cluster.successor(), health)
    }
}

impl Token {
    /// Issues a token for `cluster`, and revokes an earlier one that is unused.
    #[deprecated(note = "run `quorate federation token`")]
    pub async fn create(
        hub: &Client,
        cluster: &Cluster,
        address: HubAddress,
        lifetime: Duration,
    ) -> Result<Self, Error> {
        Self::for_cluster(hub, &cluster.successor(), address, lifetime).await
    }
}
