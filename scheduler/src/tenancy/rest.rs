//! Requests on plain JSON, each with a timeout, for quota pools and the rescheduler.

use std::fmt::Display;
use std::time::Duration;

use http::Method;
use jiff::Timestamp;
use kube::api::{ApiResource, ListParams};
use quorate_api::time::Time;
use quorate_env::Env;
use serde_json::{Value, json};

use crate::pod::PodKey;

const TIMEOUT: Duration = Duration::from_secs(30);
const PAGE: u32 = 1000;
/// The field manager, and the source of events.
const COMPONENT: &str = "quorate-tenancy";
const JSON: &str = "application/json";
pub(crate) const NOT_FOUND: u16 = 404;
pub(crate) const CONFLICT: u16 = 409;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    pub(crate) api_version: &'static str,
    pub(crate) plural: &'static str,
    pub(crate) kind: &'static str,
}

const OWN: &str = "scheduling.quorate.io/v1alpha1";
pub(crate) const POOLS: Resource = Resource::new(OWN, "quotapools", "QuotaPool");
pub(crate) const RESERVATIONS: Resource = Resource::new(OWN, "reservations", "Reservation");
pub(crate) const POLICIES: Resource = Resource::new(OWN, "reschedulepolicies", "ReschedulePolicy");
pub(crate) const NODES: Resource = Resource::new("v1", "nodes", "Node");
pub(crate) const PODS: Resource = Resource::new("v1", "pods", "Pod");
pub(crate) const BUDGETS: Resource = Resource::new("policy/v1", "poddisruptionbudgets", "PodDisruptionBudget");
pub(crate) const DEFINITIONS: Resource =
    Resource::new("apiextensions.k8s.io/v1", "customresourcedefinitions", "CustomResourceDefinition");
const EVENTS: Resource = Resource::new("v1", "events", "Event");

impl Resource {
    pub(crate) const fn new(api_version: &'static str, plural: &'static str, kind: &'static str) -> Self {
        Self { api_version, plural, kind }
    }

    /// An empty namespace means the cluster, an empty name the collection.
    pub(crate) fn path(self, namespace: &str, name: &str) -> String {
        let root = if self.api_version.contains('/') { "/apis" } else { "/api" };
        let within = if namespace.is_empty() { "" } else { "namespaces" };
        let parts = [root, self.api_version, within, namespace, self.plural, name];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }

    /// The name of its CustomResourceDefinition.
    pub(crate) fn definition(self) -> String {
        format!("{}.{}", self.plural, self.erased().group)
    }

    pub(crate) fn erased(self) -> ApiResource {
        let (group, version) = self.api_version.split_once('/').unwrap_or(("", self.api_version));
        ApiResource::from_gvk_with_plural(&kube::api::GroupVersionKind::gvk(group, version, self.kind), self.plural)
    }
}

/// A request that failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct ApiError {
    /// The HTTP status; 0 if there was no answer.
    pub code: u16,
    pub message: String,
}

impl ApiError {
    pub(crate) fn local(why: impl Display) -> Self {
        Self { code: 0, message: why.to_string() }
    }

    /// Whether the request is known not to have been carried out.
    pub(crate) fn is_refusal(&self) -> bool {
        (400..500).contains(&self.code)
    }
}

/// The object that an event is about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a>(pub(crate) Resource, pub(crate) &'a PodKey, pub(crate) &'a str);

#[derive(Clone)]
pub(crate) struct Rest {
    pub(crate) client: kube::Client,
    pub(crate) env: Env,
}

impl Rest {
    pub(crate) fn new(client: kube::Client, env: Env) -> Self {
        Self { client, env }
    }

    pub(crate) fn now(&self) -> String {
        time_text(self.env.clock.wall())
    }

    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Value, ApiError> {
        match self.env.clock.timeout(TIMEOUT, self.client.request::<Value>(request)).await.map_err(ApiError::local)? {
            Ok(answer) => Ok(answer),
            Err(kube::Error::Api(status)) => {
                let mut causes = status.details.iter().flat_map(|details| &details.causes);
                let budget = causes.find(|cause| cause.reason == "DisruptionBudget");
                let message = budget.map_or(&status.message, |cause| &cause.message).clone();
                Err(ApiError { code: status.code, message })
            }
            Err(error) => Err(ApiError::local(error)),
        }
    }

