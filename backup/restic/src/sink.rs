//! A repository that discards what it is given. A trial restore copies a snapshot into it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use quorate_reflector::client::Error;
use serde_json::{Value, json};

use crate::endpoint::Backend;
use crate::protocol::LISTING;

/// The sink's path below the endpoint.
pub(crate) const PATH: &str = "sink/";

/// Serves the sink below [`PATH`], and `source` everywhere else.
pub(crate) struct WithSink<'a> {
    source: &'a dyn Backend,
    /// The config and the key, without which restic does not open it.
    kept: Mutex<BTreeMap<String, Bytes>>,
    has_snapshot: AtomicBool,
}

impl<'a> WithSink<'a> {
    pub(crate) fn new(source: &'a dyn Backend) -> Self {
        Self { source, kept: Mutex::default(), has_snapshot: AtomicBool::new(false) }
    }

    /// restic writes the snapshot last, after all of its data.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.has_snapshot.load(Ordering::Relaxed)
    }

    fn answer(&self, path: &str, request: &Request<Bytes>) -> Response<Bytes> {
        let mut kept = self.kept.lock();
        let mut response = Response::default();

        if request.method() == Method::POST && (path == "config" || path.starts_with("keys/")) {
            kept.insert(path.to_owned(), request.body().clone());
        } else if !request.method().is_safe() {
            self.has_snapshot.fetch_or(path.starts_with("snapshots/"), Ordering::Relaxed);
        } else if path.ends_with('/') {
            let entry = |(name, content): (&String, &Bytes)| {
                Some(json!({"name": name.strip_prefix(path)?, "size": content.len()}))
            };
            *response.body_mut() = kept.iter().filter_map(entry).collect::<Value>().to_string().into();
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(LISTING));
        } else if let Some(content) = kept.get(path) {
            response.headers_mut().insert(CONTENT_LENGTH, content.len().into());
            *response.body_mut() = content.clone();
        } else {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        response
    }
}

impl Backend for WithSink<'_> {
    fn call(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Bytes>, Error>> {
        match request.uri().path().trim_start_matches('/').strip_prefix(PATH) {
            Some(path) => std::future::ready(Ok(self.answer(path, &request))).boxed(),
            None => self.source.call(request),
        }
    }
}
