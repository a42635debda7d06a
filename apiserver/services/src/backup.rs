//! `GET /quorate/v1/snapshot`: the whole store, as a file to restore it from. Everybody's secrets are in it, so it is for
//! those who may list everything.

pub mod history;

use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, BodySender};
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::verb::not_allowed;
use quorate_apiserver_storage::read_status;
use quorate_env::{Clock, KeyedSemaphore};
use quorate_raft_store::backup::Snapshot;
use tokio::sync::OwnedSemaphorePermit;

/// How long a request waits for an earlier one of its tenant.
const SHARE_WAIT: Duration = Duration::from_secs(20);
/// A download that makes no progress for this long is broken off, and frees its share.
const STALL_LIMIT: Duration = Duration::from_mins(5);

/// Each download holds one of the threads for blocking work, which the store needs too.
pub(crate) type SnapshotShares = KeyedSemaphore<2>;

async fn tenant_share<const PERMITS: usize>(
    call: &Call,
    shares: &KeyedSemaphore<PERMITS>,
) -> Result<OwnedSemaphorePermit, Status> {
    let tenant = call.identity.tenant();
    call.server.env().clock.timeout(SHARE_WAIT, shares.acquire(tenant)).await.map_err(|_elapsed| {
        let why = format!("{tenant:?} is at its limit of {PERMITS} at a time for {}; retry later", call.info.path);
        Status::too_many_requests(why, 1)
    })
}

pub(crate) async fn snapshot(shares: &SnapshotShares, call: &Call) -> Result<Response<Body>, Status> {
    if call.parts.method != Method::GET {
        return Err(not_allowed());
    }
    call.require(&Attributes::resource(&call.identity, "list", "*", "*")).await?;
    let share = tenant_share(call, shares).await?;
    let snapshot = call.server.storage().store().snapshot().await.map_err(read_status)?;
    tracing::info!(by = call.identity.user, "a snapshot is taken");
    let (sender, body) = Body::channel();
    let clock = call.server.env().clock.clone();
    call.server.requests().spawn_until_cancelled("snapshot", send(snapshot, sender, share, clock));
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(response)
}

async fn send(mut snapshot: Snapshot, sender: BodySender, _share: OwnedSemaphorePermit, clock: Clock) {
    loop {
        let sent = match snapshot.next().await {
            Ok(Some(piece)) => clock.timeout(STALL_LIMIT, sender.send(piece)).await,
            Ok(None) => return sender.end(),
            Err(error) => return drop(sender.fail(error).await),
        };
        if !matches!(sent, Ok(Ok(()))) {
            return;
        }
    }
}
