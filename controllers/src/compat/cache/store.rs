//! A store of released projections. Once a built-in controller has read it, it keeps a converted copy up to date, so that
//! a pass costs no conversion of the whole cache.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_api::name::ObjectKey;

use crate::compat::Convert;
use crate::informer::{self, Cached, Delta};
use crate::objects::Projected;

/// The objects of one kind.
#[deprecated(note = "the controllers' cache is private")]
pub struct Store<K> {
    pub(super) inner: informer::Store<K>,
    mirror: Mutex<Option<Mirror<K>>>,
}

struct Mirror<K> {
    /// An `informer::Store` of the successor of `K`.
    store: Arc<dyn Any + Send + Sync>,
    update: Update<K>,
}

/// Gets the original store, and the changes that it has had.
type Update<K> = Box<dyn Fn(&informer::Store<K>, &[Delta<K>]) + Send>;

impl<K> Default for Store<K> {
    fn default() -> Self {
        Self { inner: informer::Store::default(), mirror: Mutex::default() }
    }
}

impl<K: std::fmt::Debug> std::fmt::Debug for Store<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(f)
    }
}

impl<K: Projected> Store<K> {
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
        self.inner.get(key)
    }

    pub fn find(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.inner.find(namespace, name)
    }

    pub fn all(&self) -> Vec<Arc<K>> {
        self.inner.all()
    }

    /// The objects of a namespace that `wanted` accepts, by name.
    pub fn select(&self, namespace: &str, wanted: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        self.inner.select(namespace, wanted)
    }

    /// The objects of a namespace whose controller has this uid, by name. An empty uid selects those without a controller.
    pub fn controlled_by(&self, namespace: &str, uid: &str) -> Vec<Arc<K>> {
        self.inner.controlled_by(namespace, uid)
    }

    /// An event of the watch.
    pub fn put(&self, object: K) -> Delta<K> {
        let [delta] = self.apply(|store| [store.put(object)]);
        delta
    }

    /// An object of a list that is still being read.
    pub fn put_listed(&self, object: K) -> Delta<K> {
        let [delta] = self.apply(|store| [store.put_listed(object)]);
        delta
    }

    pub fn remove(&self, key: &ObjectKey, revision: u64) -> Delta<K> {
        let [delta] = self.apply(|store| [store.remove(key, revision)]);
        delta
    }

    /// A list has been read to its end: what it did not name is gone. `newest` is the largest version in it.
    pub fn retain(&self, listed: &BTreeSet<ObjectKey>, newest: u64) -> Vec<Delta<K>> {
        self.apply(|store| store.retain(listed, newest))
    }

    /// Changes the store, and then its copy.
    pub(in crate::compat) fn apply<T: AsRef<[Delta<K>]>>(&self, change: impl FnOnce(&informer::Store<K>) -> T) -> T {
        let mirror = self.mirror();
        let deltas = change(&self.inner);
        if let Some(mirror) = &*mirror {
            (mirror.update)(&self.inner, deltas.as_ref());
        }
        deltas
    }

    fn mirror(&self) -> MutexGuard<'_, Option<Mirror<K>>> {
        self.mirror.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Projected + Convert<Successor: Cached> + 'static> Convert for Store<K> {
    type Successor = Arc<informer::Store<K::Successor>>;

    fn convert(&self) -> Self::Successor {
        let mut mirror = self.mirror();
        if let Some(store) = mirror.as_ref().and_then(|mirror| Arc::clone(&mirror.store).downcast().ok()) {
            return store;
        }
        let store = Arc::new(K::Successor::new_store());
        let copy = Arc::clone(&store);
        let update: Update<K> = Box::new(move |original, deltas| {
            for delta in deltas {
                match &delta.new {
                    Some(new) => copy.put_listed(K::convert(new)),
                    None => copy.remove(&delta.key, 0),
                };
            }
            copy.progress.send_replace(*original.progress.borrow());
        });
        let present = self.all().into_iter().map(|object| Delta { key: object.key(), old: None, new: Some(object) });
        update(&self.inner, &present.collect::<Vec<_>>());
        *mirror = Some(Mirror { store: Arc::<informer::Store<K::Successor>>::clone(&store), update });
        store
    }
}
