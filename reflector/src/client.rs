//! The untyped client of the Kubernetes API: any kind, as JSON values.
//!
//! ```text
//! const PODS: Resource = Resource::new("v1", "pods", "Pod");
//! let client = Client::new(kube_client, env);
//! let pod = client.get(&PODS.path("default", "web")).await?;             // `None` after a 404
//! client.patch(&PODS.path("default", "web"), &json!({"metadata": {"labels": {"a": "b"}}})).await?;
//! client.request(&Request::json_patch(&path, &operations).timeout(SHORT)).await?;
//! ```
//!
//! # Rules
//! - **Timeouts.** Every request has a deadline on env's clock that includes the response body: 30 s, unless
//!   [`Client::with_timeout`] or [`Request::timeout`] sets another. For [`Client::open`] it ends with the headers.
//! - **Escaping.** [`Resource::path`], [`Resource::collection`] and [`Request::query`] escape their arguments. A path
//!   that is passed as a string is sent as it is: put each name in it through [`escape`].
//! - **Errors.** [`Error::Status`] is the server's answer; after [`Error::NoAnswer`] a write may have been applied.
//!   Branch on [`Error::is_transient`], [`Error::is_throttled`] and their kin, or match on [`Error::code`].
//! - **Retry-After.** [`Client::request`] and the verbs built on it return an error only after [`Error::delay`] has
//!   passed, with jitter, so that no caller's retry comes too early. [`Client::attempt`], [`Client::exchange`] and
//!   [`Client::open`] return at once; their caller schedules the retry, or calls [`Error::wait`].
//! - **Repetition.** No request is sent twice, except by [`Client::repeating`] after a 429, which was not acted on.
//!
//! Code that calls `kube::Api` finds the same rule for Retry-After in [`typed`].

mod error;
mod path;
mod request;
#[cfg(test)]
pub(crate) mod tests;
pub mod typed;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kube::client::Body;
use quorate_env::Env;
use serde_json::{Value, json};

pub use self::error::Error;
pub use self::path::{Resource, escape};
pub(crate) use self::request::PAGES_MAX;
pub use self::request::{Pages, Request};

const TIMEOUT: Duration = Duration::from_secs(30);
const PAGE_SIZE: usize = 500;

/// The string at a JSON pointer, or "" if there is none. The pointer "" is the value itself.
pub fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The array at a JSON pointer, or an empty slice if there is none. The pointer "" is the value itself.
pub fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The objects of a collection, each with its `apiVersion` and `kind`, and the revision at which they were read.
#[derive(Debug, Default)]
pub struct List {
    pub items: Vec<Value>,
    pub resource_version: String,
}

/// A client of one API server. Clones share its connections.
#[derive(Clone)]
pub struct Client {
    kube: kube::Client,
    env: Env,
    pub(crate) timeout: Duration,
    page_size: usize,
    pub(crate) cluster: Option<Arc<str>>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Client").finish_non_exhaustive()
    }
}

impl Client {
    pub fn new(kube: kube::Client, env: Env) -> Self {
        Self { kube, env, timeout: TIMEOUT, page_size: PAGE_SIZE, cluster: None }
    }

    /// Sets the deadline of requests that have none of their own.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the number of objects in one page of a list.
    pub fn with_page_size(self, page_size: usize) -> Self {
        Self { page_size, ..self }
    }

    /// Names the server's cluster in the log of a failing watch, for a process that talks to several.
    pub fn with_cluster(self, name: &str) -> Self {
        Self { cluster: Some(name.into()), ..self }
    }

    /// For a command, which has no retry loop of its own: repeats a request after a 429 for some seconds. That includes
    /// typed calls through [`Client::kube`].
    pub fn repeating(self) -> Self {
        Self { kube: typed::repeating(self.kube, self.env.clone()), ..self }
    }

    pub fn kube(&self) -> &kube::Client {
        &self.kube
    }

    pub fn env(&self) -> &Env {
        &self.env
    }

    /// The time as the API writes it: RFC 3339, in whole seconds.
    pub fn now(&self) -> String {
        format!("{:.0}", self.env.clock.wall())
    }

    async fn within<T>(&self, request: &Request, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let limit = request.timeout.unwrap_or(self.timeout);
        self.env.clock.timeout(limit, Box::pin(work)).await.map_err(|elapsed| Error::transport(&elapsed))?
    }

