//! All definitions as this member has them, and the registry that follows from them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::RwLock;
use quorate_apiserver_storage::reflector::{Reflector, Source, View};
use quorate_apiserver_storage::{Home, Stored};
use quorate_raft_store::WatchRange;
use tokio::sync::watch;

pub use super::definition::Entry;
use crate::{Registry, Row};

pub const GROUP: &str = "apiextensions.k8s.io";
pub const PLURAL: &str = "customresourcedefinitions";
/// How long a request waits for this member to read what it has applied.
const READING: Duration = Duration::from_secs(10);

/// By plural.
pub(crate) type Group = BTreeMap<Arc<str>, Arc<Entry>>;

/// A change copies pointers only: those of the groups, and those within one of them.
#[derive(Clone, Debug, Default)]
pub struct Catalog(BTreeMap<Arc<str>, Arc<Group>>);

impl Catalog {
    fn entry(&self, group: &str, plural: &str) -> Option<&Entry> {
        self.0.get(group)?.get(plural).map(AsRef::as_ref)
    }

    pub fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.0.values().flat_map(|group| group.values())
    }

    pub fn rows(&self) -> impl Iterator<Item = &Arc<Row>> {
        self.entries().flat_map(|entry| &entry.rows)
    }

    pub fn rows_of_group<'a>(&'a self, group: &str) -> impl Iterator<Item = &'a Arc<Row>> + use<'a> {
        self.0.get(group).into_iter().flat_map(|group| group.values()).flat_map(|entry| &entry.rows)
    }

    /// The preferred first.
    pub fn rows_of(&self, group: &str, plural: &str) -> &[Arc<Row>] {
        self.entry(group, plural).map_or(&[], |entry| &entry.rows)
    }

    /// Its groups that are not the same in `other`.
    pub fn unlike<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<Group>)> {
        self.0.iter().filter(|(name, group)| other.0.get(*name).is_none_or(|theirs| !Arc::ptr_eq(group, theirs)))
    }
}

/// Keeps the registry up to date.
#[derive(Debug)]
pub struct Definitions {
    view: Arc<Published>,
    follower: Reflector,
}

#[derive(Debug)]
struct Published {
    catalog: RwLock<Catalog>,
    registry: ArcSwap<Registry>,
    changes: watch::Sender<()>,
}

impl Definitions {
    pub fn start(source: Source<'_>, built_in: Registry) -> Self {
        let registry = ArcSwap::from_pointee(built_in);
        let view = Arc::new(Published { catalog: RwLock::default(), registry, changes: watch::Sender::new(()) });
        let (start, end) = Home::new(GROUP, PLURAL).range("");
        Self { follower: Reflector::start("definitions", source, WatchRange { start, end }, Arc::clone(&view)), view }
    }

    pub fn registry(&self) -> arc_swap::Guard<Arc<Registry>> {
        self.view.registry.load()
    }

    /// Fires when any definition has changed.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.view.changes.subscribe()
    }

    pub async fn wait_loaded(&self) {
        self.follower.wait_loaded().await;
    }

    /// Waits until the registry has what this member has applied; tells whether it has.
    pub async fn catch_up(&self) -> bool {
        self.follower.caught_up_within(READING).await
    }
}

/// A definition is named `PLURAL.GROUP`.
fn plural_and_group(key: &[u8]) -> Option<(&str, &str)> {
    std::str::from_utf8(key).ok()?.rsplit('/').next()?.split_once('.')
}

impl View for Published {
    type State = Catalog;

    fn state(&self) -> &RwLock<Catalog> {
        &self.catalog
    }

    fn put(&self, catalog: &mut Catalog, stored: &Stored) {
        let Some((plural, group)) = plural_and_group(&stored.key) else { return };
        match Entry::read(stored, self.registry.load().catalog().entry(group, plural)) {
            Ok(entry) => {
                Arc::make_mut(catalog.0.entry(group.into()).or_default()).insert(plural.into(), Arc::new(entry));
            }
            Err(error) => {
                tracing::error!(error = %stored.damaged(&error), "its resource is not served");
                self.delete(catalog, &stored.key);
            }
        }
    }

    fn delete(&self, catalog: &mut Catalog, key: &[u8]) {
        let Some((plural, name)) = plural_and_group(key) else { return };
        let Some(group) = catalog.0.get_mut(name) else { return };
        Arc::make_mut(group).remove(plural);
        if group.is_empty() {
            catalog.0.remove(name);
        }
    }

    fn settled(&self) {
        let (old, new) = (self.registry.load_full(), self.catalog.read());
        self.registry.store(Arc::new(old.with(new.clone())));
        for (name, group) in old.catalog().unlike(&new) {
            for (plural, entry) in group.iter() {
                let Some(before) = &entry.definition else { continue };
                match new.entry(name, plural).and_then(|entry| entry.definition.as_ref()) {
                    Some(now) if Arc::ptr_eq(before, now) => {}
                    Some(_) => before.replaced.cancel(),
                    None => before.removed.cancel(),
                }
            }
        }
        self.changes.send_replace(());
    }
}
