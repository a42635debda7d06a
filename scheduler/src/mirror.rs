//! A cache of one resource that wakes a controller, and whose watch ends when it is dropped.

use std::sync::Arc;

use quorate_env::Scope;
use quorate_reflector::client::{Client, Resource};
use quorate_reflector::{Cache, Change, Watch, key};
use serde_json::Value;
use tokio::sync::Notify;

pub(crate) struct Mirror<T> {
    cache: Cache<T>,
    scope: Scope,
}

impl<T> Drop for Mirror<T> {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

impl<T> std::ops::Deref for Mirror<T> {
    type Target = Cache<T>;

    fn deref(&self) -> &Cache<T> {
        &self.cache
    }
}

impl<T: PartialEq + Send + Sync + 'static> Mirror<T> {
    /// Keeps what `project` makes of each object that has the label, and notifies `wake` when that changes.
    pub(crate) fn start(
        client: &Client,
        scope: &Scope,
        (resource, label): (Resource, Option<&str>),
        project: fn(&Value) -> Option<T>,
        wake: &Arc<Notify>,
    ) -> Self {
        let watch = Watch::at(client.kube(), &resource.collection(""), client.env());
        let events = watch.labels(label.unwrap_or_default()).optional().events();

        let wake = Arc::clone(wake);
        let changed = move |change| match change {
            Change::Object { old, new } if old == new => {}
            _ => wake.notify_one(),
        };

        let mirror = Self { cache: Cache::default(), scope: scope.child(&resource.plural) };
        let follow = mirror.cache.clone().follow(events, move |object| (key(&object), project(&object)), changed);
        mirror.scope.spawn_until_cancelled("watch", follow);
        mirror
    }
}