    async fn send(&self, request: &Request) -> Result<http::Response<Body>, Error> {
        let response = self.kube.send(request.to_http()?).await.map_err(|error| Error::transport(&error))?;
        if response.status().is_success() { Ok(response) } else { Err(Error::read(response).await) }
    }

    /// One attempt; returns the body of a successful response unread. The caller bounds the time for reading it.
    pub async fn open(&self, request: &Request) -> Result<Body, Error> {
        self.within(request, self.send(request)).await.map(http::Response::into_body)
    }

    /// One attempt; returns the headers and the whole body of a successful response.
    pub async fn exchange(&self, request: &Request) -> Result<http::Response<Bytes>, Error> {
        let exchange = async {
            let (head, body) = self.send(request).await?.into_parts();
            let body = body.collect_bytes().await.map_err(|error| Error::transport(&error))?;
            Ok(http::Response::from_parts(head, body))
        };
        self.within(request, exchange).await
    }

    /// One attempt; returns the body of a successful response as JSON.
    pub async fn attempt(&self, request: &Request) -> Result<Value, Error> {
        serde_json::from_slice(self.exchange(request).await?.body()).map_err(|error| Error::transport(&error))
    }

    /// One attempt, whose error is returned once the server's Retry-After has passed.
    pub async fn request(&self, request: &Request) -> Result<Value, Error> {
        match self.attempt(request).await {
            Ok(answer) => Ok(answer),
            Err(error) => Err(error.wait(&self.env).await),
        }
    }

    /// The object, or `None` if it does not exist.
    pub async fn get(&self, path: &str) -> Result<Option<Value>, Error> {
        match self.request(&Request::get(path)).await {
            Err(error) if error.is_not_found() => Ok(None),
            result => result.map(Some),
        }
    }

    /// All pages of a collection. `labels` is a label selector; "" selects everything.
    pub async fn list(&self, resource: &Resource, namespace: &str, labels: &str) -> Result<List, Error> {
        let mut items = Vec::new();
        let resource_version = self.list_each(resource, namespace, labels, &mut |object| items.push(object)).await?;
        Ok(List { items, resource_version })
    }

    /// As [`Client::list`], but holds one page at a time. Returns the revision of the list.
    pub async fn list_each(
        &self,
        resource: &Resource,
        namespace: &str,
        labels: &str,
        each: &mut (dyn FnMut(Value) + Send),
    ) -> Result<String, Error> {
        let mut pages = Pages::new(&resource.collection(namespace), labels, self.page_size);
        while let Some(request) = pages.request() {
            for mut object in pages.advance(self.request(&request).await?)? {
                object["apiVersion"] = json!(resource.api_version);
                object["kind"] = json!(resource.kind);
                each(object);
            }
        }
        Ok(pages.resource_version)
    }

    pub async fn create(&self, collection: &str, object: &Value) -> Result<Value, Error> {
        self.request(&Request::post(collection, object)).await
    }

    /// Replaces the object; its `metadata.resourceVersion` is the precondition.
    pub async fn update(&self, path: &str, object: &Value) -> Result<Value, Error> {
        self.request(&Request::put(path, object)).await
    }

    /// Server-side apply, forced. A `metadata.resourceVersion` in the object is a precondition.
    pub async fn apply(&self, path: &str, manager: &str, object: &Value) -> Result<Value, Error> {
        self.request(&Request::apply(path, manager, object)).await
    }

    /// A JSON merge patch. A `metadata.resourceVersion` in the patch is a precondition.
    pub async fn patch(&self, path: &str, patch: &Value) -> Result<Value, Error> {
        self.request(&Request::merge_patch(path, patch)).await
    }

    /// Deletes the object, and its dependents in the background, if it has this UID. A missing object is a success.
    pub async fn delete(&self, path: &str, uid: Option<&str>) -> Result<(), Error> {
        self.delete_if(path, &uid.map_or_else(|| json!({}), |uid| json!({ "uid": uid }))).await
    }

    /// As [`Client::delete`], with any preconditions (`uid`, `resourceVersion`). For other options, or to see a 404,
    /// send a [`Request::delete`].
    pub async fn delete_if(&self, path: &str, preconditions: &Value) -> Result<(), Error> {
        let options = json!({
            "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background",
            "preconditions": preconditions,
        });
        match self.request(&Request::delete(path, &options)).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}
