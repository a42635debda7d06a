//! The watches of the node's network. Objects stay untyped here, so that one loop serves every kind.

use std::time::Duration;

use kube::Client;
use kube::api::ObjectMeta;
use quorate_env::Env;
use quorate_reflector::{Events, Retry, Watch};
use serde::Deserialize;
use serde_json::Value;

use crate::outage;

const RETRY: Retry = Retry::between(Duration::from_millis(200), Duration::from_secs(10));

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

/// Lists and watches the collection at `path`.
pub(crate) fn events(client: &Client, path: &str, env: &Env) -> Events<Object> {
    retried(Watch::at(client, path, env), env)
}

/// [`events`] of the objects that a label selector matches.
pub(super) fn labelled_events(client: &Client, path: &str, labels: &str, env: &Env) -> Events<Object> {
    retried(Watch::at(client, path, env).labels(labels), env)
}

fn retried(watch: Watch, env: &Env) -> Events<Object> {
    outage::long_watch(watch, env).retry(RETRY).events()
}
