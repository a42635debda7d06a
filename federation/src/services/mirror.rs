//! Watched objects, indexed by the service that they belong to.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_env::Scope;
use serde_json::Value;

use super::worker::Queue;
use super::{SERVICE_LABEL, SLICE_SERVICE_LABEL, label, name};
use crate::watcher::{self, Event, Key, Source};

/// How the objects of a watch relate to services.
#[derive(Clone, Copy, Debug)]
pub(super) enum Index {
    /// Each object has the name of its service.
    Name,
    /// Services and EndpointSlices: those derived from a service are filed with it.
    Service,
    /// Every object matters to every service, but only in the fields that this function keeps.
    All(fn(&Value) -> Value),
}

#[derive(Clone, Debug)]
pub(super) struct Mirror(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    synced: bool,
    not_served: bool,
    by_service: BTreeMap<Key, BTreeMap<String, Arc<Value>>>,
    service_of: BTreeMap<Key, Key>,
}

impl Mirror {
    /// Watches until `scope` is cancelled, and queues the services whose objects change.
    pub(super) fn start(scope: &Scope, source: Source, index: Index, queue: &Arc<Queue>) -> Self {
        let mirror = Self(Arc::default());
        let (content, queue) = (Arc::clone(&mirror.0), Arc::clone(queue));
        scope.spawn_until_cancelled(&format!("watch {}", source.resource.plural), async move {
            watcher::run(&source, &mut move |event| content.lock().update(event, index, &queue)).await;
        });
        mirror
    }

    pub(super) fn is_synced(&self) -> bool {
        self.0.lock().synced
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().by_service.is_empty()
    }

    /// Whether the server has answered, since the last call, that it does not serve the kind.
    pub(super) fn take_not_served(&self) -> bool {
        std::mem::take(&mut self.0.lock().not_served)
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.0.lock().by_service.keys().cloned().collect()
    }

    /// The objects that belong to a service.
    pub(super) fn of(&self, service: &Key) -> Vec<Arc<Value>> {
        self.0.lock().by_service.get(service).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    pub(super) fn get(&self, key: &Key) -> Option<Arc<Value>> {
        self.0.lock().by_service.get(key)?.get(&key.1).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<Value>> {
        self.0.lock().by_service.values().flat_map(BTreeMap::values).cloned().collect()
    }
}

impl Content {
    fn update(&mut self, event: Event, index: Index, queue: &Queue) {
        let changed: Vec<Key> = match event {
            Event::Failed(error) => {
                if error.is_not_found() {
                    self.not_served = true;
                    queue.push_all();
                }
                return;
            }
            Event::Listed(objects) => {
                let before = std::mem::replace(self, Self { synced: true, ..Self::default() });
                for object in objects {
                    self.put(object, index);
                }
                queue.push_all();
                before.by_service.into_keys().collect()
            }
            Event::Changed(object) => self.put(object, index),
            Event::Deleted(object) => {
                self.remove(&watcher::key(&object)).map(|(service, _)| service).into_iter().collect()
            }
        };
        for service in changed {
            match index {
                Index::All(_) => queue.push_all(),
                Index::Name | Index::Service => queue.push(&service),
            }
        }
    }

    /// Returns the services whose objects have changed.
    fn put(&mut self, object: Value, index: Index) -> Vec<Key> {
        let key = watcher::key(&object);
        let (service, object) = match index {
            Index::Name => (key.clone(), watcher::trim(object)),
            Index::Service => {
                let service = label(&object, SERVICE_LABEL).or_else(|| label(&object, SLICE_SERVICE_LABEL));
                ((key.0.clone(), service.unwrap_or_else(|| name(&object)).to_owned()), watcher::trim(object))
            }
            Index::All(project) => (key.clone(), Arc::new(project(&object))),
        };
        let before = self.remove(&key);
        self.by_service.entry(service.clone()).or_default().insert(key.1.clone(), Arc::clone(&object));
        self.service_of.insert(key, service.clone());
        match before {
            Some((_, old)) if old == object => Vec::new(),
            Some((old_service, _)) => vec![old_service, service],
            None => vec![service],
        }
    }

    fn remove(&mut self, key: &Key) -> Option<(Key, Arc<Value>)> {
        let service = self.service_of.remove(key)?;
        let objects = self.by_service.get_mut(&service)?;
        let object = objects.remove(&key.1)?;
        if objects.is_empty() {
            self.by_service.remove(&service);
        }
        Some((service, object))
    }
}
