//! Sits between a component and its transport, and records every list, watch event and renewed Lease that the component is handed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use quorate_env::Random;
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::history::{Event, EventKind, List, Source, Watch};
use crate::object::{items, key, resource_version, text};
use crate::plan::up_to;
use crate::recorder::EVENTS;
use crate::world::Context;

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Body = UnsyncBoxBody<Bytes, BoxError>;
type Answer = BoxFuture<'static, Result<Response<Body>, BoxError>>;
pub(crate) type Transport = Arc<dyn Fn(Request<kube::client::Body>) -> Answer + Send + Sync>;

const EXITED: &str = "the process has exited";

pub(crate) fn streamed(frames: BoxStream<'static, Result<Bytes, BoxError>>) -> Body {
    StreamBody::new(frames.map_ok(Frame::data)).boxed_unsync()
}

/// Delays the watches of a cluster's scheduler and controllers, which no network separates from their API server.
pub(crate) struct Lag {
    pub(crate) most: Duration,
    pub(crate) random: Random,
    /// The resources whose events are held back, by the number of their fault.
    pub(crate) stalled: watch::Sender<BTreeMap<usize, &'static str>>,
    pub(crate) held: AtomicU64,
}

#[derive(Clone)]
pub(crate) struct Tap {
    pub(crate) context: Context,
    pub(crate) cluster: &'static str,
    pub(crate) client: String,
    /// A killed process still unwinds its tasks, but must neither send nor see anything more.
    pub(crate) exited: CancellationToken,
    pub(crate) lag: Option<Arc<Lag>>,
}

impl Tap {
    pub(crate) fn client(self, transport: Transport) -> kube::Client {
        let tap = Arc::new(self);
        let send = move |request| -> Answer { Box::pin(Arc::clone(&tap).send(Arc::clone(&transport), request)) };
        kube::Client::new(tower::service_fn(send), "default")
    }

    async fn send(
        self: Arc<Self>,
        transport: Transport,
        request: Request<kube::client::Body>,
    ) -> Result<Response<Body>, BoxError> {
        self.expect_running()?;
        let query = query(request.uri().query().unwrap_or_default());
        let source = self.source(request.uri().path(), &query).filter(|_| request.method() == Method::GET);
        let committed = self.context.recorder.cluster(self.cluster).head;
        let is_renewal = request.method() == Method::PATCH && request.uri().path().contains("/kube-node-lease/leases/");
        let response = transport(request).await?;
        if is_renewal && response.status() == StatusCode::OK {
            let (parts, body) = response.into_parts();
            let lease = body.collect().await?.to_bytes();
            self.context.recorder.cluster(self.cluster).renewals.push(parse(&lease));
            return Ok(Response::from_parts(parts, Full::new(lease).map_err(BoxError::from).boxed_unsync()));
        }
        let Some(source) = source.filter(|_| response.status() == StatusCode::OK) else { return Ok(response) };
        let (parts, body) = response.into_parts();
        if query.contains_key("watch") {
            let from = query.get("resourceVersion").and_then(|from| from.parse().ok()).unwrap_or_default();
            return Ok(Response::from_parts(parts, self.watch(source, from, body)));
        }
        let bytes = body.collect().await?.to_bytes();
        self.expect_running()?;
        let list = parse(&bytes);
        let is_continued = query.contains_key("continue");
        let is_whole = !is_continued && text(&list["metadata"]["continue"]).is_empty();
        let listed = items(&list["items"]).iter().map(|item| (key(item), resource_version(item)));
        self.context.recorder.cluster(self.cluster).lists.push(List {
            source,
            committed: if is_continued { 0 } else { committed },
            revision: resource_version(&list),
            items: is_whole.then(|| listed.collect()),
        });
        Ok(Response::from_parts(parts, Full::new(bytes).map_err(BoxError::from).boxed_unsync()))
    }

