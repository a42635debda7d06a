//! What a pod says of devices. `PodInfo` is released and cannot grow, so this is kept in its `spec`, under [`DEVICES`].

use quorate_api::requests::Resources;
use quorate_reflector::client::{items, text};
use serde_json::{Value, json};

use super::{PodInfo, PodKey};

pub(crate) const DEVICES: &str = "devices";

/// An item of `spec.resourceClaims`, or a bound pod's claim for its extended resources.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClaimReference<'a> {
    pub(crate) name: &'a str,
    /// Absent until the claim has been created from its template.
    claim: Option<&'a str>,
    pub(crate) is_generated: bool,
    pub(crate) is_extended: bool,
}

impl ClaimReference<'_> {
    pub(crate) fn key(&self, pod: &PodInfo) -> Option<PodKey> {
        Some((pod.key.0.clone(), self.claim?.to_owned()))
    }
}

impl PodInfo {
    pub(crate) fn device_claims(&self) -> impl Iterator<Item = ClaimReference<'_>> {
        self.list(&[DEVICES, "claims"]).iter().map(|own| ClaimReference {
            name: own["name"].as_str().unwrap_or_default(),
            claim: own["claim"].as_str(),
            is_generated: own["isGenerated"] == true,
            is_extended: own["isExtended"] == true,
        })
    }

    /// Whether it may need devices and was read without a node, so that any node that it has is only assumed.
    pub(crate) fn awaits_devices(&self) -> bool {
        self.value(&[DEVICES, "isUnbound"]).is_some_and(|own| own == true)
    }

    pub(crate) fn awaits_generated_claims(&self) -> bool {
        self.device_claims().any(|reference| reference.claim.is_none())
    }
}

/// None for a pod with neither claims nor extended resources.
pub(super) fn read(pod: &Value, requests: &Resources) -> Option<Value> {
    let has_extended = requests.iter().any(|(name, _)| name.contains('/'));
    if pod["spec"].get("resourceClaims").is_none() && !has_extended {
        return None;
    }
    let reference = |own: &Value| {
        if let Some(claim) = own.get("resourceClaimName") {
            return Some(json!({"name": own["name"], "claim": claim}));
        }
        let status = items(pod, "/status/resourceClaimStatuses").iter().find(|status| status["name"] == own["name"]);
        // A status without a claim says that none is needed.
        let claim = status.map_or(Some(&Value::Null), |status| status.get("resourceClaimName"))?;
        Some(json!({"name": own["name"], "claim": claim, "isGenerated": true}))
    };
    let mut claims: Vec<Value> = items(pod, "/spec/resourceClaims").iter().filter_map(reference).collect();
    let is_unbound = text(pod, "/spec/nodeName").is_empty();
    let extended = pod.pointer("/status/extendedResourceClaimStatus/resourceClaimName").filter(|_| !is_unbound);
    claims.extend(extended.map(|claim| json!({"claim": claim, "isExtended": true})));
    let mut containers = Vec::new();
    for (list, is_init) in [("/spec/initContainers", true), ("/spec/containers", false)] {
        containers.extend(items(pod, list).iter().filter(|_| has_extended).map(|own| {
            let is_init = is_init && own["restartPolicy"] != "Always";
            json!({"name": own["name"], "isInit": is_init, "requests": own["resources"]["requests"]})
        }));
    }
    Some(json!({"claims": claims, "containers": containers, "isUnbound": is_unbound}))
}
