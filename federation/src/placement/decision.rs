//! The spec of a PlacementDecision: the clusters that one policy chose for one namespace.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::policy::PolicyName;
use super::stable_hash;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Decision {
    pub placement: PolicyName,
    /// Empty for the cluster-scoped objects of a ClusterPlacement.
    pub namespace: String,
    /// When the policy first decided on this namespace, in milliseconds since 1970.
    pub since: i64,
    /// Ordered by name.
    pub clusters: Vec<Assignment>,
    /// When each cluster that was added later was added, in seconds since 1970.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub added: BTreeMap<String, i64>,
    /// Replicas are divided over the clusters, not duplicated in each.
    pub divided: bool,
    /// Why `clusters` last changed.
    pub reason: String,
    /// Clusters that were failed over from, and wait for a failback.
    pub displaced: BTreeSet<String>,
    /// Clusters that were assigned earlier and may still hold copies.
    pub former: BTreeSet<String>,
    /// Workloads with claims that stayed behind when `clusters` changed.
    // Server-side apply turns a map that is sent empty into null, which the schema refuses.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pinned: BTreeMap<String, Vec<Assignment>>,
    /// The last rebalance request that was served.
    pub rebalance: String,
    /// Set for at-most-one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_seconds: Option<u32>,
    /// The policy no longer covers the namespace. The decision is deleted once no cluster holds its copies.
    pub retired: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Assignment {
    pub name: String,
    pub weight: u32,
    pub min_replicas: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_replicas: Option<u32>,
}

/// The object name of a policy's decision for a namespace.
pub(crate) fn name(policy: &PolicyName, namespace: &str) -> String {
    let hash = stable_hash(&[&policy.namespace, &policy.name, namespace]) >> 32;
    let short: String = policy.name.chars().take(100).collect();
    let scope = if namespace.is_empty() { "cluster" } else { namespace };
    format!("{scope}.{}.{hash:08x}", short.trim_end_matches(['.', '-']))
}

impl Decision {
    pub(crate) fn assigns(&self, cluster: &str) -> bool {
        // Deciding asks this of every cluster. The scan is for a list that a user has edited out of order.
        self.clusters.binary_search_by(|assignment| assignment.name.as_str().cmp(cluster)).is_ok()
            || self.clusters.iter().any(|assignment| assignment.name == cluster)
    }

    /// Every cluster that runs a workload of this decision, and so needs its other objects.
    pub fn involved(&self) -> BTreeSet<&str> {
        self.clusters.iter().chain(self.pinned.values().flatten()).map(|assignment| assignment.name.as_str()).collect()
    }

    /// Whether [`Self::involved`] has the cluster, without building that set.
    pub(crate) fn involves(&self, cluster: &str) -> bool {
        self.assigns(cluster) || self.pinned.values().flatten().any(|home| home.name == cluster)
    }

    /// Records in `former` the clusters that `previous` involved and this decision does not.
    pub(crate) fn succeed(&mut self, previous: &Self) {
        let involved = self.involved();
        let earlier = previous.former.iter().map(String::as_str).chain(previous.involved());
        self.former = earlier.filter(|name| !involved.contains(name)).map(str::to_owned).collect();
    }

    pub(crate) fn retire(&self) -> Self {
        let (placement, namespace) = (self.placement.clone(), self.namespace.clone());
        let mut next = Self { placement, namespace, retired: true, reason: "Retired".to_owned(), ..Self::default() };
        next.succeed(self);
        next
    }
}
