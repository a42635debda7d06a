//! Dynamic resource allocation: claims from templates, their release, and eviction from tainted devices.
//!
//! The scheduler allocates. A node's ResourceSlices are owned by the node, so the garbage collector deletes them with it.

pub(crate) mod eviction;
pub(crate) mod release;
pub(crate) mod templates;
#[cfg(test)]
mod tests;

use quorate_api::name::ObjectKey;

use crate::informer::Cache;
use crate::objects::devices::PodClaim;
use crate::objects::{Pod, Projected};

const ACCOUNT: &str = "resource-claim-controller";

/// The pod's status for an item of its `spec.resourceClaims`.
fn status_of<'a>(pod: &'a Pod, reference: &PodClaim) -> Option<&'a PodClaim> {
    pod.status.resource_claim_statuses.iter().find(|status| status.name == reference.name)
}

/// The claims that a pod names, in its spec or in its status.
fn named_claims(pod: &Pod) -> impl Iterator<Item = &str> {
    let references = pod.spec.resource_claims.iter().chain(&pod.status.resource_claim_statuses);
    references.filter_map(|reference| reference.resource_claim_name.as_deref())
}

/// With the one that the scheduler made for its extended resources.
fn claims_of(cache: &Cache, pod: &Pod) -> Vec<ObjectKey> {
    let owned = cache.device_claims.controlled_by(pod.namespace(), pod.uid());
    let named = named_claims(pod).map(|name| ObjectKey::namespaced(pod.namespace(), name));
    named.chain(owned.iter().map(|claim| claim.key())).collect()
}

/// Whether none of its containers runs, or ever will.
fn is_done(pod: &Pod) -> bool {
    pod.is_finished() || (pod.is_deleting() && pod.spec.node_name.is_empty())
}
