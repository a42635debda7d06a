//! `GET /quorate/v1/snapshot`: the whole store, as a file to restore it from. Everybody's secrets are in it, so it is for
//! those who may list everything.

pub mod history;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, BodySender};
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_storage::read_status;
use quorate_raft_store::backup::Snapshot;

use crate::call::Call;

pub const SNAPSHOT_PATH: &str = "/quorate/v1/snapshot";

pub(crate) async fn snapshot(call: &Call) -> Result<Response<Body>, Status> {
    if call.parts.method != Method::GET {
        return Err(crate::verb::not_allowed());
    }
    crate::paths::require(call, &Attributes::resource(&call.identity, "list", "*", "*")).await?;
    let snapshot = call.server.storage().store().snapshot().await.map_err(read_status)?;
    tracing::info!(by = call.identity.user, "a snapshot is taken");
    let (sender, body) = Body::channel();
    call.server.requests().spawn_until_cancelled("snapshot", send(snapshot, sender));
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(response)
}

async fn send(mut snapshot: Snapshot, sender: BodySender) {
    loop {
        let sent = match snapshot.next().await {
            Ok(Some(piece)) => sender.send(piece).await,
            Ok(None) => return sender.end(),
            Err(error) => return drop(sender.fail(error).await),
        };
        if sent.is_err() {
            return;
        }
    }
}
