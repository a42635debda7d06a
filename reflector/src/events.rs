//! The event recorder. Events are best effort: a failure is logged at debug level and nothing depends on them.
//!
//! A [`Recorder`] writes core `v1` Events or `events.k8s.io/v1` Events. Await [`Recorder::publish`], or start a
//! [`Queue`] and record without waiting. The components use it as follows:
//!
//! ```text
//! node:        Recorder::core(client, "kubelet").host(node).aggregating(4096).attempts(4).spawn("events", scope)
//! controllers: Recorder::series(client, name, name).aggregating(1024).spawn(task, scope).rate_limited()
//! scheduler:   Recorder::series(client, name, instance).aggregating(4096)
//! tenancy:     Recorder::core(client, "quorate-tenancy").naming(Naming::Generated)
//! federation:  Recorder::core(client, "federation").naming(Naming::Random).message_max(1000)
//!
//! queue.record(Event::new(reference, Severity::Warning, "Failed", message).action("Create"));
//! recorder.publish(Event::new(events::reference(&object), Severity::Normal, "Placed", message)).await;
//! ```

mod queue;
mod recent;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_env::Scope;
use quorate_env::clock::Instant;
use serde_json::{Value, json};

pub use self::queue::Queue;
use self::recent::{Key, Recent, Written};
use crate::client::{Client, Error, Request, Resource, text};

const CORE_EVENTS: Resource = Resource::new("v1", "events", "Event");
const SERIES_EVENTS: Resource = Resource::new("events.k8s.io/v1", "events", "Event");
/// A series ends when its event has not recurred for this long.
const SERIES_GAP: SignedDuration = SignedDuration::from_mins(6);
/// The pause after a 429 doubles between these, and up to as much again is added at random.
const THROTTLED_INITIAL: Duration = Duration::from_millis(500);
const THROTTLED_MAX: Duration = Duration::from_secs(4);
/// A Retry-After of at least this means that the server sheds events. Routine ones are dropped until it has passed.
const SHEDDING_FROM: Duration = Duration::from_secs(30);
/// Characters of an object's name in a [`Naming::Random`] name.
const NAME_PREFIX_MAX: usize = 200;
/// Leaves room in a DNS subdomain for a dot and 16 hexadecimal digits.
const VALID_PREFIX_MAX: usize = 236;
/// `events.k8s.io` refuses a longer note.
const NOTE_MAX_BYTES: usize = 1024;

/// The `type` of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub enum Severity {
    Normal,
    Warning,
}

/// How an event is named after its object.
#[derive(Clone, Copy, Debug)]
pub enum Naming {
    /// `NAME.NANOSECONDS`, in hexadecimal, or as `Random` if that would be invalid. The default.
    Timestamp,
    /// `NAME.RANDOM`, with the name reduced to what is valid for an event.
    Random,
    /// By the server, from `generateName: NAME-`. Such events are not aggregated.
    Generated,
}

/// A reference to an object that has its `apiVersion` and `kind`.
pub fn reference(object: &Value) -> ObjectReference {
    let field = |pointer| Some(text(object, pointer).to_owned());
    ObjectReference {
        api_version: field("/apiVersion"),
        kind: field("/kind"),
        namespace: field("/metadata/namespace"),
        name: field("/metadata/name"),
        uid: field("/metadata/uid"),
        ..ObjectReference::default()
    }
}

/// One occurrence. It is written to its object's namespace, or to `default`.
#[derive(Clone, Debug)]
pub struct Event {
    regarding: ObjectReference,
    severity: Severity,
    reason: Cow<'static, str>,
    message: String,
    action: &'static str,
    name: Option<String>,
    component: Option<String>,
    is_unique: bool,
}

impl Event {
    pub fn new(
        regarding: ObjectReference,
        severity: Severity,
        reason: impl Into<Cow<'static, str>>,
        message: impl Into<String>,
    ) -> Self {
        let (reason, message) = (reason.into(), message.into());
        Self { regarding, severity, reason, message, action: "", name: None, component: None, is_unique: false }
    }

    /// What the component did or failed to do. [`Recorder::series`] requires it; core events have none.
    pub fn action(self, action: &'static str) -> Self {
        Self { action, ..self }
    }

