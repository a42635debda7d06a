//! The reflector's watch as the hub needs it: whole lists of JSON values, paced, from servers that it cannot rely on.
//!
//! A member may be restored from a backup, so any refusal but a 429 leads to a new list. An object that does not decode
//! fails its list, because a consumer would take a skipped one for deleted.
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use quorate_env::Scope;
use quorate_reflector::{self as reflector, Failure, Results, Retry, Stage, Watch};
pub(crate) use quorate_reflector::{Key, key};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::client::{Client, Error, PAGE_SIZE, Resource};

/// The server ends a watch after this long plus jitter; it then resumes from the last revision.
const WATCH_TIMEOUT: Duration = Duration::from_secs(200);
const WATCH_JITTER: f64 = 0.45;
const RETRY: Retry = Retry::between(Duration::from_millis(100), Duration::from_secs(3));
/// A page of every member may wait for its permit at once.
const PACED_PAGE_SIZE: usize = 100;

/// The objects of one [`Source`], without their `managedFields`.
pub(crate) type Cache = reflector::Cache<Value>;

type Notify = dyn Fn(Option<&Key>) + Send;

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

    /// Watches until `scope` is cancelled. `changed` must not block; it is called after each change with the object's
    /// key, and with `None` after a list, when anything may have changed.
    pub(crate) fn cache(self, scope: &Scope, changed: impl Fn(Option<&Key>) + Send + 'static) -> Cache {
        self.spawn_cache(scope, Box::new(changed))
    }

    fn spawn_cache(self, scope: &Scope, changed: Box<Notify>) -> Cache {
        let cache = Cache::default();
        let filled = cache.clone();
        scope.spawn_until_cancelled(&format!("watch {}", self.resource.plural), async move {
            run(&self, &mut move |event| update(&filled, event, &*changed)).await;
        });
        cache
    }

    fn results(&self) -> Results<Value> {
        Watch::remote(&self.rest, &self.resource.collection(&self.namespace))
            .labels(&self.labels)
            .timeout(self.rest.env().random.jitter(WATCH_TIMEOUT, WATCH_JITTER))
            .page_size(if self.pace.is_some() { PACED_PAGE_SIZE } else { PAGE_SIZE })
            .retry(RETRY)
            .relist_if(|failure| !failure.error.is_no_answer() && !is_postponed(failure))
            .optional()
            .strict_results()
    }
}

/// The revision is still good, and a list is the last thing that a busy server needs.
fn is_postponed(failure: &Failure) -> bool {
    failure.stage == Stage::Open && failure.error.is_throttled()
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
    let mut results = source.results();
    let mut listed = Vec::new();
    let mut permit = None;
    loop {
        // A permit lasts for one page, and is never held while the server is awaited.
        let mut next = permit.as_ref().and_then(|_| results.next().now_or_never()).flatten();
        if next.is_none() {
            permit = None;
            next = results.next().await;
        }

        match next {
            Some(Ok(reflector::Event::Init)) => {}
            Some(Ok(reflector::Event::InitApply(mut object))) => {
                if let Some(pace) = source.pace.as_ref().filter(|_| permit.is_none()) {
                    permit = take_permit(pace).await;
                }
                object["apiVersion"] = json!(source.resource.api_version);
                object["kind"] = json!(source.resource.kind);
                if source.streamed { sink(Event::Changed(object)) } else { listed.push(object) }
            }
            Some(Ok(reflector::Event::InitDone)) => sink(Event::Listed(std::mem::take(&mut listed))),
            Some(Ok(reflector::Event::Apply(object))) => sink(Event::Changed(object)),
            Some(Ok(reflector::Event::Delete(object))) => sink(Event::Deleted(object)),
            Some(Err(failure)) if is_postponed(&failure) => {}
            Some(Err(failure)) => {
                listed = Vec::new();
                sink(Event::Failed(failure.error));
            }
            None => return,
        }
    }
}

/// Yields while it holds the permit. Otherwise no task would ever have to wait for one, and all would stay runnable.
pub(crate) async fn take_permit(pace: &Semaphore) -> Option<SemaphorePermit<'_>> {
    let permit = pace.acquire().await.ok();
    tokio::task::yield_now().await;
    permit
}

fn update(cache: &Cache, event: Event, changed: &Notify) {
    let (key, object) = match event {
        Event::Failed(_) => return,
        Event::Listed(objects) => {
            cache.replace(objects.into_iter().map(|object| (key(&object), trim(object))).collect());
            return changed(None);
        }
        Event::Changed(object) => (key(&object), Some(trim(object))),
        Event::Deleted(object) => (key(&object), None),
    };
    cache.set(key.clone(), object);
    changed(Some(&key));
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
