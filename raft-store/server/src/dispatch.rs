//! The way in for clients: what they ask most goes straight to the store, all else through routers.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::Body;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Either};
use hyper::body::{Body as _, Bytes, Frame, Incoming};
use hyper::service::Service;
use prost_reflect::prost::bytes::BytesMut;
use quorate_raft_store::etcd::{Etcd, Unary};
use tower::ServiceExt;

use super::calls::{Call, Calls, Counted};

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_STATUS: &str = "grpc-status";
const OK: HeaderValue = HeaderValue::from_static("0");

/// See the module.
#[derive(Clone)]
pub struct Front {
    api: Option<Api>,
    /// All that is not gRPC.
    plain: Router,
}

#[derive(Clone)]
struct Api {
    etcd: Etcd,
    services: Router,
    calls: Arc<Calls>,
}

/// One message with the status behind it, or what the router answered.
type Answer = Either<Message, Body>;

/// A message that is the whole answer to a call.
pub struct Message {
    bytes: Option<Bytes>,
    has_status: bool,
}

impl hyper::body::Body for Message {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(bytes) = self.bytes.take() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        let ends = !std::mem::replace(&mut self.has_status, true);
        let trailers = || HeaderMap::from_iter([(header::HeaderName::from_static(GRPC_STATUS), OK)]);
        Poll::Ready(ends.then(|| Ok(Frame::trailers(trailers()))))
    }
}

impl Front {
    /// For health and metrics alone.
    pub(crate) fn plain(plain: Router) -> Self {
        Self { api: None, plain }
    }

    pub(crate) fn new(etcd: Etcd, calls: Arc<Calls>, plain: Router) -> Self {
        let services = etcd.routes().prepare().into_axum_router();
        Self { api: Some(Api { etcd, services, calls }), plain }
    }

    /// The same for a client whose certificate is for `user`. The JSON gateway does not go by it, as in etcd.
    pub(crate) fn of_client(self, user: &str) -> Self {
        let Some(Api { etcd, calls, .. }) = self.api else { return self };
        Self::new(etcd.of_client(user), calls, self.plain)
    }

    /// A client's connection, its bytes counted.
    pub(crate) fn counted<T>(&self, stream: T) -> Counted<T> {
        Counted::new(stream, self.api.as_ref().map(|api| api.calls.traffic()))
    }
}

impl Service<Request<Incoming>> for Front {
    type Response = Response<Answer>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let Some(api) = self.api.as_ref().filter(|_| is_grpc(request.headers())) else {
            return route(self.plain.clone(), request, None).map(Ok).boxed();
        };
        let call = api.calls.begin(request.uri().path());
        match Unary::at(request.uri().path()) {
            Some(method) if !is_compressed(request.headers()) => {
                straight(api.etcd.clone(), method, request, call).map(Ok).boxed()
            }
            _ => route(api.services.clone(), request, call).map(Ok).boxed(),
        }
    }
}

fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(GRPC.as_bytes()))
}

fn is_compressed(headers: &HeaderMap) -> bool {
    headers.get("grpc-encoding").is_some_and(|encoding| encoding != "identity")
}

/// `None` if it is longer than it may be, or if the client has gone: then nobody reads the answer.
async fn whole(mut body: Incoming, limit: usize) -> Option<Bytes> {
    // Most come in one piece, and are then as they came.
    let (mut only, mut all) = (Bytes::new(), BytesMut::new());
    while !body.is_end_stream()
        && let Some(frame) = body.frame().await
    {
        let Ok(piece) = frame.ok()?.into_data() else { continue };
        if only.len() + all.len() + piece.len() > limit {
            return None;
        }
        if only.is_empty() && all.is_empty() {
            only = piece;
        } else {
            all.extend_from_slice(&std::mem::take(&mut only));
            all.extend_from_slice(&piece);
        }
    }
    Some(if all.is_empty() { only } else { all.freeze() })
}

async fn straight(etcd: Etcd, method: Unary, request: Request<Incoming>, call: Option<Call>) -> Response<Answer> {
    let (head, body) = request.into_parts();
    let limit = etcd.max_body_bytes();
    let answered = match whole(body, limit).await {
        Some(body) => etcd.answer(method, head.headers, body).await,
        None => Err(etcd.too_long()),
    };
    match answered {
        Ok(message) => {
            let mut response = Response::new(Either::Left(Message { bytes: Some(message), has_status: false }));
            response.headers_mut().insert(header::CONTENT_TYPE, GRPC);
            response
        }
        Err(status) => {
            if let Some(mut call) = call {
                call.fails(status.code().into());
            }
            status.into_http::<Body>().map(Either::Right)
        }
    }
}

async fn route(router: Router, request: Request<Incoming>, call: Option<Call>) -> Response<Answer> {
    let response = match router.oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    };
    let Some(mut call) = call else { return response.map(Either::Right) };
    let status = response.headers().get(GRPC_STATUS).and_then(|status| status.to_str().ok()?.parse().ok());
    call.fails(status.unwrap_or_default());
    // A stream has been handled when its last message has gone, and the call with it.
    response.map(|body| {
        Either::Right(Body::new(body.map_frame(move |frame| {
            let _call = &call;
            frame
        })))
    })
}
