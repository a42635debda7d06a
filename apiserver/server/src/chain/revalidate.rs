//! Ends a stream whose request would no longer be let in (`docs/decisions/0022-identity.md`).
//!
//! A task for each stream repeats authentication, impersonation and authorization, and cancels the request's [`Revoked`] at a
//! refusal. A handler that takes that extension ends its response in order, as watches do. Any other response is broken off
//! by [`enforce`], and an upgraded connection by its socket. A failure of the store or of a webhook is not a refusal.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use http::{HeaderMap, Response, StatusCode};
use http_body::{Frame, SizeHint};
use hyper::upgrade::OnUpgrade;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_apiserver_auth::authorize::{Detail, Opinion, message};
use quorate_apiserver_outbound::body::{Body, BoxError, RequestBody, request_body};
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_pki::client_certificate;
use quorate_apiserver_pki::identity::Peer;
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};

use super::deleted_nodes::{self, Revoked};
use super::{Trusted, filters};
use crate::call::{Call, is_long_running};
use crate::verb::write::renewal;

/// The period grows by this for each stream, so a member makes 100 checks a second at most until [`PERIOD_MAX`].
const PERIOD_EACH: Duration = Duration::from_millis(10);
const PERIOD_MIN: Duration = Duration::from_secs(10);
const PERIOD_MAX: Duration = Duration::from_mins(5);
/// The longest life of a feed, a stream of renewals, and a watch without `timeoutSeconds`.
const NODE_STREAM_SECONDS: i64 = 3600;
/// A hub withdraws its services through the tunnel of a cluster that has just left, and so has lost its rights.
const TUNNEL_GRACE: Duration = Duration::from_secs(15);
pub(crate) const REVOKED: &str = "the credentials or the rights of this stream are no longer valid";

/// Counts a member's revalidated streams: each task holds a clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenStreams(Arc<()>);

impl OpenStreams {
    fn period(&self) -> Duration {
        let count = u32::try_from(Arc::strong_count(&self.0) - 1).unwrap_or(u32::MAX);
        (PERIOD_EACH * count).clamp(PERIOD_MIN, PERIOD_MAX)
    }
}

/// Keeps a stream's task running. The request holds it first, then the response's body or the upgraded socket.
#[derive(Clone, Debug)]
pub(crate) struct Revalidation {
    revoked: CancellationToken,
    _task: Arc<DropGuard>,
}

/// Wakes the reader of a stream when that is revoked.
pub(crate) struct Revocation {
    revoked: Pin<Box<WaitForCancellationFutureOwned>>,
    _revalidation: Revalidation,
}

impl Revocation {
    pub(crate) fn new(revalidation: Revalidation) -> Self {
        Self { revoked: Box::pin(revalidation.revoked.clone().cancelled_owned()), _revalidation: revalidation }
    }

    pub(crate) fn poll_is_revoked(&mut self, context: &mut Context<'_>) -> bool {
        self.revoked.poll_unpin(context).is_ready()
    }
}

/// The headers of a request that may become a stream, before the filters remove its credentials from them.
pub(super) fn presented(call: &Call) -> Option<HeaderMap> {
    let extensions = &call.parts.extensions;
    let may_last =
        is_long_running(&call.info) || renewal::stream::is_asked(call) || extensions.get::<OnUpgrade>().is_some();
    (may_last && extensions.get::<Trusted>().is_none()).then(|| call.parts.headers.clone())
}

pub(super) fn start(call: &mut Call, presented: Option<HeaderMap>) {
    let Some(headers) = presented.filter(|_| !is_ordinary_node_stream(call)) else { return };

    let mut copy = call.outline();
    copy.query = call.query.clone();
    if let Some(peer) = call.parts.extensions.get::<Peer>() {
        copy.parts.extensions.insert(peer.clone());
    }

    // A node's token is shared by all its watches.
    let extensions = &mut call.parts.extensions;
    let revoked = extensions.get::<Revoked>().map(|node| node.0.child_token()).unwrap_or_default();
    let ended = CancellationToken::new();
    extensions.insert(Revoked(revoked.clone()));
    extensions.insert(Revalidation { revoked: revoked.clone(), _task: Arc::new(ended.clone().drop_guard()) });

    let checking = until_refused(copy, headers).map(move |()| revoked.cancel()).boxed();
    call.server.requests().spawn_until_cancelled("revalidation", async move {
        ended.run_until_cancelled(checking).await;
    });
}