    async fn send(&self, method: Method, path: &str, media_type: &str, body: &Value) -> Result<Value, ApiError> {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let request = http::Request::builder().method(method).uri(path).header(http::header::CONTENT_TYPE, media_type);
        self.exchange(request.body(body).map_err(ApiError::local)?).await
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Option<Value>, ApiError> {
        match self.send(Method::GET, path, JSON, &Value::Null).await {
            Err(error) if error.code == NOT_FOUND => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Lists a collection page by page. Returns whether it is served.
    pub(crate) async fn each(&self, path: &str, visit: &mut (dyn FnMut(&Value) + Send)) -> Result<bool, ApiError> {
        let mut params = ListParams::default().limit(PAGE);
        loop {
            let page = match self.exchange(kube::core::Request::new(path).list(&params).map_err(ApiError::local)?).await
            {
                Err(error) if error.code == NOT_FOUND => return Ok(false),
                page => page?,
            };
            for object in items(&page["items"]) {
                visit(object);
            }
            match text(&page, "/metadata/continue") {
                "" => return Ok(true),
                token => params.continue_token = Some(token.to_owned()),
            }
        }
    }

    pub(crate) async fn create(&self, path: &str, object: &Value) -> Result<Value, ApiError> {
        self.send(Method::POST, path, JSON, object).await
    }

    pub(crate) async fn apply(&self, path: &str, object: &Value) -> Result<Value, ApiError> {
        let path = format!("{path}?fieldManager={COMPONENT}&force=true");
        self.send(Method::PATCH, &path, "application/apply-patch+yaml", object).await
    }

    /// A strategic merge patch, for built-in kinds.
    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<Value, ApiError> {
        self.send(Method::PATCH, path, "application/strategic-merge-patch+json", patch).await
    }

    /// Replaces the whole status.
    pub(crate) async fn set_status(&self, Subject(of, key, uid): Subject<'_>, status: &Value) -> Result<(), ApiError> {
        let patch = json!([
            {"op": "test", "path": "/metadata/uid", "value": uid},
            {"op": "add", "path": "/status", "value": status},
        ]);
        let path = format!("{}/status", of.path(&key.0, &key.1));
        self.send(Method::PATCH, &path, "application/json-patch+json", &patch).await.map(drop)
    }

    /// An object that is gone counts as deleted.
    pub(crate) async fn delete(&self, path: &str, preconditions: Value) -> Result<(), ApiError> {
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions});
        match self.send(Method::DELETE, path, JSON, &options).await {
            Err(error) if error.code != NOT_FOUND => Err(error),
            _ => Ok(()),
        }
    }

    pub(crate) async fn evict(&self, key: &PodKey, uid: &str, dry_run: bool) -> Result<(), ApiError> {
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"namespace": key.0, "name": key.1},
            "deleteOptions": {"preconditions": {"uid": uid}},
        });
        let path = format!("{}/eviction{}", PODS.path(&key.0, &key.1), if dry_run { "?dryRun=All" } else { "" });
        self.create(&path, &eviction).await.map(drop)
    }

    /// Best effort. `kind` is `Normal` or `Warning`.
    pub(crate) async fn event(&self, about: Subject<'_>, kind: &str, reason: &str, message: &str) {
        self.record(json!({"generateName": format!("{}-", about.1.1)}), about, kind, reason, message).await;
    }

    /// For a state that lasts: there is one such event until it expires.
    pub(crate) async fn warn_once(&self, about: Subject<'_>, reason: &str, message: &str) {
        let name = format!("{}.{}", about.2, reason.to_lowercase());
        self.record(json!({"name": name}), about, "Warning", reason, message).await;
    }

    async fn record(
        &self,
        metadata: Value,
        Subject(of, key, uid): Subject<'_>,
        kind: &str,
        reason: &str,
        message: &str,
    ) {
        let (namespace, now) = (if key.0.is_empty() { "default" } else { &key.0 }, self.now());
        let event = json!({
            "apiVersion": "v1", "kind": "Event", "metadata": metadata,
            "involvedObject": {"apiVersion": of.api_version, "kind": of.kind, "namespace": key.0, "name": key.1, "uid": uid},
            "type": kind, "reason": reason, "message": message, "source": {"component": COMPONENT},
            "firstTimestamp": now, "lastTimestamp": now, "count": 1,
        });
        if let Err(error) = self.create(&EVENTS.path(namespace, ""), &event).await {
            tracing::debug!(%error, reason, "an event could not be written");
        }
    }
}

pub(crate) fn time_text(time: Timestamp) -> String {
    Time::from_timestamp(time).to_string()
}

pub(crate) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn key(object: &Value) -> PodKey {
    (text(object, "/metadata/namespace").to_owned(), text(object, "/metadata/name").to_owned())
}

/// Null if the object has none of this type.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    items(&object["status"]["conditions"]).iter().find(|own| own["type"] == kind).unwrap_or(&Value::Null)
}

/// A condition that keeps the transition time that it has in `object` while its status stays.
pub(crate) fn next_condition(
    object: &Value,
    kind: &str,
    holds: bool,
    (reason, message): (&str, &str),
    now: &str,
) -> Value {
    let (old, status) = (condition(object, kind), if holds { "True" } else { "False" });
    let since = old["lastTransitionTime"].as_str().filter(|_| old["status"] == status).unwrap_or(now);
    json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since})
}
