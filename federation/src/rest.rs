//! An untyped client of the Kubernetes API: any kind, as JSON values, with a deadline on every request.
//!
//! A request that is answered with `Retry-After` returns its error only after that time, so every retry honours it.
use std::borrow::Cow;
use std::time::Duration;

use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_env::Env;
use serde_json::{Value, json};

use crate::throttle::Refusal;

/// How long a request may take, including its response body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Objects in one page of a list. A new leader holds a page of every member at once.
const PAGE_SIZE: usize = 200;
/// The longest message of an Event, in characters.
const EVENT_MESSAGE_MAX: usize = 1000;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// Percent-encodes one path segment or query value.
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The string at a JSON pointer, or "" if there is none.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The array at a JSON pointer, or an empty slice if there is none.
pub fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// A kind and the collection that serves it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    /// "v1" or "apps/v1".
    pub api_version: Cow<'static, str>,
    pub plural: Cow<'static, str>,
    pub kind: Cow<'static, str>,
}

impl Resource {
    pub const fn new(api_version: &'static str, plural: &'static str, kind: &'static str) -> Self {
        Self { api_version: Cow::Borrowed(api_version), plural: Cow::Borrowed(plural), kind: Cow::Borrowed(kind) }
    }

    /// The API group; "" for the core group.
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }

    /// The path of a collection. An empty namespace means cluster-scoped, or all namespaces.
    pub fn collection(&self, namespace: &str) -> String {
        let root = if self.group().is_empty() { "api" } else { "apis" };
        match namespace {
            "" => format!("/{root}/{}/{}", self.api_version, self.plural),
            _ => format!("/{root}/{}/namespaces/{}/{}", self.api_version, escape(namespace), self.plural),
        }
    }

    /// The path of an object. Append "/status" for that subresource.
    pub fn path(&self, namespace: &str, name: &str) -> String {
        format!("{}/{}", self.collection(namespace), escape(name))
    }
}

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The HTTP status code, or 0 if no response arrived; a write may then have been applied or not.
    pub code: u16,
    pub message: String,
}