    fn expect_running(&self) -> Result<(), BoxError> {
        if self.exited.is_cancelled() { Err(EXITED.into()) } else { Ok(()) }
    }

    /// `None` unless the path is that of a collection whose changes are recorded.
    fn source(&self, path: &str, query: &BTreeMap<String, String>) -> Option<Source> {
        let segments: Vec<&str> = path.split('/').skip(1).collect();
        let (group, rest) = match segments.as_slice() {
            ["api", _version, rest @ ..] => ("core", rest),
            ["apis", group, _version, rest @ ..] => (*group, rest),
            _ => return None,
        };
        let (namespace, plural) = match rest {
            [plural] => ("", *plural),
            ["namespaces", namespace, plural] => (*namespace, *plural),
            _ => return None,
        };
        if plural == EVENTS {
            return None;
        }

        let parameter = |name: &str| query.get(name).cloned().unwrap_or_default();
        Some(Source {
            client: self.client.clone(),
            resource: format!("{group}/{plural}"),
            namespace: namespace.to_owned(),
            labels: parameter("labelSelector"),
            fields: parameter("fieldSelector"),
        })
    }

    /// Hands the events on one by one, so that what is recorded is what the client has read.
    fn watch(self: Arc<Self>, source: Source, from: u64, body: Body) -> Body {
        let resource = source.resource.clone();
        let number = {
            let watches = &mut self.context.recorder.cluster(self.cluster).watches;
            watches.push(Watch { source, from, events: Vec::new() });
            watches.len() - 1
        };
        let next = move |(mut body, mut buffer): (Body, Vec<u8>)| {
            let (tap, resource) = (Arc::clone(&self), resource.clone());
            async move {
                let Some(line) = next_line(&mut body, &mut buffer).await? else { return Ok(None) };
                tap.lag(&resource).await;
                tap.expect_running()?;
                tap.context.recorder.cluster(tap.cluster).watches[number].events.extend(event(&line));
                Ok::<_, BoxError>(Some((line, (body, buffer))))
            }
        };
        streamed(futures::stream::try_unfold((body, Vec::new()), next).boxed())
    }

    async fn lag(&self, resource: &str) {
        let Some(lag) = &self.lag else { return };
        if !lag.most.is_zero() {
            self.context.clock.sleep(up_to(&lag.random, lag.most)).await;
        }
        let mut stalled = lag.stalled.subscribe();
        while stalled.borrow_and_update().values().any(|held| *held == resource) {
            lag.held.fetch_add(1, Ordering::Relaxed);
            if stalled.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn next_line(body: &mut Body, buffer: &mut Vec<u8>) -> Result<Option<Bytes>, BoxError> {
    loop {
        let mut line = Vec::new();
        let length = std::io::BufRead::read_until(&mut buffer.as_slice(), b'\n', &mut line)?;
        if line.ends_with(b"\n") {
            *buffer = buffer.split_off(length);
            return Ok(Some(line.into()));
        }
        let Some(frame) = body.frame().await else { return Ok(None) };
        buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
}

fn event(line: &[u8]) -> Option<Event> {
    let event = parse(line);
    let kind = match text(&event["type"]) {
        "ADDED" => EventKind::Added,
        "MODIFIED" => EventKind::Modified,
        "DELETED" => EventKind::Deleted,
        "BOOKMARK" => EventKind::Bookmark,
        _ => return None,
    };
    Some(Event { kind, key: key(&event["object"]), revision: resource_version(&event["object"]) })
}

pub(crate) fn parse(json: &[u8]) -> Value {
    std::str::from_utf8(json).ok().and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The parameters that have a value.
fn query(text: &str) -> BTreeMap<String, String> {
    let decode = |value: &str| percent_encoding::percent_decode_str(value).decode_utf8_lossy().replace('+', " ");
    let pairs = text.split('&').filter_map(|pair| pair.split_once('=')).filter(|(_, value)| !value.is_empty());
    pairs.map(|(name, value)| (name.to_owned(), decode(value))).collect()
}
