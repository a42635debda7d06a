//! The released untyped client, on top of [`crate::client`].

use std::time::Duration;

use http::{HeaderMap, Method};
use quorate_env::Env;
use serde_json::Value;

use crate::client::{self, Client, Request, Severity};
pub use crate::client::{Resource, escape, items, text};

/// Stands for no deadline.
const UNBOUNDED: Duration = Duration::from_hours(365 * 24);

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The HTTP status code, or 0 if no response arrived; a write may then have been applied or not.
    pub code: u16,
    pub message: String,
}

impl Error {
    pub(super) fn of(error: client::Error) -> Self {
        Self { code: error.code().unwrap_or(0), message: error.to_string() }
    }

    pub fn transport(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::of(client::Error::transport(error))
    }

    /// From the body of a response that is not a success, normally a `Status`.
    pub fn response(code: u16, body: &[u8]) -> Self {
        Self::of(client::Error::response(code, &HeaderMap::new(), body))
    }

    pub fn is_not_found(&self) -> bool {
        self.code == 404
    }

    pub fn is_conflict(&self) -> bool {
        self.code == 409
    }
}

/// The objects of a collection, each with its `apiVersion` and `kind`, and the revision at which they were read.
#[derive(Debug, Default)]
pub struct List {
    pub items: Vec<Value>,
    pub resource_version: String,
}

/// A client of one API server. Paths come from [`Resource::path`] and [`Resource::collection`].
#[derive(Clone)]
pub struct Rest {
    pub client: kube::Client,
    pub env: Env,
}

impl std::fmt::Debug for Rest {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Rest").finish_non_exhaustive()
    }
}

impl Rest {
    pub fn new(client: kube::Client, env: Env) -> Self {
        Self { client, env }
    }

    pub(super) fn successor(&self) -> Client {
        client::api_client(self.client.clone(), self.env.clone())
    }

    /// Sends a request and returns the response body unread. The caller sets the deadline.
    pub async fn open(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<kube::client::Body, Error> {
        match self.successor().open(&Request::new(method, path, body).timeout(UNBOUNDED)).await {
            Ok(body) => Ok(body),
            Err(error) => Err(Error::of(error.wait(&self.env).await)),
        }
    }

    /// Any request; `body` is a media type and a value.
    pub async fn request(&self, method: Method, path: &str, body: Option<(&str, &Value)>) -> Result<Value, Error> {
        self.successor().request(&Request::new(method, path, body)).await.map_err(Error::of)
    }

    pub async fn list(&self, resource: &Resource, namespace: &str, labels: &str) -> Result<List, Error> {
        let list = self.successor().list(resource, namespace, labels).await.map_err(Error::of)?;
        Ok(List { items: list.items, resource_version: list.resource_version })
    }

    pub async fn list_each(
        &self,
        resource: &Resource,
        namespace: &str,
        labels: &str,
        each: &mut (dyn FnMut(Value) + Send),
    ) -> Result<String, Error> {
        self.successor().list_each(resource, namespace, labels, each).await.map_err(Error::of)
    }

    pub async fn get(&self, path: &str) -> Result<Option<Value>, Error> {
        self.successor().get(path).await.map_err(Error::of)
    }

    pub async fn create(&self, collection: &str, object: &Value) -> Result<Value, Error> {
        self.successor().create(collection, object).await.map_err(Error::of)
    }

    pub async fn update(&self, path: &str, object: &Value) -> Result<Value, Error> {
        self.successor().update(path, object).await.map_err(Error::of)
    }

    pub async fn apply(&self, path: &str, manager: &str, object: &Value) -> Result<Value, Error> {
        self.successor().apply(path, manager, object).await.map_err(Error::of)
    }

    pub async fn patch(&self, path: &str, patch: &Value) -> Result<Value, Error> {
        self.successor().patch(path, patch).await.map_err(Error::of)
    }

    pub async fn delete(&self, path: &str, uid: Option<&str>) -> Result<(), Error> {
        self.successor().delete(path, uid).await.map_err(Error::of)
    }

    pub async fn delete_if(&self, path: &str, preconditions: &Value) -> Result<(), Error> {
        self.successor().delete_if(path, preconditions).await.map_err(Error::of)
    }

    /// Records an Event about `object`; `severity` is "Normal" or "Warning". A failure is only logged.
    pub async fn event(&self, object: &Value, severity: &str, reason: &str, message: &str) {
        let severity = if severity == "Normal" { Severity::Normal } else { Severity::Warning };
        client::record_event(&self.successor(), object, severity, reason, message).await;
    }

    pub fn now(&self) -> String {
        self.successor().now()
    }
}

pub fn condition(previous: &[Value], kind: &str, status: bool, reason: &str, message: &str, now: &str) -> Value {
    client::condition(previous, kind, status, reason, message, now)
}