impl Error {
    pub fn transport(error: &(dyn std::error::Error + 'static)) -> Self {
        let cause = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
        Self { code: 0, message: cause.to_string() }
    }

    /// From the body of a response that is not a success, normally a `Status`.
    pub fn response(code: u16, body: &[u8]) -> Self {
        let status: Value = serde_json::from_slice(body).unwrap_or_default();
        let message = match text(&status, "/message") {
            "" => format!("HTTP {code}: {}", String::from_utf8_lossy(&body[..body.len().min(200)]).trim()),
            message => message.to_owned(),
        };
        Self { code, message }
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

    /// For a command, which has no retry loop of its own: repeats a request that is answered with 429, for some seconds.
    pub fn repeating(self) -> Self {
        Self { client: crate::throttle::repeating(self.client, self.env.clone()), env: self.env }
    }

    /// Sends a request and returns the response body unread. The caller sets the deadline.
    pub async fn open(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<kube::client::Body, Error> {
        match self.send(method, path, body).await {
            Ok(body) => Ok(body),
            Err(refusal) => Err(refusal.wait(&self.env).await),
        }
    }

    /// As [`Rest::open`], for a caller that honours `Retry-After` itself.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<kube::client::Body, Refusal> {
        let request = http::Request::builder().method(method).uri(path).header("accept", "application/json");
        let request = match body {
            Some((media_type, body)) => request.header("content-type", media_type).body(body.to_string().into_bytes()),
            None => request.body(Vec::new()),
        };
        let request = request.map_err(|error| Error::transport(&error))?.map(kube::client::Body::from);
        let response = Box::pin(self.client.send(request)).await.map_err(|error| Error::transport(&error))?;
        if response.status().is_success() { Ok(response.into_body()) } else { Err(Refusal::of(response).await) }
    }

    /// Any request; `body` is a media type and a value.
    pub async fn request(&self, method: Method, path: &str, body: Option<(&str, &Value)>) -> Result<Value, Error> {
        match self.attempt(method, path, body).await {
            Ok(answer) => Ok(answer),
            Err(refusal) => Err(refusal.wait(&self.env).await),
        }
    }

    /// As [`Rest::request`], for a caller that honours `Retry-After` itself.
    pub(crate) async fn attempt(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<Value, Refusal> {
        let exchange = Box::pin(async {
            let body = self.send(method, path, body).await?;
            let bytes = body.collect_bytes().await.map_err(|error| Error::transport(&error))?;
            serde_json::from_slice::<Value>(&bytes).map_err(|error| Refusal::from(Error::transport(&error)))
        });
        self.env.clock.timeout(REQUEST_TIMEOUT, exchange).await.map_err(|error| Error::transport(&error))?
    }

    /// The object, or `None` if it does not exist.
    pub async fn get(&self, path: &str) -> Result<Option<Value>, Error> {
        match self.request(Method::GET, path, None).await {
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

    /// As [`Rest::list`], but holds one page at a time. Returns the revision of the list.
    pub async fn list_each(
        &self,
        resource: &Resource,
        namespace: &str,
        labels: &str,
        each: &mut (dyn FnMut(Value) + Send),
    ) -> Result<String, Error> {
        let first = format!("{}?limit={PAGE_SIZE}&labelSelector={}", resource.collection(namespace), escape(labels));
        let mut path = first.clone();
        loop {
            let mut page = self.request(Method::GET, &path, None).await?;
            if let Some(Value::Array(objects)) = page.get_mut("items") {
                for mut object in objects.drain(..).filter(Value::is_object) {
                    object["apiVersion"] = json!(resource.api_version);
                    object["kind"] = json!(resource.kind);
                    each(object);
                }
            }
            match text(&page, "/metadata/continue") {
                "" => return Ok(text(&page, "/metadata/resourceVersion").to_owned()),
                token => path = format!("{first}&continue={}", escape(token)),
            }
        }
    }

    pub async fn create(&self, collection: &str, object: &Value) -> Result<Value, Error> {
        self.request(Method::POST, collection, Some(("application/json", object))).await
    }

    /// Replaces the object; its `metadata.resourceVersion` is the precondition.
    pub async fn update(&self, path: &str, object: &Value) -> Result<Value, Error> {
        self.request(Method::PUT, path, Some(("application/json", object))).await
    }

    /// Server-side apply, forced. A `metadata.resourceVersion` in the object is a precondition.
    pub async fn apply(&self, path: &str, manager: &str, object: &Value) -> Result<Value, Error> {
        let path = format!("{path}?force=true&fieldManager={}", escape(manager));
        self.request(Method::PATCH, &path, Some(("application/apply-patch+yaml", object))).await
    }

    /// A JSON merge patch. A `metadata.resourceVersion` in the patch is a precondition.
    pub async fn patch(&self, path: &str, patch: &Value) -> Result<Value, Error> {
        self.request(Method::PATCH, path, Some(("application/merge-patch+json", patch))).await
    }

    /// Deletes the object, and its dependents in the background, if it has this UID. A missing object is a success.
    pub async fn delete(&self, path: &str, uid: Option<&str>) -> Result<(), Error> {
        self.delete_if(path, &uid.map_or_else(|| json!({}), |uid| json!({ "uid": uid }))).await
    }

    /// As [`Rest::delete`], with any preconditions (`uid`, `resourceVersion`).
    pub async fn delete_if(&self, path: &str, preconditions: &Value) -> Result<(), Error> {
        let options = json!({
            "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background",
            "preconditions": preconditions,
        });
        match self.request(Method::DELETE, path, Some(("application/json", &options))).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Records an Event about `object`; `severity` is "Normal" or "Warning". A failure is only logged.
    pub async fn event(&self, object: &Value, severity: &str, reason: &str, message: &str) {
        const EVENTS: Resource = Resource::new("v1", "events", "Event");
        let (namespace, name) = (text(object, "/metadata/namespace"), text(object, "/metadata/name"));
        let now = self.now();
        let prefix: String = name.chars().take(200).map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
        let event = json!({
            "apiVersion": "v1", "kind": "Event",
            "metadata": { "name": format!("{}.{:x}", prefix.trim_matches('-').to_lowercase(), self.env.random.u64()) },
            "involvedObject": {
                "apiVersion": object["apiVersion"], "kind": object["kind"],
                "namespace": namespace, "name": name, "uid": text(object, "/metadata/uid"),
            },
            "type": severity, "reason": reason, "message": message.chars().take(EVENT_MESSAGE_MAX).collect::<String>(),
            "source": { "component": "federation" }, "firstTimestamp": now, "lastTimestamp": now, "count": 1,
        });
        let collection = EVENTS.collection(if namespace.is_empty() { "default" } else { namespace });
        if let Err(error) = self.create(&collection, &event).await {
            tracing::debug!(%error, reason, name, "failed to record an event");
        }
    }

    /// The time as the API writes it: RFC 3339, in whole seconds.
    pub fn now(&self) -> String {
        format!("{:.0}", self.env.clock.wall())
    }
}

/// A condition for `status.conditions`. It keeps the `lastTransitionTime` of `previous` while its status is the same.
pub fn condition(previous: &[Value], kind: &str, status: bool, reason: &str, message: &str, now: &str) -> Value {
    let status = if status { "True" } else { "False" };
    let same = previous.iter().find(|condition| condition["type"] == kind && condition["status"] == status);
    let since = same.and_then(|condition| condition["lastTransitionTime"].as_str()).unwrap_or(now);
    json!({ "type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since })
}
