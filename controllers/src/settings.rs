//! What the caller provides.

use std::sync::Arc;
use std::time::Duration;

use crate::informer::Informers;
use crate::metrics::Metrics;
use crate::selection::Selection;

/// Gives the client that acts as `system:serviceaccount:kube-system:NAME`.
pub type ClientFor = Arc<dyn Fn(&str) -> kube::Client + Send + Sync>;

/// On a hub: gives the clusters that run the target of the HorizontalPodAutoscaler with this namespace and name, each
/// with a client if it is reachable. `None` for an autoscaler that is not the hub's to run.
pub type MemberClusters = Arc<dyn Fn(&str, &str) -> Option<Vec<(String, Option<kube::Client>)>> + Send + Sync>;

/// Whose token is wanted, and where it will be kept.
#[derive(Debug)]
pub struct Wanted<'a> {
    pub namespace: &'a str,
    pub secret: &'a str,
    pub account: &'a str,
    pub uid: &'a str,
}

/// Makes a token: the signing key stays with the caller.
pub type Sign = Arc<dyn Fn(&Wanted<'_>) -> Result<String, String> + Send + Sync>;

pub struct Settings {
    /// Acts as `system:kube-controller-manager`, and lists and watches for all controllers.
    pub client: kube::Client,
    pub client_for: ClientFor,
    pub sign_token: Sign,
    pub metrics: Metrics,
    /// The CA that pods are to trust.
    pub cluster_ca_pem: String,
    /// How old a node's last heartbeat may be.
    pub node_grace: Duration,
    /// For a federation hub: leaves out the controllers of workloads, endpoints, volumes and nodes.
    pub is_hub: bool,
    /// Lets a hub run autoscalers on the metrics of its members.
    pub member_clusters: Option<MemberClusters>,
    /// Leaves out the built-in storage class.
    pub without_local_storage: bool,
    /// Gives LoadBalancer Services the addresses of the nodes.
    pub load_balancer_nodes: bool,
    /// Replaces the pods of a zone as soon as all of its nodes are unreachable.
    pub zone_failover: bool,
    /// Leaves a disk attached to a node that is not ready, until that node unmounts it or is out of service.
    pub without_forced_detach: bool,
    /// A cache that shows every write of earlier leaders. Without it, the controllers begin with lists.
    pub informers: Option<Informers>,
    pub selection: Selection,
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings").field("node_grace", &self.node_grace).finish_non_exhaustive()
    }
}
