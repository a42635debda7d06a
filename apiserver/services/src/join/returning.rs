//! A node whose certificate has expired, or is not yet valid, asks for a new one with it. The handshake has proven that it
//! holds the key. That certificate is good for no other request, and for this one only while it is its Node's latest.

use futures::FutureExt;
use jiff::Timestamp;
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::quorate::node::CERTIFICATE_EXPIRY_ANNOTATION;
use quorate_api::status::Status;
use quorate_apiserver_pki::identity::{Identity, Peer};
use quorate_apiserver_server::call::Call;
use quorate_apiserver_storage::{Home, Storage, stored_status};
use quorate_raft_store::Consistency;
use serde_json::Value;

/// The node that makes this request, if it is such a one. [`super::join`] goes on to check that it is not revoked.
pub(crate) async fn identify(call: &Call) -> Result<Option<Identity>, Status> {
    let has_token = call.parts.headers.contains_key(http::header::AUTHORIZATION);
    if call.parts.method != http::Method::POST || has_token {
        return Ok(None);
    }
    let presented = call.parts.extensions.get::<Peer>().and_then(|peer| peer.certificate.as_ref());
    let read = presented.zip(call.server.pki()).and_then(|(certificate, pki)| pki.out_of_date_client(certificate));
    let Some(read) = read else { return Ok(None) };
    let Some(name) = read.identity.node_name().map(str::to_owned) else { return Ok(None) };
    let storage = call.server.storage();
    let node = get(storage, Home::new("", "nodes"), "", &name).boxed().await?;
    let lease = get(storage, Home::new("coordination.k8s.io", "leases"), "kube-node-lease", &name).boxed().await?;
    if let Some(why) = objection(read.not_after, node.as_ref(), lease.as_ref()) {
        let why = format!("its certificate is not valid now, and {why}; join it with a new token");
        return Err(Status::forbidden(&GroupResource::new("", "nodes"), &name, why));
    }
    tracing::info!(node = name, "a node asks for certificates with one that has expired or is not yet valid");
    Ok(Some(read.identity.authenticated()))
}

async fn get(storage: &Storage, home: Home, namespace: &str, name: &str) -> Result<Option<Object>, Status> {
    let found = storage.get(&home, namespace, name, Consistency::Linearizable).await?;
    found.map(|stored| stored.object().map_err(stored_status)).transpose()
}

/// Earlier releases kept the record of a deletion for a year only, so a successor under the same name is recognised here.
fn objection(not_after: i64, node: Option<&Object>, lease: Option<&Object>) -> Option<&'static str> {
    let parse = |text: &str| Some(text.parse::<Timestamp>().ok()?.as_second());
    let second = |object: Option<&Object>, pointer: &str| parse(object?.get(pointer).and_then(Value::as_str)?);
    // Other agents do not name their certificate, but one that ran after this one's end had another.
    let latest = lease
        .and_then(|lease| parse(lease.annotation(CERTIFICATE_EXPIRY_ANNOTATION)?))
        .or_else(|| second(lease, "/spec/renewTime").max(second(node, "/metadata/creationTimestamp")));
    if node.is_none() {
        Some("its Node does not exist")
    } else if latest.is_some_and(|latest| latest > not_after) {
        Some("its Node has used a later one")
    } else {
        None
    }
}