    /// Fixes the name. For a state that lasts: there is one such event until it expires.
    pub fn named(self, name: String) -> Self {
        Self { name: Some(name), ..self }
    }

    /// Replaces the recorder's component.
    pub fn reported_by(self, component: String) -> Self {
        Self { component: Some(component), ..self }
    }

    /// It will not recur, so the recorder does not remember it.
    pub fn unique(self) -> Self {
        Self { is_unique: true, ..self }
    }

    fn namespace(&self) -> &str {
        self.regarding.namespace.as_deref().filter(|namespace| !namespace.is_empty()).unwrap_or("default")
    }
}

/// Writes one component's events. Clones share what they remember.
#[derive(Clone, Debug)]
pub struct Recorder {
    client: Client,
    is_series: bool,
    component: String,
    instance: Option<String>,
    naming: Naming,
    message_max: usize,
    attempts: u32,
    remembered: usize,
    recent: Arc<Mutex<Recent>>,
    shed_until: Arc<Mutex<Option<Instant>>>,
}

impl Recorder {
    /// Writes core `v1` Events with this `source.component`.
    pub fn core(client: Client, component: &str) -> Self {
        Self {
            client,
            is_series: false,
            component: component.to_owned(),
            instance: None,
            naming: Naming::Timestamp,
            message_max: usize::MAX,
            attempts: 1,
            remembered: 0,
            recent: Arc::default(),
            shed_until: Arc::default(),
        }
    }

    /// Writes `events.k8s.io/v1` Events with this `reportingController` and `reportingInstance`.
    pub fn series(client: Client, controller: &str, instance: &str) -> Self {
        Self { is_series: true, ..Self::core(client, controller).host(instance) }
    }

    /// Adds `source.host`, `reportingComponent` and `reportingInstance` to core events.
    pub fn host(self, host: &str) -> Self {
        Self { instance: Some(host.to_owned()), ..self }
    }

    pub fn naming(self, naming: Naming) -> Self {
        Self { naming, ..self }
    }

    /// Cuts messages to so many characters.
    pub fn message_max(self, message_max: usize) -> Self {
        Self { message_max, ..self }
    }

    /// How often an event is sent while the answer is 429; once by default. No other failure is retried.
    pub fn attempts(self, attempts: u32) -> Self {
        Self { attempts, ..self }
    }

    /// Remembers so many events, and counts a repetition in the stored event. A core event repeats one with the same
    /// object, field path, type, reason and message. A series compares the object's resourceVersion in
    /// place of the field path.
    pub fn aggregating(self, remembered: usize) -> Self {
        Self { remembered, ..self }
    }

    /// Starts a task of this name that writes queued events, in batches.
    pub fn spawn(self, task: &str, scope: &Scope) -> Queue {
        Queue::start(self, task, scope)
    }

    /// Writes the event. It returns only once the server's Retry-After has passed, unless the server sheds events.
    pub async fn publish(&self, event: Event) {
        self.publish_at(event, self.client.env().clock.wall()).await;
    }

