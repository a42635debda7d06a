//! A projection of all objects of a resource, kept current by a watch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind};
use parking_lot::Mutex;
use quorate_env::{Backoff, Scope};
use quorate_reflector::client::{Client, Resource};
use quorate_reflector::{Config, Event};
use serde_json::Value;
use tokio::sync::Notify;

use crate::api::key;
use crate::pod::PodKey;

const RETRY_INITIAL: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);

type Objects<T> = BTreeMap<PodKey, Arc<T>>;

/// The watch ends when this is dropped.
pub(crate) struct Mirror<T> {
    objects: Arc<Mutex<Option<Objects<T>>>>,
    scope: Scope,
}

impl<T> Drop for Mirror<T> {
    fn drop(&mut self) {
        self.scope.cancel();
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
        let mirror = Self { objects: Arc::default(), scope: scope.child(&resource.plural) };
        let version = resource.api_version.rsplit('/').next().unwrap_or_default();
        let kind = GroupVersionKind::gvk(resource.group(), version, &resource.kind);
        let erased = ApiResource::from_gvk_with_plural(&kind, &resource.plural);
        let api: Api<DynamicObject> = Api::all_with(client.kube().clone(), &erased);
        let config = Config { label_selector: label.map(str::to_owned), ..Config::default() };
        let mut events = quorate_reflector::watcher(api, config);
        let (objects, wake, env) = (Arc::clone(&mirror.objects), Arc::clone(wake), client.env().clone());
        mirror.scope.spawn_until_cancelled("watch", async move {
            let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone());
            let mut listed = Objects::new();
            while let Some(event) = events.next().await {
                match event {
                    Ok(Event::Init) => listed.clear(),
                    Ok(event) => {
                        backoff.reset();
                        if take_in(event, project, &mut listed, &objects) {
                            wake.notify_one();
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%error, resource = &*resource.plural, "watch interrupted");
                        env.clock.sleep(backoff.next_delay()).await;
                    }
                }
            }
        });
        mirror
    }

    /// None until the first list is complete.
    pub(crate) fn all(&self) -> Option<Objects<T>> {
        self.objects.lock().clone()
    }

    /// The objects of one namespace; none until the first list is complete.
    pub(crate) fn within(&self, namespace: &str) -> Option<Vec<Arc<T>>> {
        let objects = self.objects.lock();
        let from = objects.as_ref()?.range((namespace.to_owned(), String::new())..);
        Some(from.take_while(|(key, _)| key.0 == namespace).map(|(_, object)| Arc::clone(object)).collect())
    }
}

/// Returns whether `objects` has changed.
fn take_in<T: PartialEq>(
    event: Event<DynamicObject>,
    project: fn(&Value) -> Option<T>,
    listed: &mut Objects<T>,
    objects: &Mutex<Option<Objects<T>>>,
) -> bool {
    let read = |object: DynamicObject| {
        let object = serde_json::to_value(object).unwrap_or_default();
        (key(&object), project(&object).map(Arc::new))
    };
    let (key, new) = match event {
        Event::Init => return false,
        Event::InitApply(object) => {
            let (key, new) = read(object);
            listed.extend(new.map(|new| (key, new)));
            return false;
        }
        Event::InitDone => {
            *objects.lock() = Some(std::mem::take(listed));
            return true;
        }
        Event::Apply(object) => read(object),
        Event::Delete(object) => (read(object).0, None),
    };
    objects.lock().as_mut().is_some_and(|objects| match new {
        Some(new) => objects.insert(key, Arc::clone(&new)) != Some(new),
        None => objects.remove(&key).is_some(),
    })
}
