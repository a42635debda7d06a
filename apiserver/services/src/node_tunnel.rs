//! `nodetunnels`: a node creates its reverse tunnel, and another member gets a stream of it by the node's name
//! (`docs/decisions/0085-reverse-tunnels.md`). Like the feeds, it is absent from discovery.

use http::header::{CONNECTION, UPGRADE};
use http::{Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use quorate_api::name::GroupResource;
use quorate_api::resource::Verb;
use quorate_api::route::RequestInfo;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_outbound::nodes::reverse::PROTOCOL;
use quorate_apiserver_pki::identity::MASTERS;
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::revocation::Revoked;
use quorate_apiserver_server::verb::not_allowed;
use quorate_apiserver_storage::Home;
use quorate_raft_store::Consistency;

const GROUP: &str = "network.quorate.io";
const RESOURCE: &str = "nodetunnels";

pub(crate) fn is_asked(info: &RequestInfo) -> bool {
    info.resource == RESOURCE && info.group == GROUP && info.version == "v1" && info.namespace.is_empty()
}

pub(crate) async fn handle(call: &mut Call) -> Result<Response<Body>, Status> {
    let has_protocol = call.parts.headers.get(UPGRADE).is_some_and(|protocol| protocol == PROTOCOL);
    let Some(connection) = call.parts.extensions.remove::<OnUpgrade>().filter(|_| has_protocol) else {
        return Err(Status::bad_request(format!("{RESOURCE} needs an HTTP/1.1 upgrade to {PROTOCOL}")));
    };

    match call.info.action.verb() {
        Some(Verb::Create) if call.info.name.is_empty() => accept(call, connection).await?,
        Some(Verb::Get) if call.info.subresource.is_empty() => relay(call, connection).await?,
        _ => return Err(not_allowed()),
    }

    let response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
    response.header(CONNECTION, "upgrade").header(UPGRADE, PROTOCOL).body(Body::empty()).map_err(Status::internal)
}

/// The tunnel is named by the caller's identity. [`Revoked`] closes its socket when the Node is deleted.
async fn accept(call: &Call, connection: OnUpgrade) -> Result<(), Status> {
    let node = call.identity.node_name().ok_or_else(|| forbidden(call, "only a node can open a reverse tunnel"))?;

    // This also fails on a member that is cut off, whose tunnels the others could not use.
    let stored = call.server.storage().get(&Home::new("", "nodes"), "", node, Consistency::Linearizable).await?;
    stored.ok_or_else(|| Status::not_found(&GroupResource::new("", "nodes"), node))?;

    let server = call.server.clone();
    let revoked: Revoked = call.parts.extensions.get().cloned().unwrap_or_default();
    let interrupted = async move {
        revoked.0.run_until_cancelled(server.cut_off()).await;
    };
    call.server.nodes().accept_tunnel(node.to_owned(), connection, Box::pin(interrupted));
    Ok(())
}

async fn relay(call: &Call, connection: OnUpgrade) -> Result<(), Status> {
    // A role that reads all resources must not open a connection to a node.
    if !call.identity.in_group(MASTERS) {
        return Err(forbidden(call, "only members use a reverse tunnel directly; use nodes/proxy"));
    }

    // Members without the tunnel are asked too, and must not count that as a server error.
    let relayed = call.server.nodes().relay_tunnel(&call.identity.user, &call.info.name, connection).await;
    relayed.map_err(|error| Status::failure(Reason::NotFound, error.to_string()))
}

fn forbidden(call: &Call, why: &str) -> Status {
    Status::forbidden(&GroupResource::new(GROUP, RESOURCE), &call.info.name, why)
}
