//! One list-and-watch loop for every kind, over JSON values, and a cache that it keeps current.
//!
//! `quorate_reflector` is for a cluster's own API server, and lists again only after 410 Gone. This loop crosses
//! networks to servers that may be restored or hostile: every request has a deadline, events have a size limit, and any
//! refusal but a 429 leads to a new list.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use parking_lot::RwLock;
use quorate_env::{Backoff, Scope};
use quorate_reflector::client::Pages;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::client::{Client, Error, PAGE_SIZE, Request, Resource, escape, text};

/// The server ends a watch after this long plus jitter; it then resumes from the last revision.
const WATCH_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the server may take to start a watch, and to end it, before the connection counts as dead.
const GRACE: Duration = Duration::from_secs(15);
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(3);
/// A page of every member may wait for its permit at once.
const PACED_PAGE_SIZE: usize = 100;
/// The largest watch event, in bytes.
const EVENT_MAX: usize = 16 << 20;

/// Namespace ("" if cluster-scoped) and name.
pub type Key = (String, String);

type Notify = dyn Fn(Option<&Key>) + Send;

pub fn key(object: &Value) -> Key {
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
    let mut revision = String::new();
    loop {
        let started = env.clock.now();
        if let Err(error) = Box::pin(resume(source, &mut revision, sink)).await {
            tracing::debug!(%error, resource = %source.resource.plural, "watch failed");
            // Any refusal may mean that the revision is useless: it was compacted, or the server was restored.
            if !error.is_no_answer() {
                revision.clear();
            }
            sink(Event::Failed(error));
        }
        if env.clock.now() - started > RETRY_MAX + GRACE {
            backoff.reset();
        }
        env.clock.sleep(backoff.next_delay()).await;
    }
}

/// Lists if there is no revision to resume from, then follows one watch to its end.
async fn resume(source: &Source, revision: &mut String, sink: &mut (dyn FnMut(Event) + Send)) -> Result<(), Error> {
    let Source { rest, resource, namespace, labels, streamed, .. } = source;
    let clock = &rest.env().clock;
    if revision.is_empty() && *streamed {
        *revision = stream_list(source, sink).await?;
        sink(Event::Listed(Vec::new()));
    } else if revision.is_empty() {
        let list = rest.list(resource, namespace, labels).await?;
        *revision = list.resource_version;
        sink(Event::Listed(list.items));
    }
    let timeout = rest.env().random.jitter(WATCH_TIMEOUT, 1.0);
    let path = format!(
        "{}?watch=true&allowWatchBookmarks=true&timeoutSeconds={}&resourceVersion={}&labelSelector={}",
        resource.collection(namespace),
        timeout.as_secs(),
        escape(revision),
        escape(labels),
    );
    let mut body = match rest.open(&Request::get(&path).timeout(GRACE)).await {
        Ok(body) => body,
        Err(error) => {
            let error = error.wait(rest.env()).await;
            // The revision is still good, and a list is the last thing that a busy server needs.
            return if error.is_throttled() { Ok(()) } else { Err(error) };
        }
    };
    let follow = async {
        let mut line = Vec::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(|error| Error::transport(&error))?.into_data() else { continue };
            for part in data.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.ends_with(b"\n") {
                    deliver(&std::mem::take(&mut line), revision, sink)?;
                } else if line.len() > EVENT_MAX {
                    return Err(Error::status(413, format!("a watch event exceeds {EVENT_MAX} bytes")));
                }
            }
        }
        Ok(())
    };
    clock.timeout(timeout + GRACE, follow).await.map_err(|error| Error::transport(&error))?
}

