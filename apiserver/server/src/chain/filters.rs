//! The steps of the filter chain that identify, queue and authorize a request. `chain.rs` has their order.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Response, StatusCode};
use quorate_api::resource::Verb;
use quorate_api::route::Action;
use quorate_api::status::Status;
use quorate_apiserver_auth::authenticate::impersonate;
use quorate_apiserver_auth::authorize::{Detail, Opinion, message};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::{ANONYMOUS, Identity};

use super::gate;
use crate::call::Call;
use crate::fairness::{Seat, Starting, Unseat};
use crate::request::stages::Stage;
use crate::request::{Lasting, Trusted, is_long_running};
use crate::respond;
use crate::serve::Seen;
use crate::verb::write::renewal::is_node_lease;

/// Why a request leaves the chain early.
pub(super) enum Rejection {
    Status(Status),
    /// Upstream answers some refusals in plain text.
    Response(Box<Response<Body>>),
}

impl Rejection {
    pub(super) fn into_result(self) -> Result<Response<Body>, Status> {
        match self {
            Self::Status(status) => Err(status),
            Self::Response(response) => Ok(*response),
        }
    }
}

impl From<Status> for Rejection {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

impl From<Response<Body>> for Rejection {
    fn from(response: Response<Body>) -> Self {
        Self::Response(Box::new(response))
    }
}

pub(super) async fn authenticate(call: &mut Call) -> Result<(), Status> {
    if let Some(trusted) = call.parts.extensions.get::<Trusted>() {
        call.identity = trusted.identity.clone();
        call.fence.clone_from(&trusted.fence);
    } else if let Some(node) = by_route(call).await? {
        call.identity = node;
    } else {
        call.identity = by_credentials(call).await?;
    }
    call.stages.pass(Stage::Authenticated);
    Ok(())
}

async fn by_route(call: &mut Call) -> Result<Option<Identity>, Status> {
    let Some(authenticate) = call.routes.path(&call.info).and_then(|route| route.authenticate) else { return Ok(None) };
    authenticate(call).await
}

async fn by_credentials(call: &mut Call) -> Result<Identity, Status> {
    let server = &call.server;
    let (identity, proof) = match server.authenticator().authenticate(&mut call.parts, &call.info.path, server).await {
        Ok(identified) => identified,
        Err(refusal) => {
            call.log_refusal(401, &message::aggregate(&refusal.reasons()?));
            return Err(Status::unauthorized("Unauthorized"));
        }
    };
    if let Some(proof) = proof {
        for (key, value) in &proof.annotations {
            call.audit.annotate(key, value);
        }
        if let Some(warning) = proof.warning {
            call.warnings.add(warning);
        }
    }
    if let Some(seen) = call.parts.extensions.get::<Arc<Seen>>().filter(|_| identity.user != ANONYMOUS) {
        seen.note_credentials(&identity, &call.info, server.memory())?;
    }
    Ok(identity)
}

pub(super) async fn impersonate(call: &mut Call) -> Result<(), Status> {
    let Some(wish) = impersonate::take(&mut call.parts.headers)? else { return Ok(()) };
    let (authenticator, authorizer) = (call.server.authenticator(), call.server.authorizer());
    let (assumed, mode) = impersonate::impersonate(authenticator, authorizer, call.attributes(), wish).await?;
    tracing::debug!(by = call.identity.user, as_user = assumed.user, "impersonation");
    call.audit.impersonates(&call.head(), &assumed, mode.constraint());
    call.identity = assumed;
    Ok(())
}

/// Priority and fairness. Streams of pods need no seat.
pub(super) async fn take_seat(call: &mut Call, deadline: Duration) -> Result<Option<Seat>, Rejection> {
    if is_long_running(&call.info) && call.info.action != Action::Resource(Verb::Watch) {
        return Ok(None);
    }
    call.stages.pass(Stage::Queued);
    let classified = call.server.fairness().classify(&call.head());
    call.class = Some(Arc::clone(&classified.class));
    let seat = call.server.fairness().enter(&call.head(), classified, call.server.connections(), deadline).await;
    call.stages.pass(if seat.is_ok() { Stage::Seated } else { Stage::Terminated });
    seat.map(Some).map_err(|too_many| too_many.response().into())
}

pub(super) fn offer_unseat(call: &mut Call) -> Option<Unseat> {
    is_node_lease(&call.info).then(|| call.parts.extensions.get_or_insert_default::<Unseat>().clone())
}

/// A watch holds its seat for its initial events, any other request until its response is sent.
pub(super) async fn run_in_seat(
    seat: Option<Seat>,
    is_watch: bool,
    unseat: Option<Unseat>,
    mut work: BoxFuture<'_, Result<Response<Body>, Rejection>>,
) -> Result<Response<Body>, Rejection> {
    let Some(mut seat) = seat else { return work.await };
    let seated = futures::future::poll_fn(|context| match work.poll_unpin(context) {
        Poll::Pending if unseat.as_ref().is_some_and(Unseat::is_due) => Poll::Ready(None),
        polled => polled.map(Some),
    });
    let Some(result) = seat.run(seated).await else {
        drop(seat);
        return work.await;
    };
    let mut response = result.or_else(Rejection::into_result)?;
    if let Some(starting) = response.extensions_mut().remove::<Starting>() {
        starting.keep(seat);
        return Ok(response);
    }
    let is_stream = is_watch || response.extensions().get::<Lasting>().is_some();
    Ok(if is_stream { response } else { response.map(|body| body.holding(seat)) })
}

pub(super) async fn authorize(call: &Call) -> Result<(), Rejection> {
    let attributes = call.attributes();
    let (clock, metrics) = (&call.server.env().clock, call.server.access_metrics());
    let detail = if call.audit.is_on() { Detail::Explained } else { Detail::Bare };
    let (began, awaited_roles) = (clock.now(), call.server.authorizer().awaits_roles());
    let verdict = call.server.authorizer().judge(&attributes, detail).await;
    let (time, is_allowed) = (clock.now() - began, verdict.opinion == Opinion::Allow);
    match (verdict.opinion, verdict.error()) {
        (Opinion::Allow, _) => metrics.allowed.took(time),
        (Opinion::Deny, None) => metrics.denied.took(time),
        (Opinion::None, None) => metrics.no_opinion.took(time),
        (_, Some(error)) => {
            metrics.undecided.took(time);
            return Err(undecided(call, &error).into());
        }
    }
    call.audit.authorized(is_allowed, &verdict.reason);
    // The paths that pass the gate in any state get here without roles, which might have allowed the request.
    if awaited_roles && verdict.opinion == Opinion::None {
        return Err(gate::roles_unread().into());
    }
    if !is_allowed {
        return Err(message::forbidden(&attributes, &verdict.reason).into());
    }
    call.stages.pass(Stage::Authorized);
    Ok(())
}

/// No 403: a webhook that could not be asked might have allowed it, and the client may try again.
fn undecided(call: &Call, error: &str) -> Response<Body> {
    call.audit.annotate("authorization.k8s.io/reason", "internal error");
    call.log_refusal(500, error);
    let target = call.parts.uri.path_and_query().map_or("", |target| target.as_str());
    respond::text(
        StatusCode::INTERNAL_SERVER_ERROR,
        message::escaped(&format!("Internal Server Error: {target:?}: {error}\n")),
    )
}