    async fn publish_at(&self, mut event: Event, at: Timestamp) {
        let shed_until = || self.shed_until.lock().unwrap_or_else(PoisonError::into_inner);
        let (env, is_routine) = (self.client.env(), event.severity == Severity::Normal);
        if is_routine && shed_until().is_some_and(|until| env.clock.now() < until) {
            return;
        }
        if let Some((end, _)) = event.message.char_indices().nth(self.message_max) {
            event.message.truncate(end);
        }
        if self.is_series {
            event.message.truncate(event.message.floor_char_boundary(NOTE_MAX_BYTES));
        }
        for failures in 0..self.attempts {
            let Err(error) = Box::pin(self.write(&event, at)).await else { return };
            tracing::debug!(%error, reason = &*event.reason, name = event.regarding.name, "failed to record an event");
            let Error::Status(status) = &error else { return };
            if !error.is_throttled() {
                error.wait(env).await;
                return;
            }
            if let Some(delay) = crate::client::typed::throttled_for(status).filter(|delay| *delay >= SHEDDING_FROM) {
                *shed_until() = Some(env.clock.now() + env.random.jitter(delay, 1.0));
                if is_routine || failures + 1 == self.attempts {
                    return;
                }
            }
            let own = THROTTLED_INITIAL.saturating_mul(2_u32.saturating_pow(failures)).min(THROTTLED_MAX);
            let requested = crate::client::typed::throttled_for(status).map(|_| error.jittered_delay(env));
            env.clock.sleep(env.random.jitter(own, 1.0).max(requested.unwrap_or_default())).await;
        }
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn write(&self, event: &Event, at: Timestamp) -> Result<(), Error> {
        let resource = if self.is_series { SERIES_EVENTS } else { CORE_EVENTS };
        let key = (self.remembered > 0 && !event.is_unique).then(|| Key::of(event, self.is_series));
        let earlier = key.as_ref().and_then(|key| Some((key, self.recent().get(key)?)));
        if let Some((key, earlier)) = earlier
            && !(self.is_series && at.duration_since(earlier.last) >= SERIES_GAP)
        {
            let path = resource.path(event.namespace(), &earlier.name);
            let outcome = self.client.exchange(&Request::merge_patch(&path, &self.repetition(&earlier, at))).await;
            if !outcome.as_ref().is_err_and(Error::is_throttled) {
                self.recent().count(key, at);
            }
            // An event that has expired is created again.
            if !outcome.as_ref().is_err_and(Error::is_not_found) {
                return outcome.map(drop);
            }
        }
        let name = self.name(event, at);
        let request = Request::post(&resource.collection(event.namespace()), &self.object(event, name.as_deref(), at));
        self.client.exchange(&request).await?;
        if let Some((key, name)) = key.zip(name) {
            let first = self.is_series.then(|| Box::new((event.clone(), at)));
            self.recent().insert(key, Written { name, count: 1, last: at, first }, self.remembered);
        }
        Ok(())
    }

    /// `None` leaves the name to the server.
    fn name(&self, event: &Event, at: Timestamp) -> Option<String> {
        let object = event.regarding.name.as_deref().unwrap_or(&self.component);
        event.name.clone().or_else(|| match self.naming {
            Naming::Timestamp if is_valid_prefix(object) => Some(format!("{object}.{:x}", self.recent().stamp(at))),
            Naming::Timestamp | Naming::Random => {
                let valid = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
                let prefix: String = object.chars().take(NAME_PREFIX_MAX).map(valid).collect();
                Some(format!("{}.{:x}", prefix.trim_matches('-'), self.client.env().random.u64()))
            }
            Naming::Generated => None,
        })
    }

    fn object(&self, event: &Event, name: Option<&str>, at: Timestamp) -> Value {
        let component = event.component.as_ref().unwrap_or(&self.component);
        let metadata = if let Some(name) = name {
            json!({"namespace": event.namespace(), "name": name})
        } else {
            let prefix = format!("{}-", event.regarding.name.as_ref().unwrap_or(component));
            json!({"namespace": event.namespace(), "generateName": prefix})
        };
        if self.is_series {
            return json!({
                "apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": metadata, "regarding": event.regarding,
                "type": event.severity, "reason": event.reason, "note": event.message, "action": event.action,
                "reportingController": component, "reportingInstance": self.instance, "eventTime": format!("{at:.6}"),
            });
        }
        let time = format!("{at:.0}");
        let mut object = json!({
            "apiVersion": "v1", "kind": "Event", "metadata": metadata, "involvedObject": event.regarding,
            "type": event.severity, "reason": event.reason, "message": event.message, "source": {"component": component},
            "firstTimestamp": time, "lastTimestamp": time, "count": 1,
        });
        if let Some(host) = &self.instance {
            object["source"]["host"] = json!(host);
            object["reportingComponent"] = json!(component);
            object["reportingInstance"] = json!(host);
        }
        object
    }

    /// The merge patch that counts one more occurrence.
    fn repetition(&self, earlier: &Written, at: Timestamp) -> Value {
        let count = earlier.count.saturating_add(1);
        let Some((event, began)) = earlier.first.as_deref() else {
            return json!({"count": count, "lastTimestamp": format!("{at:.0}")});
        };
        let mut patch = self.object(event, Some(&earlier.name), *began);
        patch["series"] = json!({"count": count, "lastObservedTime": format!("{at:.6}")});
        patch
    }
}

fn is_valid_prefix(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        !label.is_empty() && label.trim_matches('-') == label && label.bytes().all(is_allowed)
    };
    name.len() <= VALID_PREFIX_MAX && name.split('.').all(is_label)
}
