//! A member's entries, with an index that spares a report from reading all those of a large namespace.
//!
//! The index sorts them into classes whose members add the same to a report, so a few of each stand for the rest. Every
//! mutable access marks its key, and the next reader classifies only those again: no caller can leave the index outdated.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::ops::Deref;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Entry;
use crate::propagate::inputs::kinds::{ObjectKey, within};
use crate::propagate::status::class::Class;

/// A namespace with no more entries is read in full.
const SMALL: usize = 64;

/// Boxed, because keys arrive in order and leave the nodes of the tree half empty.
type Map = BTreeMap<ObjectKey, Box<Entry>>;

#[derive(Debug, Default)]
pub(in crate::propagate) struct Entries {
    map: Map,
    /// By namespace.
    indexes: Mutex<BTreeMap<Arc<str>, Index>>,
}

#[derive(Debug, Default)]
struct Index {
    members: BTreeMap<Arc<Class>, BTreeSet<ObjectKey>>,
    classes: BTreeMap<ObjectKey, Arc<Class>>,
    outdated: BTreeSet<ObjectKey>,
}

/// An entry, and how many others of its class it stands for.
pub(in crate::propagate) type Sampled<'a> = (&'a ObjectKey, &'a Entry, usize);

impl Deref for Entries {
    type Target = Map;

    fn deref(&self) -> &Map {
        &self.map
    }
}

impl Entries {
    pub(in crate::propagate) fn get_mut(&mut self, key: &ObjectKey) -> Option<&mut Box<Entry>> {
        self.outdate(key);
        self.map.get_mut(key)
    }

    pub(in crate::propagate) fn entry(&mut self, key: ObjectKey) -> btree_map::Entry<'_, ObjectKey, Box<Entry>> {
        self.outdate(&key);
        self.map.entry(key)
    }

    pub(in crate::propagate) fn iter_mut(&mut self) -> btree_map::IterMut<'_, ObjectKey, Box<Entry>> {
        self.indexes.get_mut().clear();
        self.map.iter_mut()
    }

    pub(in crate::propagate) fn remove(&mut self, key: &ObjectKey) -> Option<Box<Entry>> {
        self.outdate(key);
        let removed = self.map.remove(key);

        if within(&self.map, &key.namespace).next().is_none() {
            self.indexes.get_mut().remove(&key.namespace);
        }
        removed
    }

    fn outdate(&mut self, key: &ObjectKey) {
        if let Some(index) = self.indexes.get_mut().get_mut(&key.namespace) {
            index.outdated.insert(key.clone());
        }
    }

    /// In the order of their keys, the entries that are `wanted`. That must be the same for all of a [`Class`].
    pub(in crate::propagate) fn select(
        &self,
        namespace: &str,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Vec<(&ObjectKey, &Entry)> {
        let all = self.sample(namespace, |_, entry| if wanted(entry) { usize::MAX } else { 0 });
        all.into_iter().map(|(key, entry, _)| (key, entry)).collect()
    }

    /// In the order of their keys, at least as many of the first entries of each [`Class`] as `limit` asks for.
    pub(in crate::propagate) fn sample(
        &self,
        namespace: &str,
        limit: impl Fn(&ObjectKey, &Entry) -> usize,
    ) -> Vec<Sampled<'_>> {
        let all = || within(&self.map, namespace);
        let mut indexes = self.indexes.lock();
        if !indexes.contains_key(namespace) && all().nth(SMALL).is_none() {
            return all().filter(|(key, entry)| limit(key, entry) > 0).map(|(key, entry)| (key, &**entry, 0)).collect();
        }

        let new = || Index { outdated: all().map(|(key, _)| key.clone()).collect(), ..Index::default() };
        let index = indexes.entry(namespace.into()).or_insert_with(new);
        index.refresh(&self.map);

        let mut sample = Vec::new();
        for keys in index.members.values() {
            let mut members = keys.iter().filter_map(|key| self.map.get_key_value(key));
            let Some((key, first)) = members.next() else { continue };
            let Some(more) = limit(key, first).checked_sub(1) else { continue };

            sample.push((key, &**first, (keys.len() - 1).saturating_sub(more)));
            sample.extend(members.take(more).map(|(key, entry)| (key, &**entry, 0)));
        }
        sample.sort_by_key(|(key, ..)| *key);
        sample
    }
}

impl Index {
    fn refresh(&mut self, map: &Map) {
        for key in std::mem::take(&mut self.outdated) {
            if let Some(class) = self.classes.remove(&key)
                && self.members.get_mut(&class).is_some_and(|keys| keys.remove(&key) && keys.is_empty())
            {
                self.members.remove(&class);
            }

            let Some(entry) = map.get(&key) else { continue };
            let members = self.members.entry(Arc::new(Class::of(&key, entry)));
            self.classes.insert(key.clone(), Arc::clone(members.key()));
            members.or_default().insert(key);
        }
    }
}
