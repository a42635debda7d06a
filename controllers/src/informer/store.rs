//! The objects of one kind, with indexes by owner, by node, by labels, by selector and by links.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use quorate_api::name::ObjectKey;
use quorate_reflector::Event;
use tokio::sync::watch;

use super::labels::{ByLabels, BySelector, Labels, Required};
use super::{Link, Write};
use crate::objects::Projected;

/// How many objects a new one is compared with to share equal parts: its earlier version and those before it by name.
/// The pods of one workload have one prefix, so they are neighbours.
const NEIGHBOURS: usize = 16;

/// Lets an object take equal parts from its neighbours.
type Share<K> = fn(&mut K, &[&K]);
type RequiredBy<K> = fn(&K) -> Required<'_>;

#[derive(Debug)]
pub(crate) struct Store<K> {
    state: RwLock<State<K>>,
    progress: watch::Sender<Progress>,
    /// Empty for an object without a node.
    node_of: fn(&K) -> &str,
    links_of: fn(&K) -> Vec<Link>,
    share: Option<Share<K>>,
    required_by: Option<RequiredBy<K>>,
    indexes_labels: bool,
    indexes_owners: bool,
}

#[derive(Debug)]
struct State<K> {
    objects: Objects<K>,
    /// By the uid of the controlling owner, which is empty for none.
    by_owner: Index<K>,
    by_node: Index<K>,
    by_link: BTreeMap<Link, BTreeSet<Arc<ObjectKey>>>,
    /// These two first by namespace.
    by_labels: BTreeMap<String, ByLabels>,
    by_selector: BTreeMap<String, BySelector>,
}

type Objects<K> = BTreeMap<Arc<ObjectKey>, Arc<K>>;
type Index<K> = BTreeMap<String, Objects<K>>;

/// How far the watch has come.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// The newest resourceVersion up to which everything has been seen: that of the last event, since events come in its
    /// order, or once a list has been read to its end, the newest in it, since a list is a snapshot.
    revision: u64,
    is_listed: bool,
}

/// A list that is being read.
#[derive(Debug, Default)]
pub(super) struct Listed {
    keys: BTreeSet<ObjectKey>,
    newest: u64,
}

/// One object's step from one state to the next.
#[derive(Clone, Debug)]
pub(crate) struct Delta<K> {
    pub(crate) key: ObjectKey,
    pub(crate) old: Option<Arc<K>>,
    pub(crate) new: Option<Arc<K>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Stored at this revision.
    Written(u64),
    /// Gone, or marked as going.
    Deleted,
}

impl<K> Default for Store<K> {
    fn default() -> Self {
        let (objects, by_owner, by_node, by_link, by_labels, by_selector) = Default::default();
        let state = RwLock::new(State { objects, by_owner, by_node, by_link, by_labels, by_selector });
        Self {
            state,
            progress: watch::Sender::default(),
            node_of: |_| "",
            links_of: |_| Vec::new(),
            share: None,
            required_by: None,
            indexes_labels: false,
            indexes_owners: true,
        }
    }
}

impl<K: Projected> Store<K> {
    pub(super) fn indexed_by_node(self, node_of: fn(&K) -> &str) -> Self {
        Self { node_of, ..self }
    }

    pub(super) fn indexed_by_links(self, links_of: fn(&K) -> Vec<Link>) -> Self {
        Self { links_of, ..self }
    }

    pub(super) fn indexed_by_labels(self, indexes_labels: bool) -> Self {
        Self { indexes_labels, ..self }
    }

    pub(super) fn indexed_by_selector(self, required_by: RequiredBy<K>) -> Self {
        Self { required_by: Some(required_by), ..self }
    }

    pub(super) fn indexed_by_owner(self, indexes_owners: bool) -> Self {
        Self { indexes_owners, ..self }
    }

    pub(super) fn sharing(self, share: Share<K>) -> Self {
        Self { share: Some(share), ..self }
    }

