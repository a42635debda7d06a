//! Passes a request to an API server and its response back, including streams and protocol upgrades.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{CONNECTION, HOST, TRANSFER_ENCODING};
use http::{Request, Response, StatusCode};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use quorate_api::status::Status;
use quorate_env::Scope;
use quorate_env::fair_pool::Permit;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::client::Error;
use crate::routes::{self, Answer, Body, BoxError};

/// Sends `request` to `target`, a path and query of the client's server. `permit` is held while the response lasts.
pub(crate) async fn forward(
    client: &kube::Client,
    target: &str,
    request: Request<Body>,
    scope: &Scope,
    permit: Option<Permit>,
) -> Answer {
    let (mut head, body) = request.into_parts();
    let caller = head.extensions.remove::<OnUpgrade>();
    let mut outgoing = Request::new(kube::client::Body::from(routes::read(body).await?));
    *outgoing.uri_mut() = target.parse().map_err(|error| Status::bad_request(format!("invalid path: {error}")))?;
    *outgoing.method_mut() = head.method;
    head.headers.remove(HOST);
    head.headers.remove(TRANSFER_ENCODING);
    *outgoing.headers_mut() = head.headers;
    let sent = Box::pin(client.send(outgoing)).await;
    let mut response = sent.map_err(|error| Status::service_unavailable(Error::transport(&error).to_string()))?;
    let mut answer = Response::new(routes::full(Bytes::new()));
    *answer.status_mut() = response.status();
    *answer.headers_mut() = std::mem::take(response.headers_mut());
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let caller = caller.ok_or_else(|| Status::service_unavailable("the member switched protocols unasked"))?;
        let broken = response.extensions_mut().remove::<CancellationToken>().unwrap_or_default();
        let server = hyper::upgrade::on(response);
        scope.spawn_until_cancelled("stream", async move {
            broken.run_until_cancelled(splice(caller, server)).await;
            drop(permit);
        });
        return Ok(answer);
    }
    answer.headers_mut().remove(CONNECTION);
    answer.headers_mut().remove(TRANSFER_ENCODING);
    *answer.body_mut() = until(response.into_body(), scope.token(), permit);
    Ok(answer)
}

/// Copies both ways until either side closes. The protocols on top close their own channels.
async fn splice(caller: OnUpgrade, server: OnUpgrade) {
    let Ok((caller, server)) = tokio::try_join!(caller, server) else { return };
    let (mut from_caller, mut to_caller) = tokio::io::split(TokioIo::new(caller));
    let (mut from_server, mut to_server) = tokio::io::split(TokioIo::new(server));
    let copied = tokio::select! {
        copied = tokio::io::copy(&mut from_caller, &mut to_server) => copied,
        copied = tokio::io::copy(&mut from_server, &mut to_caller) => copied,
    };
    // Dropping an HTTP/2 stream without a shutdown resets it, and loses what is still queued.
    let closed = tokio::join!(
        tokio::io::AsyncWriteExt::shutdown(&mut to_caller),
        tokio::io::AsyncWriteExt::shutdown(&mut to_server)
    );
    tracing::trace!(?copied, ?closed, "a stream ended");
}

/// A body that fails once `stop` is cancelled, so that no reader takes a part for the whole.
pub(crate) fn until(body: kube::client::Body, stop: CancellationToken, permit: Option<Permit>) -> Body {
    Until { body, stop: Box::pin(stop.cancelled_owned()), _permit: permit }.boxed_unsync()
}

struct Until {
    body: kube::client::Body,
    stop: Pin<Box<WaitForCancellationFutureOwned>>,
    _permit: Option<Permit>,
}

impl http_body::Body for Until {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.stop.as_mut().poll(context).is_ready() {
            return Poll::Ready(Some(Err("the connection to the member was lost".into())));
        }
        Pin::new(&mut self.body).poll_frame(context).map_err(BoxError::from)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
