//! The last seen objects of one watch, or what a consumer keeps of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::StreamExt;
use parking_lot::RwLock;
use serde_json::Value;
use tokio::sync::watch;

use crate::client::text;
use crate::item::{Event, Events};

/// Namespace ("" if cluster-scoped) and name.
pub type Key = (String, String);

type Objects<T> = BTreeMap<Key, Arc<T>>;
type Index<T> = fn(&Key, &T) -> Key;

pub fn key(object: &Value) -> Key {
    (text(object, "/metadata/namespace").to_owned(), text(object, "/metadata/name").to_owned())
}

/// What [`Cache::follow`] has just applied.
#[derive(Debug)]
pub enum Change<T> {
    /// Anything may have changed.
    Listed,
    Object {
        old: Option<Arc<T>>,
        new: Option<Arc<T>>,
    },
}

/// A list replaces the content at once, when it is complete. While the watch fails, the cache keeps what it has.
/// Clones share the content.
#[derive(Debug)]
pub struct Cache<T>(Arc<Shared<T>>);

#[derive(Debug)]
struct Shared<T> {
    content: RwLock<Content<T>>,
    synced: watch::Sender<bool>,
}

#[derive(Debug)]
struct Content<T> {
    objects: Objects<T>,
    index: Option<Index<T>>,
    /// The keys of the objects, by what `index` returns for them.
    groups: BTreeMap<Key, BTreeSet<Key>>,
}

impl<T> Clone for Cache<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self::new(None)
    }
}

impl<T> Cache<T> {
    /// A cache that also finds its objects by the group that `index` returns for them.
    pub fn indexed(index: Index<T>) -> Self {
        Self::new(Some(index))
    }

    fn new(index: Option<Index<T>>) -> Self {
        let content = Content { objects: Objects::new(), index, groups: BTreeMap::new() };
        Self(Arc::new(Shared { content: RwLock::new(content), synced: watch::Sender::new(false) }))
    }

    /// Applies `events` until the future is dropped. `entry` returns an object's key and what to keep of it, if anything.
    pub async fn follow<O>(
        self,
        mut events: Events<O>,
        entry: impl Fn(O) -> (Key, Option<T>),
        changed: impl Fn(Change<T>),
    ) {
        let set = |key, new: Option<Arc<T>>| changed(Change::Object { old: self.set(key, new.clone()), new });
        let mut listed = Objects::new();

        while let Some(event) = events.next().await {
            match event {
                Event::Init => listed.clear(),
                Event::InitApply(object) => {
                    let (key, kept) = entry(object);
                    listed.extend(kept.map(|kept| (key, Arc::new(kept))));
                }
                Event::InitDone => {
                    self.replace(std::mem::take(&mut listed));
                    changed(Change::Listed);
                }
                Event::Apply(object) => {
                    let (key, kept) = entry(object);
                    set(key, kept.map(Arc::new));
                }
                Event::Delete(object) => set(entry(object).0, None),
            }
        }
    }

    /// Takes a complete list.
    pub fn replace(&self, objects: Objects<T>) {
        let mut content = self.0.content.write();
        content.groups.clear();
        if let Some(index) = content.index {
            for (key, object) in &objects {
                content.groups.entry(index(key, object)).or_default().insert(key.clone());
            }
        }
        content.objects = objects;
        drop(content);

        self.0.synced.send_replace(true);
    }

    /// Stores or removes one object, and returns the previous one.
    pub fn set(&self, key: Key, object: Option<Arc<T>>) -> Option<Arc<T>> {
        let content = &mut *self.0.content.write();
        let old = content.objects.remove(&key);

        if let Some(index) = content.index {
            if let Some(group) = old.as_ref().map(|old| index(&key, old))
                && let Some(keys) = content.groups.get_mut(&group)
                && keys.remove(&key)
                && keys.is_empty()
            {
                content.groups.remove(&group);
            }
            if let Some(object) = &object {
                content.groups.entry(index(&key, object)).or_default().insert(key.clone());
            }
        }

        content.objects.extend(object.map(|object| (key, object)));
        old
    }

    /// Whether the first list has arrived. Until then a missing object means nothing.
    pub fn is_synced(&self) -> bool {
        *self.0.synced.borrow()
    }

    /// Resolves once the first list has arrived.
    pub async fn synced(&self) {
        drop(self.0.synced.subscribe().wait_for(|synced| *synced).await);
    }

    pub fn is_empty(&self) -> bool {
        self.0.content.read().objects.is_empty()
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<T>> {
        self.0.content.read().objects.get(&(namespace.to_owned(), name.to_owned())).cloned()
    }

    /// All objects, ordered by key.
    pub fn all(&self) -> Vec<Arc<T>> {
        self.0.content.read().objects.values().cloned().collect()
    }

    /// All objects with their keys; `None` until the first list has arrived.
    pub fn snapshot(&self) -> Option<Objects<T>> {
        self.is_synced().then(|| self.0.content.read().objects.clone())
    }

    /// The objects of one namespace; `None` until the first list has arrived.
    pub fn within(&self, namespace: &str) -> Option<Vec<Arc<T>>> {
        self.is_synced().then(|| {
            let content = self.0.content.read();
            let from = content.objects.range((namespace.to_owned(), String::new())..);
            from.take_while(|(key, _)| key.0 == namespace).map(|(_, object)| Arc::clone(object)).collect()
        })
    }

    /// The groups of the index that have objects.
    pub fn groups(&self) -> Vec<Key> {
        self.0.content.read().groups.keys().cloned().collect()
    }

    /// The objects of one group of the index, ordered by key.
    pub fn group(&self, group: &Key) -> Vec<Arc<T>> {
        let content = self.0.content.read();
        let keys = content.groups.get(group).into_iter().flatten();
        keys.filter_map(|key| content.objects.get(key).cloned()).collect()
    }
}
