//! Watched objects, indexed by the service that they belong to.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_env::Scope;
use serde_json::Value;

use super::worker::Queue;
use super::{SERVICE_LABEL, SLICE_SERVICE_LABEL, label, name};
use crate::watcher::{self, Cache, Event, Key, Source};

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

impl Index {
    fn service(self) -> fn(&Key, &Value) -> Key {
        match self {
            Self::Name | Self::All(_) => |key, _| key.clone(),
            Self::Service => |key, object| {
                let service = label(object, SERVICE_LABEL).or_else(|| label(object, SLICE_SERVICE_LABEL));
                (key.0.clone(), service.unwrap_or_else(|| name(object)).to_owned())
            },
        }
    }

    fn keep(self, object: Value) -> Arc<Value> {
        match self {
            Self::Name | Self::Service => watcher::trim(object),
            Self::All(project) => Arc::new(project(&object)),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Mirror {
    cache: Cache,
    index: Index,
    not_served: Arc<AtomicBool>,
}

impl Mirror {
    /// Watches until `scope` is cancelled, and queues the services whose objects change.
    pub(super) fn start(scope: &Scope, source: Source, index: Index, queue: &Arc<Queue>) -> Self {
        let mirror = Self { cache: Cache::indexed(index.service()), index, not_served: Arc::default() };
        let (filled, queue) = (mirror.clone(), Arc::clone(queue));
        scope.spawn_until_cancelled(&format!("watch {}", source.resource.plural), async move {
            watcher::run(&source, &mut move |event| filled.update(event, &queue)).await;
        });
        mirror
    }

    pub(super) fn is_synced(&self) -> bool {
        self.cache.is_synced()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cache.is_empty()
    }

    /// Whether the server has answered, since the last call, that it does not serve the kind.
    pub(super) fn take_not_served(&self) -> bool {
        self.not_served.swap(false, Ordering::AcqRel)
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.cache.groups()
    }

    /// The objects that belong to a service.
    pub(super) fn of(&self, service: &Key) -> Vec<Arc<Value>> {
        self.cache.group(service)
    }

    /// The object that has the name of the service, and belongs to it.
    pub(super) fn get(&self, key: &Key) -> Option<Arc<Value>> {
        self.cache.get(&key.0, &key.1).filter(|object| self.index.service()(key, object) == *key)
    }

    pub(super) fn all(&self) -> Vec<Arc<Value>> {
        self.cache.all()
    }

    fn update(&self, event: Event, queue: &Queue) {
        let changed = match event {
            Event::Failed(error) => {
                if error.is_not_found() {
                    self.not_served.store(true, Ordering::Release);
                    queue.push_all();
                }
                return;
            }
            Event::Listed(objects) => {
                let before = self.keys();
                let objects = objects.into_iter().map(|object| (watcher::key(&object), self.index.keep(object)));
                self.not_served.store(false, Ordering::Release);
                self.cache.replace(objects.collect());
                queue.push_all();
                before
            }
            Event::Changed(object) => self.set(&watcher::key(&object), Some(self.index.keep(object))),
            Event::Deleted(object) => self.set(&watcher::key(&object), None),
        };
        for service in changed {
            match self.index {
                Index::All(_) => queue.push_all(),
                Index::Name | Index::Service => queue.push(&service),
            }
        }
    }

    /// Returns the services whose objects have changed.
    fn set(&self, key: &Key, new: Option<Arc<Value>>) -> Vec<Key> {
        let old = self.cache.set(key.clone(), new.clone());
        if old == new {
            return Vec::new();
        }

        old.iter().chain(&new).map(|object| self.index.service()(key, object)).collect()
    }
}
