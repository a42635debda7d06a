//! The resources that the scheduler reads and writes, and the requests that its parts share.

use std::fmt::Display;

use k8s_openapi::api::core::v1::ObjectReference;
use quorate_env::Env;
use quorate_reflector::client::{Client, Error, Request, Resource, items, text};
use quorate_reflector::events::{Event, Naming, Recorder, Severity};
use serde_json::{Value, json};

use crate::pod::PodKey;

const PAGE_SIZE: usize = 1000;
/// The field manager, and the source of events, of quota pools and the rescheduler.
pub(crate) const TENANCY: &str = "quorate-tenancy";

const OWN: &str = "scheduling.quorate.io/v1alpha1";
pub(crate) const POOLS: Resource = Resource::new(OWN, "quotapools", "QuotaPool");
pub(crate) const RESERVATIONS: Resource = Resource::new(OWN, "reservations", "Reservation");
pub(crate) const POLICIES: Resource = Resource::new(OWN, "reschedulepolicies", "ReschedulePolicy");
pub(crate) const NODES: Resource = Resource::new("v1", "nodes", "Node");
pub(crate) const PODS: Resource = Resource::new("v1", "pods", "Pod");
pub(crate) const VOLUMES: Resource = Resource::new("v1", "persistentvolumes", "PersistentVolume");
pub(crate) const POD_GROUPS: Resource = Resource::new("scheduling.k8s.io/v1beta1", "podgroups", "PodGroup");
pub(crate) const DEVICE_CLAIMS: Resource = Resource::new("resource.k8s.io/v1", "resourceclaims", "ResourceClaim");
pub(crate) const DEVICE_CLASSES: Resource = Resource::new("resource.k8s.io/v1", "deviceclasses", "DeviceClass");
pub(crate) const BUDGETS: Resource = Resource::new("policy/v1", "poddisruptionbudgets", "PodDisruptionBudget");

/// A request that failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status; 0 if there was no answer.
    pub(crate) code: u16,
    pub(crate) message: String,
}

impl ApiError {
    pub(crate) fn local(why: impl Display) -> Self {
        Self { code: 0, message: why.to_string() }
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        Self { code: error.code().unwrap_or(0), message: error.to_string() }
    }
}

pub(crate) fn client(client: kube::Client, env: Env) -> Client {
    Client::new(client, env).with_page_size(PAGE_SIZE)
}

/// Lists a collection page by page. Returns whether it is served.
pub(crate) async fn each(
    client: &Client,
    resource: &Resource,
    namespace: &str,
    visit: &mut (dyn FnMut(&Value) + Send),
) -> Result<bool, Error> {
    match client.list_each(resource, namespace, "", &mut |object| visit(&object)).await {
        Err(error) if error.is_not_found() => Ok(false),
        listed => listed.map(|_| true),
    }
}

/// A strategic merge patch of a built-in object's status.
pub(crate) async fn patch_status(client: &Client, of: &Resource, key: &PodKey, patch: &Value) -> Result<Value, Error> {
    client.request(&Request::strategic_patch(&format!("{}/status", of.path(&key.0, &key.1)), patch)).await
}

/// A disruption budget's refusal is returned at once, with the budget's own message: its Retry-After is about one pod,
/// and the caller turns to others.
pub(crate) async fn evict(client: &Client, key: &PodKey, uid: &str, dry_run: bool) -> Result<(), Error> {
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"namespace": key.0, "name": key.1},
        "deleteOptions": {"preconditions": {"uid": uid}},
    });
    let path = format!("{}/eviction{}", PODS.path(&key.0, &key.1), if dry_run { "?dryRun=All" } else { "" });
    let Err(error) = client.exchange(&Request::post(&path, &eviction)).await else { return Ok(()) };
    if let Error::Status(status) = &error
        && let Some(details) = &status.details
        && let Some(budget) = details.causes.iter().find(|cause| cause.reason == "DisruptionBudget")
    {
        return Err(Error::status(status.code, &budget.message));
    }
    Err(error.wait(client.env()).await)
}

/// An object, by its resource, key and UID.
#[derive(Debug)]
pub(crate) struct Subject<'a>(pub(crate) Resource, pub(crate) &'a PodKey, pub(crate) &'a str);

impl Subject<'_> {
    /// Replaces the whole status.
    pub(crate) async fn set_status(self, client: &Client, status: &Value) -> Result<(), Error> {
        let Self(of, key, uid) = self;
        let patch = json!([
            {"op": "test", "path": "/metadata/uid", "value": uid},
            {"op": "add", "path": "/status", "value": status},
        ]);
        client.request(&Request::json_patch(&format!("{}/status", of.path(&key.0, &key.1)), &patch)).await.map(drop)
    }

    pub(crate) fn reference(self) -> ObjectReference {
        let Self(of, (namespace, name), uid) = self;
        ObjectReference {
            api_version: Some(of.api_version.into_owned()),
            kind: Some(of.kind.into_owned()),
            namespace: Some(namespace.clone()),
            name: Some(name.clone()),
            uid: Some(uid.to_owned()),
            ..ObjectReference::default()
        }
    }

    pub(crate) fn event(self, severity: Severity, reason: &'static str, message: &str) -> Event {
        Event::new(self.reference(), severity, reason, message)
    }
}

/// Records an event of quota pools or the rescheduler.
pub(crate) async fn record(client: &Client, event: Event) {
    Recorder::core(client.clone(), TENANCY).naming(Naming::Generated).publish(event).await;
}

pub(crate) fn key(object: &Value) -> PodKey {
    (text(object, "/metadata/namespace").to_owned(), text(object, "/metadata/name").to_owned())
}

/// Null if the object has none of this type.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    items(object, "/status/conditions").iter().find(|own| own["type"] == kind).unwrap_or(&Value::Null)
}

/// A condition that keeps the transition time that it has in `object` while its status stays.
pub(crate) fn next_condition(
    object: &Value,
    kind: &str,
    holds: bool,
    (reason, message): (&str, &str),
    now: &str,
) -> Value {
    use quorate_api::condition::{new, next, status};

    next(items(object, "/status/conditions"), new(kind, status(holds), reason, message, now))
}
