//! The watches of the node's network: the shared reflector with back-off. Objects stay untyped here, so that one loop
//! serves every kind.

use std::borrow::Cow;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use kube::api::ObjectMeta;
use kube::core::DynamicResourceScope;
use kube::runtime::watcher;
use kube::{Api, Client, Resource};
use quorate_env::{Backoff, Env};
use serde::Deserialize;
use serde_json::Value;

const BACKOFF_INITIAL: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// An object of any kind.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "Value")]
pub(crate) struct Object {
    /// Only namespace, name and resourceVersion are set.
    metadata: ObjectMeta,
    pub(crate) value: Value,
}

impl From<Value> for Object {
    fn from(value: Value) -> Self {
        let text = |field: &str| value["metadata"][field].as_str().map(str::to_owned);
        let metadata = ObjectMeta {
            namespace: text("namespace"),
            name: text("name"),
            resource_version: text("resourceVersion"),
            ..ObjectMeta::default()
        };
        Self { metadata, value }
    }
}

impl Object {
    pub(crate) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    /// The resourceVersion as a number; 0 if it is none.
    pub(crate) fn revision(&self) -> u64 {
        self.metadata.resource_version.as_ref().and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(crate) fn report_skipped(&self, path: &str, error: &dyn std::fmt::Display) {
        let (namespace, name) = (self.namespace(), self.name());
        tracing::warn!(path, namespace, name, %error, "skipping an object that cannot be decoded; fix or delete it");
    }
}

/// The dynamic type is the path of the collection, which is all that a watch needs.
impl Resource for Object {
    type DynamicType = &'static str;
    type Scope = DynamicResourceScope;

    fn kind(path: &Self::DynamicType) -> Cow<'_, str> {
        Cow::Borrowed(path)
    }

    fn group(_path: &Self::DynamicType) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn version(_path: &Self::DynamicType) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn plural(path: &Self::DynamicType) -> Cow<'_, str> {
        Cow::Borrowed(path)
    }

    fn url_path(path: &Self::DynamicType, _namespace: Option<&str>) -> String {
        (*path).to_owned()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

pub(crate) type Events = BoxStream<'static, watcher::Event<Object>>;

/// Lists and watches the collection at `path`, and retries with back-off. The stream never ends.
pub(crate) fn events(client: &Client, path: &'static str, env: &Env) -> Events {
    let inner = quorate_reflector::watcher(Api::<Object>::all_with(client.clone(), &path), crate::outage::long_watch());
    let backoff = Backoff::new(BACKOFF_INITIAL, BACKOFF_MAX, env.random.clone());
    let state = (inner, backoff, env.clock.clone(), false);
    futures::stream::unfold(state, move |(mut inner, mut backoff, clock, mut failing)| async move {
        loop {
            match inner.next().await? {
                Ok(event) => {
                    // `Init` precedes every attempt to list, so it is no sign of success.
                    if !matches!(event, watcher::Event::Init) {
                        backoff.reset();
                        failing = false;
                    }
                    return Some((event, (inner, backoff, clock, failing)));
                }
                Err(error) => {
                    if !crate::outage::explains_watch(&error) && !std::mem::replace(&mut failing, true) {
                        tracing::warn!(%error, path, "watch interrupted; retrying");
                    }
                    clock.sleep(backoff.next_delay()).await;
                }
            }
        }
    })
    .boxed()
}
