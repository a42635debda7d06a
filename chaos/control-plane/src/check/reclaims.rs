//! No pod is evicted from a QuotaPool in vain.
//!
//! No user evicts in the borrower's namespace, so the pool has caused each eviction there. It nominates the claimant first.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::history::{Change, Cluster, NODES, PODS};
use crate::object::{condition, items, key, namespace, node_name, text, uid};
use crate::workload::reclaims::{BORROWER, OWNER};

/// A pending pod with a nomination.
struct Claim {
    pod: String,
    /// The last pod that was evicted while it had one.
    victim: Option<String>,
    /// Whether a node has been out of service since.
    is_excused: bool,
}

pub(super) fn is_reclaimed(pod: &Value) -> bool {
    namespace(pod) == BORROWER
        && condition(pod, "DisruptionTarget").is_some_and(|own| own["reason"] == "EvictionByEvictionAPI")
}

/// Each eviction has a claimant, which keeps its nomination until it is bound, unless it or its node went away.
pub(super) fn in_vain(cluster: &Cluster) -> Vec<String> {
    let (mut claims, mut found) = (BTreeMap::<String, (String, Claim)>::new(), Vec::new());
    cluster.replay(&mut |change, state| {
        let Change { old, new, revision, .. } = change;
        for (node, claim) in claims.values_mut() {
            claim.is_excused |= state.get(NODES, node).is_none_or(|node| !items(&node["spec"]["taints"]).is_empty());
        }
        let Some(pod) = new.as_deref().or(old.as_deref()).filter(|_| change.resource == PODS) else { return };
        if is_reclaimed(pod) && !old.as_deref().is_some_and(is_reclaimed) {
            if claims.is_empty() {
                found.push(format!("{} is evicted at {revision} for no claimant", key(pod)));
            }
            for (_, claim) in claims.values_mut() {
                claim.victim = Some(key(pod));
            }
        }
        if namespace(pod) != OWNER {
            return;
        }
        let nominated = text(&pod["status"]["nominatedNodeName"]);
        if new.is_none() || change.deleted().is_some() || !node_name(pod).is_empty() {
            claims.remove(uid(pod));
        } else if !nominated.is_empty() {
            let claim = Claim { pod: key(pod), victim: None, is_excused: false };
            nominated.clone_into(&mut claims.entry(uid(pod).to_owned()).or_insert((String::new(), claim)).0);
        } else if let Some((_, claim)) = claims.remove(uid(pod)) {
            found.extend(claim.flaw(&format!("loses its nomination at {revision}")));
        }
    });
    found.extend(claims.values().filter_map(|(_, claim)| claim.flaw("is never bound")));
    found
}

impl Claim {
    fn flaw(&self, what: &str) -> Option<String> {
        let victim = self.victim.as_ref().filter(|_| !self.is_excused)?;
        Some(format!("{victim} was evicted for {}, which {what}", self.pod))
    }
}
