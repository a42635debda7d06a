//! The released list-and-watch loop and its cache, on top of `watcher`.

use std::sync::Arc;

use quorate_env::Scope;
use serde_json::Value;

use super::rest::{Error, Resource, Rest};
use crate::watcher;
pub use crate::watcher::{Key, key, trim};

/// What to watch.
#[derive(Clone, Debug)]
pub struct Source {
    pub rest: Rest,
    pub resource: Resource,
    /// "" for all namespaces.
    pub namespace: String,
    /// A label selector; "" selects everything.
    pub labels: String,
    /// Deliver a list as one [`Event::Changed`] for each object and then an empty [`Event::Listed`], to save memory.
    /// Every list but the first follows an [`Event::Failed`]. Not for a [`Cache`].
    pub streamed: bool,
}

impl Source {
    /// All objects of the resource.
    pub fn new(rest: &Rest, resource: Resource) -> Self {
        Self { rest: rest.clone(), resource, namespace: String::new(), labels: String::new(), streamed: false }
    }

    pub fn namespace(self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self }
    }

    pub fn labels(self, labels: &str) -> Self {
        Self { labels: labels.to_owned(), ..self }
    }

    fn successor(&self) -> watcher::Source {
        let Self { rest, resource, namespace, labels, streamed } = self.clone();
        watcher::Source { rest: rest.successor(), resource, namespace, labels, streamed, pace: None }
    }
}

#[derive(Debug)]
pub enum Event {
    /// The whole collection, which replaces everything seen before.
    Listed(Vec<Value>),
    Changed(Value),
    Deleted(Value),
    /// A list or watch failed and will be retried. It is a 404 while the server does not serve the kind.
    Failed(Error),
}

/// Lists and watches until the future is dropped.
pub async fn run(source: &Source, sink: &mut (dyn FnMut(Event) + Send)) {
    let mut convert = |event| {
        sink(match event {
            watcher::Event::Listed(objects) => Event::Listed(objects),
            watcher::Event::Changed(object) => Event::Changed(object),
            watcher::Event::Deleted(object) => Event::Deleted(object),
            watcher::Event::Failed(error) => Event::Failed(Error::of(error)),
        });
    };
    watcher::run(&source.successor(), &mut convert).await;
}

/// The last seen objects of one [`Source`], without their `managedFields`. Clones share the content.
#[derive(Clone, Debug)]
pub struct Cache(watcher::Cache);

impl Cache {
    pub fn start(scope: &Scope, source: Source, changed: impl Fn(Option<&Key>) + Send + 'static) -> Self {
        Self(watcher::Cache::start(scope, source.successor(), changed))
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<Value>> {
        self.0.get(namespace, name)
    }

    pub fn all(&self) -> Vec<Arc<Value>> {
        self.0.all()
    }

    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<Value>> {
        self.0.all().into_iter().filter(|object| key(object).0 == namespace).collect()
    }

    pub fn is_synced(&self) -> bool {
        self.0.is_synced()
    }

    pub async fn synced(&self) {
        self.0.synced().await;
    }

    /// The last failure, unless a list or an event has arrived since.
    pub fn error(&self) -> Option<Error> {
        self.0.error().map(Error::of)
    }
}
