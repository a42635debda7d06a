//! The reflector's list-and-watch loop as events over JSON values, and a cache that they keep current.
//!
//! A member may be restored from a backup, so any refusal but a 429 leads to a new list. An object that does not decode
//! fails its list, because a consumer would take a skipped one for deleted.
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use parking_lot::RwLock;
use quorate_env::{Backoff, Scope};
use quorate_reflector as reflector;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::client::{Client, Error, PAGE_SIZE, Resource, text};

/// The server ends a watch after this long plus jitter; it then resumes from the last revision.
const WATCH_TIMEOUT: Duration = Duration::from_secs(200);
const WATCH_JITTER: f64 = 0.45;
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(3);
/// An attempt that outlasts the deadline of a request has worked, and resets the back-off.
const STABLE_AFTER: Duration = Duration::from_secs(18);
/// A page of every member may wait for its permit at once.
const PACED_PAGE_SIZE: usize = 100;

type Events = futures::stream::BoxStream<'static, Result<reflector::Event<bytes::Bytes>, reflector::Error>>;

/// Namespace ("" if cluster-scoped) and name.
pub(crate) type Key = (String, String);

type Notify = dyn Fn(Option<&Key>) + Send;

pub(crate) fn key(object: &Value) -> Key {
    (text(object, "/metadata/namespace").to_owned(), text(object, "/metadata/name").to_owned())
}

/// What to watch.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub rest: Client,
    pub resource: Resource,
    /// "" for all namespaces.
    pub namespace: String,
    /// A label selector; "" selects everything.
    pub labels: String,
    /// Deliver a list as one [`Event::Changed`] for each object and then an empty [`Event::Listed`], to save memory.
    /// Every list but the first follows an [`Event::Failed`]. Not for a [`Cache`].
    pub streamed: bool,
    /// A streamed list decodes and delivers a page only while it holds one of these permits.
    pub pace: Option<Arc<Semaphore>>,
}

impl Source {
    /// All objects of the resource.
    pub(crate) fn new(rest: &Client, resource: Resource) -> Self {
        Self {
            rest: rest.clone(),
            resource,
            namespace: String::new(),
            labels: String::new(),
            streamed: false,
            pace: None,
        }
    }

    pub(crate) fn namespace(self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self }
    }

    pub(crate) fn labels(self, labels: &str) -> Self {
        Self { labels: labels.to_owned(), ..self }
    }

    /// Starts with a list.
    fn events(&self) -> Events {
        let page_size = if self.pace.is_some() { PACED_PAGE_SIZE } else { PAGE_SIZE };
        let config = reflector::Config {
            label_selector: Some(self.labels.clone()).filter(|labels| !labels.is_empty()),
            timeout: self.rest.env().random.jitter(WATCH_TIMEOUT, WATCH_JITTER).as_secs().try_into().ok(),
            page_size: page_size.try_into().ok(),
            ..reflector::Config::default()
        };
        reflector::remote_watcher(&self.rest, self.resource.collection(&self.namespace), config)
    }
}

#[derive(Debug)]
pub(crate) enum Event {
    /// The whole collection, which replaces everything seen before.
    Listed(Vec<Value>),
    Changed(Value),
    Deleted(Value),
    /// A list or watch failed and will be retried. It is a 404 while the server does not serve the kind.
    Failed(Error),
}

/// Lists and watches until the future is dropped.
pub(crate) async fn run(source: &Source, sink: &mut (dyn FnMut(Event) + Send)) {
    let env = source.rest.env();
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, env.random.clone());
    let mut events = source.events();
    loop {
        let started = env.clock.now();
        if let Err(error) = Box::pin(deliver(source, &mut events, sink)).await {
            tracing::debug!(%error, resource = %source.resource.plural, "watch failed");
            if !error.is_no_answer() {
                events = source.events();
            }
            sink(Event::Failed(error.wait(env).await));
        }

        if env.clock.now() - started > STABLE_AFTER {
            backoff.reset();
        }
        env.clock.sleep(backoff.next_delay()).await;
    }
}

