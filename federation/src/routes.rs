//! The subresources of Clusters that the hub's leader serves itself: `clusters/NAME/proxy`, `/tunnel` and others.
//!
//! The API server authenticates and authorizes each request as it does any subresource, and forwards it to the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use parking_lot::RwLock;
use quorate_api::status::Status;
use quorate_env::Scope;
use serde_json::Value;

/// The API server's own limit on request bodies.
const REQUEST_BYTES_MAX: usize = 3 << 20;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Body = UnsyncBoxBody<Bytes, BoxError>;
pub type Answer = Result<Response<Body>, Status>;
pub(crate) type Handler = Arc<dyn Fn(Call) -> BoxFuture<'static, Answer> + Send + Sync>;

/// An authorized request for `clusters/CLUSTER/SUBRESOURCE/REST`.
#[derive(Debug)]
pub struct Call {
    pub user: String,
    pub uid: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
    pub cluster: String,
    /// The path after the subresource: empty, or starting with a slash.
    pub rest: String,
    /// Without the caller's credentials. A request to switch protocols has its `OnUpgrade` in the extensions.
    pub request: Request<Body>,
}

/// The handlers of this process by subresource. Clones share them.
#[derive(Clone, Default)]
pub struct Routes(Arc<RwLock<BTreeMap<&'static str, (Scope, Handler)>>>);

impl std::fmt::Debug for Routes {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(self.0.read().keys()).finish()
    }
}

impl Routes {
    /// Serves `subresource` until `scope` is cancelled; calls in flight then fail.
    pub(crate) fn serve(&self, subresource: &'static str, scope: &Scope, handler: Handler) {
        self.0.write().insert(subresource, (scope.clone(), handler));
        let (routes, ended) = (self.clone(), scope.clone());
        scope.spawn("route", async move {
            ended.cancelled().await;
            routes.0.write().retain(|_, (scope, _)| !scope.is_cancelled());
        });
    }

    pub fn call(&self, subresource: &str, call: Call) -> BoxFuture<'static, Answer> {
        let unavailable = || Status::service_unavailable("the hub is changing its leader; try again");
        let routes = self.0.read();
        let Some((scope, handler)) = routes.get(subresource).cloned() else {
            let refusal = if routes.is_empty() { unavailable() } else { Status::unknown_resource() };
            return Box::pin(std::future::ready(Err(refusal)));
        };
        Box::pin(async move { scope.token().run_until_cancelled(handler(call)).await.ok_or_else(unavailable)? })
    }
}

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(BoxError::from).boxed_unsync()
}

/// A 200 response.
pub(crate) fn json(value: &Value) -> Response<Body> {
    let mut response = Response::new(full(value.to_string()));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// A failure as an API server sends it.
pub(crate) fn failure(status: &Status) -> Response<Body> {
    let mut response = json(&serde_json::to_value(status).unwrap_or_default());
    *response.status_mut() = http::StatusCode::from_u16(status.code).unwrap_or(http::StatusCode::BAD_GATEWAY);
    response
}

/// The whole body of a request.
pub(crate) async fn read(body: Body) -> Result<Bytes, Status> {
    read_up_to(body, REQUEST_BYTES_MAX).await.map_err(|why| Status::bad_request(format!("invalid request body: {why}")))
}

pub(crate) async fn read_up_to(mut body: Body, limit: usize) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| error.to_string())?;
        bytes.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
        if bytes.len() > limit {
            return Err(format!("it exceeds {} MiB", limit >> 20));
        }
    }
    Ok(bytes.into())
}
