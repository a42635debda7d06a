//! Writes a Node's status by a strategic patch, which keeps what others have added.
//!
//! Such a patch merges addresses by their type, so it cannot carry the two of one type that a dual-stack node has. Those
//! are written by a second patch, and only if they differ.

use k8s_openapi::api::core::v1::{Node, NodeAddress, NodeStatus};
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

/// Controllers answer a new status with writes of their own, so the second patch often meets a conflict.
const ADDRESS_ATTEMPTS: u32 = 5;
const IP_TYPES: [&str; 2] = ["InternalIP", "ExternalIP"];

/// Returns the Node as it is stored.
pub(crate) async fn write(api: &Api<Node>, name: &str, status: &NodeStatus) -> kube::Result<Node> {
    let (params, wanted) = (PatchParams::default(), status.addresses.as_deref().unwrap_or_default());
    let mut patch = json!({ "status": status });
    let has_pair = IP_TYPES.iter().any(|kind| of_type(wanted, kind).len() > 1);
    if let Some(fields) = patch["status"].as_object_mut().filter(|_| has_pair) {
        fields.remove("addresses");
    }
    let mut node = api.patch_status(name, &params, &Patch::Strategic(patch)).await?;
    let mut attempts = 0;
    loop {
        let stored = node.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default();
        let Some(addresses) = corrected(stored, wanted) else { return Ok(node) };
        let metadata = json!({ "resourceVersion": node.metadata.resource_version });
        let patch = json!({ "metadata": metadata, "status": { "addresses": addresses } });
        attempts += 1;
        match api.patch_status(name, &params, &Patch::Merge(patch)).await {
            Err(kube::Error::Api(refusal)) if refusal.is_conflict() && attempts < ADDRESS_ATTEMPTS => {}
            written => return written,
        }
        node = api.get(name).await?;
    }
}

fn of_type<'a>(addresses: &'a [NodeAddress], kind: &str) -> Vec<&'a str> {
    addresses.iter().filter(|it| it.type_ == kind).map(|it| it.address.as_str()).collect()
}

/// The whole list, if the addresses of a node that has or had IPv6 differ. Addresses of other types stay.
fn corrected<'a>(stored: &'a [NodeAddress], wanted: &'a [NodeAddress]) -> Option<Vec<&'a NodeAddress>> {
    let mut own_types = IP_TYPES.iter().filter(|kind| !of_type(wanted, kind).is_empty());
    let has_ipv6 = stored.iter().chain(wanted).any(|it| it.address.contains(':'));
    let differs = has_ipv6 && own_types.any(|kind| of_type(stored, kind) != of_type(wanted, kind));
    let others = stored.iter().filter(|it| wanted.iter().all(|own| own.type_ != it.type_));
    differs.then(|| wanted.iter().chain(others).collect())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use kube::client::Body;
    use serde_json::Value;

    use super::*;

    /// Another client changes the Node before each of the first `conflicts` writes of its addresses.
    fn contended(conflicts: u32) -> Api<Node> {
        let version = Arc::new(AtomicU32::new(0));
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let version = version.clone();
            async move {
                let body = request.into_body().collect_bytes().await.unwrap();
                let sent: Value = serde_json::from_slice(&body).unwrap_or_default();
                let expected = sent["metadata"]["resourceVersion"].as_str();
                if expected.is_some() && version.load(Ordering::Relaxed) < conflicts {
                    version.fetch_add(1, Ordering::Relaxed);
                }
                let current = version.load(Ordering::Relaxed).to_string();
                let (code, answer) = if expected.is_some_and(|expected| expected != current) {
                    (409, json!({"kind": "Status", "status": "Failure", "reason": "Conflict", "code": 409}))
                } else {
                    (200, json!({"metadata": {"name": "n", "resourceVersion": current}, "status": sent["status"]}))
                };
                let body = Body::from(answer.to_string().into_bytes());
                Ok::<_, Infallible>(http::Response::builder().status(code).body(body).unwrap())
            }
        });
        Api::all(kube::Client::new(service, "default"))
    }

    #[tokio::test]
    async fn a_conflict_does_not_leave_a_dual_stack_node_without_addresses() {
        let addresses = ["192.0.2.1", "2001:db8::1"].map(|address| json!({"type": "InternalIP", "address": address}));
        let status: NodeStatus = serde_json::from_value(json!({"addresses": addresses})).unwrap();
        let stored = write(&contended(ADDRESS_ATTEMPTS - 1), "n", &status).await.unwrap();
        assert_eq!(stored.status.unwrap().addresses, status.addresses);
        let error = write(&contended(ADDRESS_ATTEMPTS), "n", &status).await.unwrap_err();
        assert!(matches!(error, kube::Error::Api(refusal) if refusal.is_conflict()));
    }

    #[test]
    fn an_ipv6_address_comes_and_goes_beside_those_that_others_have_added() {
        let address = |kind: &str, address: &str| NodeAddress { type_: kind.into(), address: address.into() };
        let (ipv4, ipv6) = (address("InternalIP", "192.0.2.1"), address("InternalIP", "2001:db8::1"));
        let external = address("ExternalIP", "198.51.100.1");
        let (single, dual) = ([ipv4.clone(), external.clone()], [ipv4.clone(), ipv6.clone(), external.clone()]);
        assert_eq!(corrected(&single, &dual[..2]), Some(vec![&ipv4, &ipv6, &external]));
        assert_eq!(corrected(&dual, &dual[..2]), None);
        assert_eq!(corrected(&dual, &single[..1]), Some(vec![&ipv4, &external]));
        assert_eq!(corrected(&single, &single[..1]), None);
    }
}