/// Returns the revision of the list. A page waits for its permit undecoded, and outside the deadline of its request.
async fn stream_list(source: &Source, sink: &mut (dyn FnMut(Event) + Send)) -> Result<String, Error> {
    let Source { rest, resource, namespace, labels, pace, .. } = source;
    let size = if pace.is_some() { PACED_PAGE_SIZE } else { PAGE_SIZE };
    let (mut pages, mut revision) = (Pages::new(&resource.collection(namespace), labels, size), String::new());
    while let Some(request) = pages.request() {
        let response = match rest.exchange(&request).await {
            Ok(response) => response,
            Err(error) => return Err(error.wait(rest.env()).await),
        };
        let _permit = if let Some(pace) = pace { Some(take_permit(pace).await) } else { None };
        let page: Value = serde_json::from_slice(response.body()).map_err(|error| Error::transport(&error))?;
        text(&page, "/metadata/resourceVersion").clone_into(&mut revision);
        for mut object in pages.advance(page)? {
            (object["apiVersion"], object["kind"]) = (json!(resource.api_version), json!(resource.kind));
            sink(Event::Changed(object));
        }
    }
    Ok(revision)
}

/// Yields while it holds the permit. Otherwise no task would ever have to wait for one, and all would stay runnable.
pub(crate) async fn take_permit(pace: &Semaphore) -> Option<SemaphorePermit<'_>> {
    let permit = pace.acquire().await.ok();
    tokio::task::yield_now().await;
    permit
}

fn deliver(line: &[u8], revision: &mut String, sink: &mut (dyn FnMut(Event) + Send)) -> Result<(), Error> {
    let invalid = |message: String| Error::status(500, format!("invalid watch event: {message}"));
    let mut event: Value = serde_json::from_slice(line).map_err(|error| invalid(error.to_string()))?;
    let object = event.get_mut("object").filter(|object| object.is_object()).map(Value::take);
    let object = object.ok_or_else(|| invalid("it has no object".to_owned()))?;
    if event["type"] == "ERROR" {
        let code = object["code"].as_u64().and_then(|code| u16::try_from(code).ok()).unwrap_or(500);
        return Err(Error::status(code, text(&object, "/message")));
    }
    text(&object, "/metadata/resourceVersion").clone_into(revision);
    match text(&event, "/type") {
        "ADDED" | "MODIFIED" => sink(Event::Changed(object)),
        "DELETED" => sink(Event::Deleted(object)),
        _ => {}
    }
    Ok(())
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
    error: RwLock<Option<Error>>,
}

impl Cache {
    /// Watches until `scope` is cancelled. `changed` must not block; it is called after each change with the object's
    /// key, and with `None` after a list, when anything may have changed.
    pub(crate) fn start(scope: &Scope, source: Source, changed: impl Fn(Option<&Key>) + Send + 'static) -> Self {
        Self::spawn(scope, source, Box::new(changed))
    }

    fn spawn(scope: &Scope, source: Source, changed: Box<Notify>) -> Self {
        let synced = watch::Sender::new(false);
        let cache = Self(Arc::new(Shared { objects: RwLock::default(), synced, error: RwLock::default() }));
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

    /// The last failure, unless a list or an event has arrived since.
    pub(crate) fn error(&self) -> Option<Error> {
        self.0.error.read().clone()
    }
}

impl Shared {
    fn update(&self, event: Event, changed: &dyn Fn(Option<&Key>)) {
        let key = match event {
            Event::Failed(error) => {
                *self.error.write() = Some(error);
                return;
            }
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
        *self.error.write() = None;
        changed(key.as_ref());
    }
}

/// Drops `managedFields`, which are often half of an object.
pub fn trim(mut object: Value) -> Arc<Value> {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.remove("managedFields");
    }
    Arc::new(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_page_waits_for_its_permit_without_timing_out() {
        let rest = crate::mock::server(|_, _, _| (200, json!({"metadata": {"resourceVersion": "7"}, "items": [{}]})));
        let pace = Arc::new(Semaphore::new(0));
        let source = Source { pace: Some(Arc::clone(&pace)), ..Source::new(&rest, Resource::new("v1", "pods", "Pod")) };
        let (clock, mut seen) = (&rest.env().clock, Vec::new());
        let started = clock.now();
        let mut sink = |event| seen.push((matches!(event, Event::Changed(_)), clock.now() - started >= WATCH_TIMEOUT));
        let (revision, ()) = tokio::join!(stream_list(&source, &mut sink), async {
            clock.sleep(WATCH_TIMEOUT).await;
            pace.add_permits(1);
        });
        assert_eq!((revision.unwrap(), seen, pace.available_permits()), ("7".to_owned(), vec![(true, true)], 1));
    }
}