/// Delivers events until a watch ends or a request fails.
async fn deliver(source: &Source, events: &mut Events, sink: &mut (dyn FnMut(Event) + Send)) -> Result<(), Error> {
    let mut listed = Vec::new();
    let mut permit = None;
    loop {
        // A permit lasts for one page, and is never held while the server is awaited.
        let mut next = permit.as_ref().and_then(|_| events.next().now_or_never()).flatten();
        if next.is_none() {
            permit = None;
            next = events.next().await;
        }

        match next {
            Some(Ok(reflector::Event::Init)) => {}
            Some(Ok(reflector::Event::InitApply(json))) => {
                if let Some(pace) = source.pace.as_ref().filter(|_| permit.is_none()) {
                    permit = take_permit(pace).await;
                }
                let mut object = decode(&json)?;
                object["apiVersion"] = json!(source.resource.api_version);
                object["kind"] = json!(source.resource.kind);
                if source.streamed { sink(Event::Changed(object)) } else { listed.push(object) }
            }
            Some(Ok(reflector::Event::InitDone)) => sink(Event::Listed(std::mem::take(&mut listed))),
            Some(Ok(reflector::Event::Apply(json))) => sink(Event::Changed(decode(&json)?)),
            Some(Ok(reflector::Event::Delete(json))) => sink(Event::Deleted(decode(&json)?)),
            // The revision is still good, and a list is the last thing that a busy server needs.
            Some(Err(reflector::Error::WatchStartFailed(kube::Error::Api(status)))) if status.code == 429 => {
                drop(permit);
                Error::Status(status).wait(source.rest.env()).await;
                return Ok(());
            }
            Some(Err(error)) => return failure(error).map_or(Ok(()), Err),
            None => return Ok(()),
        }
    }
}

fn decode(json: &[u8]) -> Result<Value, Error> {
    serde_json::from_slice(json).map(Value::Object).map_err(|error| invalid(&error))
}

fn invalid(cause: &dyn std::fmt::Display) -> Error {
    Error::status(500, format!("invalid list or watch event: {cause}"))
}

/// `None` for the ordinary end of a watch.
fn failure(error: reflector::Error) -> Option<Error> {
    use reflector::Error::{InitialListFailed, NoResourceVersion, WatchError, WatchFailed, WatchStartFailed};
    match error {
        WatchFailed(kube::Error::ReadEvents(end)) if end.kind() == ErrorKind::UnexpectedEof => None,
        WatchFailed(kube::Error::SerdeError(error)) => Some(invalid(&error)),
        NoResourceVersion => Some(invalid(&"it has no resourceVersion")),
        WatchError(status) => Some(Error::Status(status)),
        InitialListFailed(error) | WatchStartFailed(error) | WatchFailed(error) => Some(error.into()),
    }
}

/// Yields while it holds the permit. Otherwise no task would ever have to wait for one, and all would stay runnable.
pub(crate) async fn take_permit(pace: &Semaphore) -> Option<SemaphorePermit<'_>> {
    let permit = pace.acquire().await.ok();
    tokio::task::yield_now().await;
    permit
}

/// The last seen objects of one [`Source`], without their `managedFields`. Clones share the content.
///
/// While the server is unreachable the cache keeps what it has.
#[derive(Clone, Debug)]
pub(crate) struct Cache(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    objects: RwLock<BTreeMap<Key, Arc<Value>>>,
    synced: watch::Sender<bool>,
}

impl Cache {
    /// Watches until `scope` is cancelled. `changed` must not block; it is called after each change with the object's
    /// key, and with `None` after a list, when anything may have changed.
    pub(crate) fn start(scope: &Scope, source: Source, changed: impl Fn(Option<&Key>) + Send + 'static) -> Self {
        Self::spawn(scope, source, Box::new(changed))
    }

    fn spawn(scope: &Scope, source: Source, changed: Box<Notify>) -> Self {
        let synced = watch::Sender::new(false);
        let cache = Self(Arc::new(Shared { objects: RwLock::default(), synced }));
        let shared = Arc::clone(&cache.0);
        scope.spawn_until_cancelled(&format!("watch {}", source.resource.plural), async move {
            run(&source, &mut move |event| shared.update(event, &*changed)).await;
        });
        cache
    }

    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<Arc<Value>> {
        self.0.objects.read().get(&(namespace.to_owned(), name.to_owned())).cloned()
    }

    /// All objects, ordered by key.
    pub(crate) fn all(&self) -> Vec<Arc<Value>> {
        self.0.objects.read().values().cloned().collect()
    }

    /// Whether the first list has arrived. Until then a missing object means nothing.
    pub(crate) fn is_synced(&self) -> bool {
        *self.0.synced.borrow()
    }

    /// Resolves once the first list has arrived.
    pub(crate) async fn synced(&self) {
        drop(self.0.synced.subscribe().wait_for(|synced| *synced).await);
    }
}

impl Shared {
    fn update(&self, event: Event, changed: &dyn Fn(Option<&Key>)) {
        let key = match event {
            Event::Failed(_) => return,
            Event::Listed(objects) => {
                *self.objects.write() = objects.into_iter().map(|object| (key(&object), trim(object))).collect();
                self.synced.send_replace(true);
                None
            }
            Event::Changed(object) => {
                let key = key(&object);
                self.objects.write().insert(key.clone(), trim(object));
                Some(key)
            }
            Event::Deleted(object) => {
                let key = key(&object);
                self.objects.write().remove(&key);
                Some(key)
            }
        };
        changed(key.as_ref());
    }
}

/// Drops `managedFields`, which are often half of an object.
pub(crate) fn trim(mut object: Value) -> Arc<Value> {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.remove("managedFields");
    }
    Arc::new(object)
}

#[cfg(test)]
mod tests;