    fn read(&self) -> RwLockReadGuard<'_, State<K>> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
        self.read().objects.get(key).cloned()
    }

    pub(crate) fn find(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.get(&ObjectKey::namespaced(namespace, name))
    }

    pub(crate) fn all(&self) -> Vec<Arc<K>> {
        self.read().objects.values().cloned().collect()
    }

    /// The objects of a namespace that `wanted` accepts, by name.
    pub(crate) fn select(&self, namespace: &str, wanted: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        within(&self.read().objects, namespace).filter(|object| wanted(object)).cloned().collect()
    }

    /// The objects of a namespace whose names begin with `prefix`, by name.
    pub(crate) fn prefixed(&self, namespace: &str, prefix: &str) -> Vec<Arc<K>> {
        let state = self.read();
        let from = state.objects.range(ObjectKey::namespaced(namespace, prefix)..).map(|(_, object)| object);
        from.take_while(|own| own.namespace() == namespace && own.name().starts_with(prefix)).cloned().collect()
    }

    /// The objects of a namespace whose labels `wanted` accepts, by name. It must accept none that lack a `required` label.
    /// Only for the kinds that the cache indexes by labels.
    pub(crate) fn labelled(
        &self,
        namespace: &str,
        required: &Required<'_>,
        wanted: impl Fn(&Labels) -> bool,
    ) -> Vec<Arc<K>> {
        let state = self.read();
        let keys = state.by_labels.get(namespace).map_or_default(|index| index.find(required, wanted));
        let mut all: Vec<Arc<K>> = keys.into_iter().filter_map(|key| state.objects.get(key)).cloned().collect();
        all.sort_by(|a, b| a.name().cmp(b.name()));
        all
    }

    /// The keys of the objects that `selects` accepts, of those in the namespace of `other` whose selector may match its
    /// labels. Only for the kinds that the cache indexes by selector.
    pub(crate) fn selecting(&self, other: &impl Projected, selects: impl Fn(&K) -> bool) -> Vec<ObjectKey> {
        let state = self.read();
        let keys = state.by_selector.get(other.namespace()).into_iter().flat_map(|index| index.find(other.labels()));
        keys.filter(|key| state.objects.get(*key).is_some_and(|own| selects(own))).map(|key| (**key).clone()).collect()
    }

    /// The objects of a namespace whose controller has this uid, by name. An empty uid selects those without a controller.
    /// Only for the kinds that the cache indexes by owner.
    pub(crate) fn controlled_by(&self, namespace: &str, uid: &str) -> Vec<Arc<K>> {
        self.read().controlled_by(namespace, uid).cloned().collect()
    }

    /// What `owner` controls, and the objects without a controller that it `adopts`, by name.
    pub(crate) fn claimable(&self, owner: &impl Projected, adopts: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        let (state, namespace) = (self.read(), owner.namespace());
        let owned = state.controlled_by(namespace, owner.uid()).filter(|own| own.controller().is_some());
        let orphans = state.controlled_by(namespace, "").filter(|own| own.controller().is_none() && adopts(own));
        let mut all: Vec<Arc<K>> = owned.chain(orphans).cloned().collect();
        all.sort_by(|a, b| a.name().cmp(b.name()));
        all
    }

    /// The objects on a node, by namespace and name. Only for the kinds that the cache indexes by node.
    pub(crate) fn on_node(&self, node: &str) -> Vec<Arc<K>> {
        self.read().by_node.get(node).into_iter().flat_map(Objects::values).cloned().collect()
    }

    /// The objects with this link, by namespace and name. Only for the kinds that the cache indexes by links.
    pub(crate) fn linked(&self, link: &Link) -> Vec<Arc<K>> {
        let state = self.read();
        state.by_link.get(link).into_iter().flatten().filter_map(|key| state.objects.get(key)).cloned().collect()
    }

    /// The first objects that are `wanted` among those with a link in the range, in the order of the links.
    pub(crate) fn linked_between(
        &self,
        links: RangeInclusive<Link>,
        limit: usize,
        wanted: impl Fn(&K) -> bool,
    ) -> Vec<(Link, Arc<K>)> {
        let state = self.read();
        let keys = state.by_link.range(links).flat_map(|(link, keys)| keys.iter().map(move |key| (link, key)));
        let objects = keys.filter_map(|(link, key)| Some((link, state.objects.get(key).filter(|own| wanted(own))?)));
        objects.take(limit).map(|(link, object)| (link.clone(), Arc::clone(object))).collect()
    }

    /// Applies an event of the watch.
    pub(super) fn absorb(&self, event: Event<K>, listed: &mut Listed) -> Vec<Delta<K>> {
        match event {
            Event::Init => {
                *listed = Listed::default();
                Vec::new()
            }
            Event::InitApply(object) => {
                listed.keys.insert(object.key());
                listed.newest = listed.newest.max(parse_revision(object.resource_version()));
                vec![self.put_listed(object)]
            }
            Event::InitDone => {
                let Listed { keys, newest } = std::mem::take(listed);
                self.retain(&keys, newest)
            }
            Event::Apply(object) => vec![self.put(object)],
            Event::Delete(object) => vec![self.remove(&object.key(), parse_revision(object.resource_version()))],
        }
    }

    pub(crate) fn put(&self, object: K) -> Delta<K> {
        let revision = parse_revision(object.resource_version());
        let delta = self.put_listed(object);
        self.advance(revision);
        delta
    }

    /// An object of a list that is still being read: lists are in the order of names, so older objects may follow, and
    /// the revision does not advance.
    pub(crate) fn put_listed(&self, mut object: K) -> Delta<K> {
        let key = object.key();
        if let Some(share) = self.share {
            let state = self.read();
            let before = state.objects.range::<ObjectKey, _>(..=&key).rev().take(NEIGHBOURS);
            share(&mut object, &before.map(|(_, other)| &**other).collect::<Vec<_>>());
        }
        self.replace(key, Some(Arc::new(object)))
    }

    pub(crate) fn remove(&self, key: &ObjectKey, revision: u64) -> Delta<K> {
        let delta = self.replace(key.clone(), None);
        self.advance(revision);
        delta
    }

    /// A list has been read to its end: what it did not name is gone. `newest` is the largest version in it.
    pub(crate) fn retain(&self, listed: &BTreeSet<ObjectKey>, newest: u64) -> Vec<Delta<K>> {
        let gone: Vec<_> = self.read().objects.keys().filter(|key| !listed.contains(&***key)).cloned().collect();
        let deltas = gone.iter().map(|key| self.remove(key, 0)).collect();
        self.progress.send_modify(|own| *own = Progress { revision: own.revision.max(newest), is_listed: true });
        deltas
    }

    /// Stores or removes an object together with its index entries.
    fn replace(&self, key: ObjectKey, new: Option<Arc<K>>) -> Delta<K> {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let (shared, old) = state.swap(&key, new.as_ref());
        let states = [old.as_deref(), new.as_deref()];
        let owners = states.map(|object| Some(object?.controller().map_or("", |owner| owner.uid.as_str())));
        let nodes = states.map(|object| object.map(self.node_of).filter(|node| !node.is_empty()));
        if self.indexes_owners {
            reindex(&mut state.by_owner, &shared, owners, new.as_ref());
        }
        reindex(&mut state.by_node, &shared, nodes, new.as_ref());
        state.relink(&shared, states.map(|object| object.map_or_default(self.links_of)));
        if self.indexes_labels {
            state.relabel(&shared, states.map(|object| object.map(K::labels)));
        }
        if let Some(required_by) = self.required_by {
            state.reselect(&shared, states.map(|object| object.map(required_by)));
        }
        Delta { key, old, new }
    }

    fn advance(&self, revision: u64) {
        self.progress.send_modify(|own| own.revision = own.revision.max(revision));
    }

    /// Every change up to this revision has been applied.
    pub(crate) fn revision(&self) -> u64 {
        self.progress.borrow().revision
    }

    pub(crate) fn shows(&self, write: &Write) -> bool {
        match write.effect {
            Effect::Written(revision) => self.revision() >= revision,
            Effect::Deleted => self.get(&write.key).is_none_or(|found| found.uid() != write.uid || found.is_deleting()),
        }
    }

    /// The object is not there, or another of its name is.
    pub(crate) fn lacks(&self, write: &Write) -> bool {
        self.get(&write.key).is_none_or(|found| found.uid() != write.uid)
    }

    pub(crate) async fn listed(&self) {
        self.until(|| self.progress.borrow().is_listed).await;
    }

    pub(crate) async fn shown(&self, write: &Write) {
        self.until(|| self.shows(write)).await;
    }

    async fn until(&self, ready: impl Fn() -> bool) {
        let mut changes = self.progress.subscribe();
        while !ready() && changes.changed().await.is_ok() {}
    }
}

