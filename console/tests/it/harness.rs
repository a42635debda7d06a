//! A running console, and a client in the browser's place.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use quorate_console::{Config, Explain};
use quorate_env::{Clock, Env, Scope};
use serde_json::Value;
use tokio::net::TcpStream;

use crate::member::{self, Member};

const DEADLINE: Duration = Duration::from_secs(30);

/// An explanation that tries to write, as a faulty one might.
pub(crate) const DELETING: Explain = |client, (namespace, pod), _env| {
    Box::pin(async move {
        let request = Request::delete(format!("/api/v1/namespaces/{namespace}/pods/{pod}")).body(Vec::new()).unwrap();
        client.request_text(request).await.map_err(|error| error.to_string())
    })
};

pub(crate) fn config(server: SocketAddr, listen: &str) -> Config {
    let mut cluster = kube::Config::new(format!("http://{server}").parse().unwrap());
    cluster.root_cert = Some(Vec::new());
    Config { cluster, listen: listen.parse().unwrap(), explain: DELETING, title: None, namespace: None }
}

pub(crate) struct Console {
    pub members: Vec<Arc<Member>>,
    pub address: String,
    pub token: String,
    scope: Scope,
}

impl Console {
    /// In front of the members `a` and `b`, with a kubeconfig for `a`.
    pub(crate) async fn start() -> Self {
        let scope = Scope::root("test");
        let members = member::cluster(&["a", "b"], &scope).await;
        let url =
            quorate_console::start(config(members[0].address, "127.0.0.1:0"), &Env::real(), &scope).await.unwrap();
        let (address, token) = url.strip_prefix("http://").unwrap().trim_end_matches('/').split_once('/').unwrap();
        Self { members, address: address.to_owned(), token: token.to_owned(), scope }
    }

    pub(crate) async fn send(&self, method: Method, host: &str, path: &str) -> Response<Incoming> {
        let stream = TokioIo::new(TcpStream::connect(&self.address).await.unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        self.scope.spawn_until_cancelled("browser", async move { drop(connection.await) });
        let request = Request::builder().method(method).uri(path).header("host", host);
        sender.send_request(request.body(String::new()).unwrap()).await.unwrap()
    }

    /// With the token.
    pub(crate) async fn get(&self, path: &str) -> Response<Incoming> {
        self.send(Method::GET, &self.address, &format!("/{}/{path}", self.token)).await
    }

    pub(crate) async fn page(&self) -> Page {
        Page { stream: self.get("stream").await.into_body(), unread: String::new(), tables: Value::Null }
    }
}

pub(crate) async fn whole(response: Response<Incoming>) -> (u16, String) {
    let code = response.status().as_u16();
    (code, String::from_utf8(response.collect().await.unwrap().to_bytes().to_vec()).unwrap())
}

/// The tables that a browser would hold.
pub(crate) struct Page {
    stream: Incoming,
    unread: String,
    pub tables: Value,
}

impl Page {
    /// Reads the stream until the value is at the pointer.
    pub(crate) async fn shows(&mut self, pointer: &str, value: impl Into<Value>) {
        let value = value.into();
        let reading = async {
            while self.tables.pointer(pointer) != Some(&value) {
                self.read().await;
            }
        };
        let outcome = Clock::real().timeout(DEADLINE, reading).await;
        assert!(outcome.is_ok(), "{pointer} did not become {value}: {}", self.tables);
    }

    async fn read(&mut self) {
        while !self.unread.contains("\n\n") {
            let data = self.stream.frame().await.unwrap().unwrap().into_data().unwrap();
            self.unread.push_str(std::str::from_utf8(&data).unwrap());
        }
        let event: String = self.unread.drain(..self.unread.find("\n\n").unwrap() + 2).collect();
        let message: Value = serde_json::from_str(event.split_once("data: ").unwrap().1).unwrap();
        for (table, rows) in message.as_object().unwrap() {
            for (key, row) in rows.as_object().unwrap() {
                self.tables[table][key] = row.clone();
            }
        }
    }
}
