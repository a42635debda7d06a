//! Requests as values, and the sequence of them that reads a list.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http::header::{ACCEPT, CONTENT_TYPE};
use kube::client::Body;
use serde_json::Value;

use super::{Error, escape, text};

const JSON: &str = "application/json";
/// A server that always sends a continue token cannot keep a list going for ever.
pub(crate) const PAGES_MAX: usize = 10_000;

/// A request that can be sent any number of times. It displays as its method and path.
#[derive(Clone, Debug)]
pub struct Request {
    method: Method,
    path: String,
    /// With its media type.
    body: Option<(String, Bytes)>,
    accept: &'static str,
    pub(super) timeout: Option<Duration>,
}

impl std::fmt::Display for Request {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {}", self.method, self.path)
    }
}

impl Request {
    /// Any request. `path` is already escaped and may have a query; `body` is a media type and a value.
    pub fn new(method: Method, path: &str, body: Option<(&str, &Value)>) -> Self {
        let body = body.map(|(media_type, body)| (media_type.to_owned(), body.to_string().into()));
        Self { method, path: path.to_owned(), body, accept: JSON, timeout: None }
    }

    pub fn get(path: &str) -> Self {
        Self::new(Method::GET, path, None)
    }

    pub fn post(path: &str, object: &Value) -> Self {
        Self::new(Method::POST, path, Some((JSON, object)))
    }

    pub fn put(path: &str, object: &Value) -> Self {
        Self::new(Method::PUT, path, Some((JSON, object)))
    }

    /// `options` is a `DeleteOptions`, or null for none.
    pub fn delete(path: &str, options: &Value) -> Self {
        Self::new(Method::DELETE, path, (!options.is_null()).then_some((JSON, options)))
    }

    pub fn merge_patch(path: &str, patch: &Value) -> Self {
        Self::new(Method::PATCH, path, Some(("application/merge-patch+json", patch)))
    }

    /// For built-in kinds only.
    pub fn strategic_patch(path: &str, patch: &Value) -> Self {
        Self::new(Method::PATCH, path, Some(("application/strategic-merge-patch+json", patch)))
    }

    pub fn json_patch(path: &str, operations: &Value) -> Self {
        Self::new(Method::PATCH, path, Some(("application/json-patch+json", operations)))
    }

    /// Server-side apply, forced.
    pub fn apply(path: &str, manager: &str, object: &Value) -> Self {
        let request = Self::new(Method::PATCH, path, Some(("application/apply-patch+yaml", object)));
        request.query("force", "true").query("fieldManager", manager)
    }

    /// Adds a query parameter, and escapes its value.
    pub fn query(self, name: &str, value: &str) -> Self {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        Self { path: format!("{}{separator}{name}={}", self.path, escape(value)), ..self }
    }

    /// For a request that is proxied to an application, which need not speak JSON.
    pub fn accepting_anything(self) -> Self {
        Self { accept: "*/*", ..self }
    }

    /// Replaces the client's deadline.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    pub(super) fn to_http(&self) -> Result<http::Request<Body>, Error> {
        // The server would take an object's path with an empty name for the collection's.
        if self.method == Method::DELETE && self.path.split('?').next().is_some_and(|path| path.ends_with('/')) {
            return Err(Error::status(400, "resource name may not be empty"));
        }
        let request = http::Request::builder().method(&self.method).uri(&self.path).header(ACCEPT, self.accept);
        let request = match &self.body {
            Some((media_type, body)) => request.header(CONTENT_TYPE, media_type).body(body.clone().into()),
            None => request.body(Body::empty()),
        };
        request.map_err(|error| Error::transport(&error))
    }
}

/// The requests of one list, for a caller that sends them itself: send [`Pages::request`] and pass the answer to
/// [`Pages::advance`] until there is no request.
#[derive(Debug)]
pub struct Pages {
    first: Request,
    /// Empty before the first page, `None` after the last.
    token: Option<String>,
    count: usize,
    pub(super) resource_version: String,
}

impl Pages {
    /// `labels` is a label selector; "" selects everything.
    pub fn new(collection: &str, labels: &str, page_size: usize) -> Self {
        let first = Request::get(collection).query("limit", &page_size.to_string()).query("labelSelector", labels);
        Self { first, token: Some(String::new()), count: 0, resource_version: String::new() }
    }

    pub fn request(&self) -> Option<Request> {
        let (token, first) = (self.token.as_deref()?, self.first.clone());
        Some(if token.is_empty() { first } else { first.query("continue", token) })
    }

    /// Returns the objects of the page.
    pub fn advance(&mut self, mut page: Value) -> Result<Vec<Value>, Error> {
        self.token = Some(text(&page, "/metadata/continue").to_owned()).filter(|token| !token.is_empty());
        text(&page, "/metadata/resourceVersion").clone_into(&mut self.resource_version);
        self.count += 1;
        if self.count >= PAGES_MAX && self.token.is_some() {
            return Err(Error::NoAnswer(format!("{} has more than {PAGES_MAX} pages", self.first)));
        }
        let Some(Value::Array(mut objects)) = page.get_mut("items").map(Value::take) else { return Ok(Vec::new()) };
        objects.retain(Value::is_object);
        Ok(objects)
    }
}