impl<K> State<K> {
    /// Returns the key that the indexes share, and the object that was there. An update searches only once.
    fn swap(&mut self, key: &ObjectKey, new: Option<&Arc<K>>) -> (Arc<ObjectKey>, Option<Arc<K>>) {
        match (self.objects.entry(Arc::new(key.clone())), new.cloned()) {
            (Entry::Occupied(mut known), Some(new)) => (Arc::clone(known.key()), Some(known.insert(new))),
            (Entry::Occupied(known), None) => {
                let (shared, old) = known.remove_entry();
                (shared, Some(old))
            }
            (Entry::Vacant(free), Some(new)) => {
                let shared = Arc::clone(free.key());
                free.insert(new);
                (shared, None)
            }
            (Entry::Vacant(free), None) => (free.into_key(), None),
        }
    }

    fn relink(&mut self, key: &Arc<ObjectKey>, [before, after]: [Vec<Link>; 2]) {
        if before == after {
            return;
        }
        for link in before {
            if self.by_link.get_mut(&link).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
                self.by_link.remove(&link);
            }
        }
        for link in after {
            self.by_link.entry(link).or_default().insert(Arc::clone(key));
        }
    }

    fn relabel(&mut self, key: &Arc<ObjectKey>, [before, after]: [Option<&Labels>; 2]) {
        if before == after {
            return;
        }
        let namespace = key.namespace.as_deref().unwrap_or_default();
        let index = self.by_labels.entry(namespace.to_owned()).or_default();
        if let Some(labels) = before {
            index.remove(labels, key);
        }
        match after {
            Some(labels) => index.insert(labels, Arc::clone(key)),
            None if index.is_empty() => drop(self.by_labels.remove(namespace)),
            None => {}
        }
    }

    fn reselect(&mut self, key: &Arc<ObjectKey>, [before, after]: [Option<Required<'_>>; 2]) {
        if before == after {
            return;
        }
        let namespace = key.namespace.as_deref().unwrap_or_default();
        let index = self.by_selector.entry(namespace.to_owned()).or_default();
        if let Some(required) = before {
            index.remove(&required, key);
        }
        match after {
            Some(required) => index.insert(&required, Arc::clone(key)),
            None if index.is_empty() => drop(self.by_selector.remove(namespace)),
            None => {}
        }
    }

    fn controlled_by<'a>(&'a self, namespace: &'a str, uid: &str) -> impl Iterator<Item = &'a Arc<K>> {
        self.by_owner.get(uid).into_iter().flat_map(move |objects| within(objects, namespace))
    }
}

