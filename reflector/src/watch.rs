//! The settings of a watch, and the decoding of its objects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use kube::core::Request;
use kube::{Api, Resource};
use quorate_env::Env;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::client::Client;
use crate::item::{Event, Events, Failure, Results, Stage};
use crate::progress::Progress;
use crate::raw::Source;
use crate::retry::{Retry, Retrying};

const PAGE_SIZE: u32 = 500;

/// Lists, then watches, for ever. It retries with back-off, and counts and logs its own failures.
///
/// ```text
/// let mut events = Watch::new(Api::<Pod>::all(client), &env).fields("spec.nodeName=a").events::<Pod>();
/// while let Some(event) = events.next().await { .. }
/// ```
pub struct Watch(Box<Retrying>);

impl std::fmt::Debug for Watch {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("Watch").field(&self.0.source.request.url_path).finish()
    }
}

impl Watch {
    /// Of `PartialObjectMeta`, it asks for the metadata only.
    pub fn new<K: Resource>(api: Api<K>, env: &Env) -> Self {
        let path = api.resource_url().to_owned();
        let mut watch = Self::at(&api.into_client(), &path, env);
        watch.0.source.metadata_only = K::metadata_api();
        watch
    }

    /// Watches the collection at `path`.
    pub fn at(client: &kube::Client, path: &str, env: &Env) -> Self {
        let source = Source {
            client: client.clone(),
            request: Request::new(path),
            labels: None,
            fields: None,
            timeout_seconds: None,
            page_size: PAGE_SIZE,
            metadata_only: false,
            is_lean: false,
            consumed: Arc::default(),
            remote_timeout: None,
            clock: env.clock.clone(),
        };
        Self(Box::new(Retrying::new(source, env)))
    }

    /// Watches another cluster's server, which may hang or answer without end. Requests have the client's deadline,
    /// lists and events have a size limit, and the watch also backs off when the server ends it.
    pub fn remote(client: &Client, path: &str) -> Self {
        let mut watch = Self::at(client.kube(), path, client.env());
        watch.0.source.remote_timeout = Some(client.timeout);
        watch.0.health.cluster.clone_from(&client.cluster);
        watch
    }

    /// A label selector; "" selects everything.
    pub fn labels(mut self, selector: &str) -> Self {
        self.0.source.labels = (!selector.is_empty()).then(|| selector.to_owned());
        self
    }

    /// A field selector; "" selects everything.
    pub fn fields(mut self, selector: &str) -> Self {
        self.0.source.fields = (!selector.is_empty()).then(|| selector.to_owned());
        self
    }

    /// The server ends each request after this long, and the watch resumes with the next.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.0.source.timeout_seconds = Some(timeout.as_secs().try_into().unwrap_or(u32::MAX));
        self
    }

    pub fn page_size(mut self, objects: usize) -> Self {
        self.0.source.page_size = objects.try_into().unwrap_or(u32::MAX);
        self
    }

    /// Asks the server to leave out `metadata.managedFields`, which is half of a small object.
    pub fn lean(mut self) -> Self {
        self.0.source.is_lean = true;
        self
    }

    /// Joins a group whose consumption is tracked.
    pub fn progress(mut self, group: &Progress) -> Self {
        self.0.source.consumed = group.join();
        self
    }

    /// Replaces the default, which doubles from 100 ms to 5 s.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.0.retry = retry;
        self
    }

    /// Lists again after these failures too, and not only after 410 Gone.
    pub fn relist_if(mut self, condition: fn(&Failure) -> bool) -> Self {
        self.0.relist_if = condition;
        self
    }

    /// For a kind that the server need not serve: a 404 is retried, but neither counted nor logged.
    pub fn optional(mut self) -> Self {
        self.0.health.is_optional = true;
        self
    }

    /// An object that does not decode is logged and skipped.
    pub fn events<T: DeserializeOwned + Send + 'static>(self) -> Events<T> {
        self.results().filter_map(|result| std::future::ready(result.ok())).boxed()
    }

    /// Like [`Watch::events`], for a consumer that acts on failures.
    pub fn results<T: DeserializeOwned + Send + 'static>(self) -> Results<T> {
        let path = self.0.source.request.url_path.clone();
        let decoded = move |result: Result<_, _>| result.map(|event| decode(&path, event)).transpose();
        self.undecoded().filter_map(move |result| std::future::ready(decoded(result))).boxed()
    }

    /// Like [`Watch::results`], for a consumer that would take a skipped object for deleted: an object that does not
    /// decode is a failure.
    pub fn strict_results(self) -> Results<Value> {
        let next = |mut watch: Box<Retrying>| async move {
            let result = match watch.next().await {
                Ok(event) => {
                    let stage = if matches!(event, Event::InitApply(_)) { Stage::List } else { Stage::Read };
                    match event.try_map(|json| serde_json::from_slice(&json).map(Value::Object)) {
                        Ok(event) => Ok(event),
                        Err(error) => Err(watch.reject(stage, &error).await),
                    }
                }
                Err(failure) => Err(failure),
            };
            Some((result, watch))
        };
        futures::stream::unfold(self.0, next).boxed()
    }

    fn undecoded(self) -> Results<Bytes> {
        futures::stream::unfold(self.0, |mut watch| async move { Some((watch.next().await, watch)) }).boxed()
    }
}

fn decode<T: DeserializeOwned>(path: &str, event: Event<Bytes>) -> Option<Event<T>> {
    let object = |json: &[u8]| serde_json::from_slice::<T>(json).map_err(|error| report(path, json, &error));
    match event {
        // An earlier version may be in the consumer's cache.
        Event::Delete(json) => object(&json).or_else(|()| object(&identity(&json))).map(Event::Delete).ok(),
        event => event.try_map(|json| object(&json)).ok(),
    }
}

/// The object without anything but what identifies it.
fn identity(json: &[u8]) -> Vec<u8> {
    let object: Value = serde_json::from_slice(json).unwrap_or_default();
    let fields = ["name", "namespace", "uid", "resourceVersion"];
    let metadata: Value = fields.iter().map(|field| (*field, object["metadata"][field].clone())).collect();
    json!({"metadata": metadata}).to_string().into_bytes()
}

fn report(path: &str, json: &[u8], error: &serde_json::Error) {
    let object: Value = serde_json::from_slice(json).unwrap_or_default();
    let field = |name: &str| object["metadata"][name].as_str().unwrap_or_default().to_owned();
    let (namespace, name) = (field("namespace"), field("name"));
    tracing::warn!(path, namespace, name, %error, "skipping an object that cannot be decoded; correct or delete it");
}