/// Most streams of a large cluster need no task: [`deleted_nodes`] ends them, and their certificate outlasts them.
fn is_ordinary_node_stream(call: &Call) -> bool {
    let extensions = &call.parts.extensions;
    let timeout: i64 = call.query.get("timeoutSeconds").parse().unwrap_or(0);
    if extensions.get::<Revoked>().is_none() || extensions.get::<OnUpgrade>().is_some() || timeout > NODE_STREAM_SECONDS
    {
        return false;
    }

    let certificate =
        extensions.get::<Peer>().and_then(|peer| client_certificate::read(peer.certificate.as_ref()?).ok());
    certificate.is_some_and(|certificate| certificate.not_after > call.now().as_second() + NODE_STREAM_SECONDS)
}

async fn until_refused(mut call: Call, headers: HeaderMap) {
    let streams = call.server.open_streams().clone();
    let clock = call.server.env().clock.clone();
    loop {
        clock.sleep(streams.period()).await;

        call.parts.headers = headers.clone();
        if let Err(refusal) = check(&mut call).boxed().await
            && matches!(refusal.code, 401 | 403)
        {
            let is_tunnel = call.info.subresource == "tunnel"
                && call.server.mounted().is_some_and(|mount| mount.serves(&call.info));
            if is_tunnel && refusal.code == 403 {
                clock.sleep(TUNNEL_GRACE).await;
            }

            let why = format!("ended an open stream of {:?}: {}", call.identity.user, refusal.message);
            return call.log_refusal(refusal.code, &why);
        }
    }
}

async fn check(call: &mut Call) -> Result<(), Status> {
    let server = call.server.clone();
    call.identity = match server.authenticator().revalidate(&call.parts, &call.info.path, &server).await {
        Ok(identity) => identity,
        Err(refusal) => return Err(Status::unauthorized(&message::aggregate(&refusal.reasons()?))),
    };
    deleted_nodes::refuse(call).await?;
    filters::impersonate(call).await?;

    // A WebSocket begins with GET, and needs `create` as well.
    let asked = call.attributes();
    let enters_pod =
        matches!((asked.group, asked.resource, asked.subresource), ("", "pods", "exec" | "attach" | "portforward"));
    let creation = enters_pod.then_some(Attributes { verb: "create", ..asked });
    for attributes in std::iter::once(asked).chain(creation) {
        let verdict = server.authorizer().judge(&attributes, Detail::Bare).await;
        if verdict.opinion != Opinion::Allow && verdict.errors.is_empty() {
            return Err(message::forbidden(&attributes, &verdict.reason));
        }
    }
    Ok(())
}

/// Hands the request's [`Revalidation`] to whatever outlives the request.
pub(super) fn enforce(call: &mut Call, mut response: Response<Body>) -> Response<Body> {
    let Some(revalidation) = call.parts.extensions.remove::<Revalidation>() else { return response };
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        response.extensions_mut().insert(revalidation);
        return response;
    }

    let ends_itself = call.parts.extensions.get::<Revoked>().is_none() || response.body().known().is_some();
    if ends_itself {
        return response.map(|body| body.holding(revalidation));
    }

    let is_watch = call.info.action.verb() == Some(Verb::Watch);
    response.map(|body| Body::boxed(Revocable { body, revocation: Revocation::new(revalidation), is_watch }))
}

/// The body of a proxied request, which its client can go on sending without reading the response.
pub(crate) fn take_body(call: &Call) -> RequestBody {
    let body = call.take_body();
    let Some(revalidation) = call.parts.extensions.get::<Revalidation>() else { return body };
    request_body(Revocable { body, revocation: Revocation::new(revalidation.clone()), is_watch: false })
}

struct Revocable<B> {
    body: B,
    revocation: Revocation,
    /// A watch just ends, and its client resumes it. Anything else fails, so that a part is not taken for the whole.
    is_watch: bool,
}

impl<B: http_body::Body<Data = Bytes, Error = BoxError> + Unpin> http_body::Body for Revocable<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.revocation.poll_is_revoked(context) {
            return Poll::Ready((!self.is_watch).then(|| Err(REVOKED.into())));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
