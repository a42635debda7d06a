//! What a pod asks of devices: its ResourceClaims, and its containers' requests for extended resources.

use quorate_api::requests::Resources;
use quorate_reflector::client::{items, text};
use serde_json::Value;

use super::{PodInfo, PodKey};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PodDevices {
    pub(crate) claims: Vec<ClaimReference>,
    /// Init containers first. Empty unless the pod requests an extended resource.
    pub(crate) containers: Vec<ContainerRequests>,
    /// The pod had no node when it was read.
    pub(crate) is_unbound: bool,
}

/// An item of `spec.resourceClaims`, or a bound pod's claim for its extended resources.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClaimReference {
    pub(crate) name: String,
    /// Absent until the claim has been created from its template.
    pub(crate) claim: Option<String>,
    pub(crate) is_generated: bool,
    pub(crate) is_extended: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ContainerRequests {
    pub(crate) name: String,
    /// It exits before the next container starts, which a sidecar does not.
    pub(crate) is_init: bool,
    pub(crate) requests: Resources,
}

impl PodDevices {
    pub(super) fn read(pod: &Value, requests: &Resources) -> Option<Self> {
        let has_extended = requests.iter().any(|(name, _)| name.contains('/'));
        if pod["spec"].get("resourceClaims").is_none() && !has_extended {
            return None;
        }

        let listed = items(pod, "/spec/resourceClaims");
        let mut claims: Vec<_> = listed.iter().filter_map(|item| ClaimReference::read(pod, item)).collect();
        let is_unbound = text(pod, "/spec/nodeName").is_empty();
        if !is_unbound && let Some(claim) = pod.pointer("/status/extendedResourceClaimStatus/resourceClaimName") {
            let claim = claim.as_str().map(str::to_owned);
            claims.push(ClaimReference { claim, is_extended: true, ..ClaimReference::default() });
        }

        let mut containers = Vec::new();
        for (list, is_init) in [("/spec/initContainers", true), ("/spec/containers", false)] {
            containers.extend(items(pod, list).iter().filter(|_| has_extended).map(|container| ContainerRequests {
                name: text(container, "/name").to_owned(),
                is_init: is_init && container["restartPolicy"] != "Always",
                requests: Resources::from_json(container.pointer("/resources/requests")).unwrap_or_default(),
            }));
        }

        Some(Self { claims, containers, is_unbound })
    }
}

impl ClaimReference {
    /// None if the pod's status lists the item without a claim, which means that none is needed.
    fn read(pod: &Value, item: &Value) -> Option<Self> {
        let named = item.get("resourceClaimName");
        let status = items(pod, "/status/resourceClaimStatuses").iter().find(|status| status["name"] == item["name"]);
        let claim = match (named, status) {
            (None, Some(status)) => Some(status.get("resourceClaimName")?),
            _ => named,
        };

        Some(Self {
            name: text(item, "/name").to_owned(),
            claim: claim.and_then(Value::as_str).map(str::to_owned),
            is_generated: named.is_none(),
            is_extended: false,
        })
    }

    pub(crate) fn key(&self, pod: &PodInfo) -> Option<PodKey> {
        Some((pod.key.0.clone(), self.claim.clone()?))
    }
}

impl PodInfo {
    pub(crate) fn device_claims(&self) -> impl Iterator<Item = &ClaimReference> {
        self.devices.iter().flat_map(|devices| &devices.claims)
    }

    /// Whether it may need devices and was read without a node, so that any node that it has is only assumed.
    pub(crate) fn awaits_devices(&self) -> bool {
        self.devices.as_ref().is_some_and(|devices| devices.is_unbound)
    }

    pub(crate) fn awaits_generated_claims(&self) -> bool {
        self.device_claims().any(|reference| reference.claim.is_none())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_come_from_spec_and_status_and_a_sidecar_is_no_init_container() {
        let pod = json!({
            "metadata": {"name": "p"},
            "spec": {
                "nodeName": "a",
                "resourceClaims": [{"name": "shared", "resourceClaimName": "s"}, {"name": "made"}, {"name": "late"}, {"name": "unused"}],
                "initContainers": [{"name": "init"}, {"name": "sidecar", "restartPolicy": "Always"}],
                "containers": [{"name": "main", "resources": {"requests": {"example.com/gpu": "2"}}}],
            },
            "status": {
                "resourceClaimStatuses": [{"name": "made", "resourceClaimName": "m"}, {"name": "unused"}],
                "extendedResourceClaimStatus": {"resourceClaimName": "e"},
            },
        });
        let devices = PodInfo::from_json(&pod).unwrap().devices.unwrap();

        let claims: Vec<_> = devices
            .claims
            .iter()
            .map(|own| (&*own.name, own.claim.as_deref(), own.is_generated, own.is_extended))
            .collect();
        let expected = [
            ("shared", Some("s"), false, false),
            ("made", Some("m"), true, false),
            ("late", None, true, false),
            ("", Some("e"), false, true),
        ];
        assert_eq!(claims, expected);

        let containers: Vec<_> = devices
            .containers
            .iter()
            .map(|own| (&*own.name, own.is_init, own.requests.get("example.com/gpu")))
            .collect();
        assert_eq!(containers, [("init", true, 0), ("sidecar", false, 0), ("main", false, 2)]);
        assert!(!devices.is_unbound);
    }
}
