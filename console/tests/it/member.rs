//! Mock members: a status route, one node, a watch of nodes that reports who serves it, and a log.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_env::Scope;
use serde_json::{Value, json};
use tokio::net::TcpListener;

type Answer = Response<StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;

pub(crate) struct Member {
    pub name: &'static str,
    pub address: SocketAddr,
    /// Method and target of each request.
    pub requests: Mutex<Vec<String>>,
    /// Keeps its connections, and answers nothing.
    pub is_silent: AtomicBool,
    peers: Value,
    scope: Scope,
}

pub(crate) async fn cluster(names: &[&'static str], scope: &Scope) -> Vec<Arc<Member>> {
    let mut listeners = Vec::new();
    for name in names {
        listeners.push((*name, TcpListener::bind("127.0.0.1:0").await.unwrap()));
    }
    let peer = |(name, listener): &(&str, TcpListener)| json!({"name": name, "apiAddress": listener.local_addr().unwrap(), "alive": true, "role": "voter"});
    let peers: Value = listeners.iter().map(peer).collect();
    let start = |(name, listener): (&'static str, TcpListener)| {
        let (address, peers, scope) = (listener.local_addr().unwrap(), peers.clone(), scope.child(name));
        let member =
            Arc::new(Member { name, address, requests: Mutex::default(), is_silent: false.into(), peers, scope });
        member.scope.spawn_until_cancelled("accept", Arc::clone(&member).accept(listener));
        member
    };
    listeners.into_iter().map(start).collect()
}

impl Member {
    /// Closes its port and its connections.
    pub(crate) async fn kill(&self) {
        assert!(self.scope.close(Duration::from_secs(10)).await.is_empty());
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        while let Ok((stream, _peer)) = listener.accept().await {
            let member = Arc::clone(&self);
            self.scope.spawn_until_cancelled("connection", async move {
                let service = hyper::service::service_fn(|request| member.answer(request));
                drop(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
            });
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Result<Answer, Infallible> {
        self.requests.lock().push(format!("{} {}", request.method(), request.uri()));
        if self.is_silent.load(Ordering::Relaxed) {
            return std::future::pending().await;
        }
        let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
        let node = |name: &str, version: &str| json!({"metadata": {"name": name, "resourceVersion": version}});
        let list = |items: Value| json!({"metadata": {"resourceVersion": "1"}, "items": items}).to_string();
        let (code, content) = match request.uri().path() {
            "/quorate/v1/status" => {
                (200, json!({"member": self.name, "leader": "b", "ready": true, "members": self.peers}).to_string())
            }
            "/api/v1/nodes" if is_watch => {
                (200, json!({"type": "ADDED", "object": node(&format!("from-{}", self.name), "2")}).to_string() + "\n")
            }
            "/api/v1/nodes" => (200, list(json!([node("listed", "1")]))),
            "/api/v1/namespaces/shop/pods/web/log" => (200, "<b>a line</b>\n".to_owned()),
            "/api/v1/pods" | "/api/v1/namespaces/other/pods/web/log" => (
                403,
                json!({"kind": "Status", "status": "Failure", "code": 403, "message": "pods is forbidden"}).to_string(),
            ),
            _ if is_watch => (200, String::new()),
            _ => (200, list(json!([]))),
        };
        let rest = if is_watch { stream::pending().boxed() } else { stream::empty().boxed() };
        let frames = stream::iter([Ok(Frame::data(content.into()))]).chain(rest);
        Ok(Response::builder().status(code).body(StreamBody::new(frames.boxed())).unwrap())
    }
}