fn within<'a, K>(objects: &'a Objects<K>, namespace: &'a str) -> impl Iterator<Item = &'a Arc<K>> {
    let from = objects.range(ObjectKey::namespaced(namespace, "")..);
    from.take_while(move |(key, _)| key.namespace.as_deref() == Some(namespace)).map(|(_, object)| object)
}

/// Moves an object's entry from the value that it was indexed under to its new one.
fn reindex<K>(index: &mut Index<K>, key: &Arc<ObjectKey>, [before, after]: [Option<&str>; 2], new: Option<&Arc<K>>) {
    if let Some(value) = before.filter(|_| before != after)
        && let Some(objects) = index.get_mut(value)
        && objects.remove(key).is_some()
        && objects.is_empty()
    {
        index.remove(value);
    }
    if let Some((value, new)) = after.zip(new) {
        index.entry(value.to_owned()).or_default().insert(Arc::clone(key), Arc::clone(new));
    }
}

impl<K> Delta<K> {
    pub(super) fn added(new: Arc<K>) -> Self
    where
        K: Projected,
    {
        Self { key: new.key(), old: None, new: Some(new) }
    }

    /// The object as it is, or as it last was.
    pub(crate) fn latest(&self) -> Option<&Arc<K>> {
        self.new.as_ref().or(self.old.as_ref())
    }

    /// Every state the step touches: keys that only the old one names must be woken too.
    pub(crate) fn states(&self) -> impl Iterator<Item = &Arc<K>> {
        self.old.iter().chain(self.new.iter())
    }

    /// One state for each set of labels.
    pub(crate) fn labelled_states(&self) -> impl Iterator<Item = &Arc<K>>
    where
        K: Projected,
    {
        let relabelled = self.old.iter().filter(|old| self.new.as_ref().is_none_or(|new| new.labels() != old.labels()));
        relabelled.chain(self.new.iter())
    }
}

/// 0 for a version that is no number: it then never holds anything up.
pub(crate) fn parse_revision(resource_version: &str) -> u64 {
    resource_version.parse().unwrap_or(0)
}
