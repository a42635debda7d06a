//! The templates on the hub, kept current by one watch for each kind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use quorate_api::selector::LabelSelector;
use quorate_env::Scope;
use quorate_env::contain::contain;
use serde_json::{Value, json};

use super::defaults::{self, Defaulted, Table};
use super::deletion::{self, Tombstone};
use super::kinds::{EXPORT, Kind, ObjectKey, of_kind, within};
use super::selections::Selections;
use super::template::Template;
use crate::client::text;
use crate::placement::is_system_namespace;
use crate::propagate::{Changed, Hub};
use crate::watcher::{self, Event, Source};

#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub template: Arc<Template>,
    pub defaulted: Defaulted,
    pub status: Arc<Value>,
    pub resource_version: Arc<str>,
}

#[derive(Debug)]
struct Shared {
    hub: Arc<Hub>,
    objects: Mutex<BTreeMap<ObjectKey, Stored>>,
    /// Changes only while `objects` is locked.
    selections: Mutex<Selections>,
    /// Objects that exist but are not copied. The place of their data must be remembered.
    withheld: Mutex<BTreeSet<ObjectKey>>,
    /// The Namespaces that are being deleted.
    terminating: Mutex<BTreeSet<Arc<str>>>,
    /// Kinds whose first list is outstanding.
    loading: Mutex<BTreeSet<Arc<str>>>,
}

#[derive(Debug)]
pub(crate) struct Store {
    shared: Arc<Shared>,
    scope: Scope,
    watches: BTreeMap<Arc<str>, (Arc<Kind>, Arc<Table>, Scope)>,
}

impl Store {
    pub(crate) fn new(hub: &Arc<Hub>, scope: &Scope) -> Self {
        let shared = Arc::new(Shared {
            hub: Arc::clone(hub),
            objects: Mutex::default(),
            selections: Mutex::default(),
            withheld: Mutex::default(),
            terminating: Mutex::default(),
            loading: Mutex::default(),
        });
        Self { shared, scope: scope.clone(), watches: BTreeMap::new() }
    }

    /// Watches the built-in kinds and those of these definitions.
    pub(crate) fn follow(&mut self, definitions: &[Arc<Value>]) {
        let custom = definitions.iter().filter_map(|definition| Kind::custom(definition));
        let kinds: BTreeMap<_, _> = custom.chain(Kind::built_in()).map(|kind| (Arc::clone(&kind.id), kind)).collect();
        self.watches.retain(|id, (kind, table, scope)| {
            let unchanged = kinds.get(id) == Some(&**kind) && **table == defaults::table(kind, definitions);
            if !unchanged {
                scope.cancel();
                self.shared.loading.lock().remove(id);
            }
            // A definition that only stops being served has not lost its objects.
            let is_deleted = |name: &str| definitions.iter().all(|found| found["metadata"]["name"] != name);
            if kind.definition.as_deref().is_some_and(is_deleted) {
                self.shared.replace(kind, table, Vec::new());
            }
            unchanged
        });
        for (id, kind) in kinds {
            if self.watches.contains_key(&id) {
                continue;
            }
            let (kind, scope, shared) = (Arc::new(kind), self.scope.child(&id), Arc::clone(&self.shared));
            shared.loading.lock().insert(Arc::clone(&id));
            let table = Arc::new(defaults::table(&kind, definitions));
            self.watches.insert(id, (Arc::clone(&kind), Arc::clone(&table), scope.clone()));
            scope.spawn_until_cancelled("watch templates", async move {
                let source = Source::new(&shared.hub.rest, kind.resource.clone());
                watcher::run(&source, &mut |event| shared.receive(&kind, &table, event)).await;
            });
        }
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.shared.loading.lock().is_empty()
    }

    pub(crate) fn get(&self, key: &ObjectKey) -> Option<Stored> {
        self.shared.objects.lock().get(key).cloned()
    }

    pub(crate) fn is_withheld(&self, key: &ObjectKey) -> bool {
        self.shared.withheld.lock().contains(key)
    }

    pub(crate) fn is_terminating(&self, namespace: &str) -> bool {
        self.shared.terminating.lock().contains(namespace)
    }

    pub(crate) fn templates(&self, namespace: &str) -> Vec<Arc<Template>> {
        within(&self.shared.objects.lock(), namespace).map(|(_, stored)| Arc::clone(&stored.template)).collect()
    }

    pub(crate) fn templates_of(&self, namespace: &str, kind: &str) -> Vec<Arc<Template>> {
        of_kind(&self.shared.objects.lock(), namespace, kind).map(|(_, stored)| Arc::clone(&stored.template)).collect()
    }

    /// At least the workloads whose pods the selector matches.
    pub(crate) fn candidates(&self, namespace: &str, selector: &LabelSelector) -> Vec<Arc<Template>> {
        let objects = self.shared.objects.lock();
        let keys = self.shared.selections.lock().workloads_of(namespace, selector);
        keys.iter().filter_map(|key| Some(Arc::clone(&objects.get(key)?.template))).collect()
    }

    /// At least the disruption budgets that select the pods of this object, and its autoscalers.
    pub(crate) fn dependents_of(&self, key: &ObjectKey) -> Vec<ObjectKey> {
        self.get(key).map_or_default(|stored| self.shared.selections.lock().dependents_of(&stored.template))
    }

    /// Every namespace that can be placed, and "" for the cluster-scoped objects.
    pub(crate) fn namespaces(&self) -> Vec<Arc<str>> {
        let objects = self.shared.objects.lock();
        objects.keys().filter(|key| key.is_namespace()).map(|key| Arc::clone(&key.name)).chain(["".into()]).collect()
    }
}

impl Shared {
    fn receive(&self, kind: &Arc<Kind>, table: &Table, event: Event) {
        match event {
            Event::Changed(object) => {
                let is_new = self.uid_of(&ObjectKey::of(&kind.id, &object)).is_none();
                if is_new && self.hub.restore.lock().is_holding {
                    self.hub.restore.lock().fresh.insert(text(&object, "/metadata/uid").to_owned());
                }
                self.put(kind, table, object);
            }
            Event::Deleted(object) => {
                let key = ObjectKey::of(&kind.id, &object);
                self.bury(kind, &key, text(&object, "/metadata/uid"), &object);
                self.note_termination(&key, false);
                self.remove(key);
            }
            Event::Listed(objects) => {
                self.replace(kind, table, objects);
                let id = Arc::clone(&kind.id);
                self.hub.catalog.send_modify(|catalog| drop(Arc::make_mut(catalog).insert(id, Arc::clone(kind))));
                self.loaded(kind);
            }
            // One broken conversion webhook must not keep every other kind from being placed.
            Event::Failed(error) if kind.definition.is_some() || error.is_not_found() => self.loaded(kind),
            Event::Failed(_) => {}
        }
    }

    fn loaded(&self, kind: &Kind) {
        self.loading.lock().remove(&kind.id);
        self.hub.wake.notify_one();
    }

    fn replace(&self, kind: &Arc<Kind>, table: &Table, objects: Vec<Value>) {
        let mut gone: BTreeSet<_> = self.objects.lock().keys().filter(|key| key.kind == kind.id).cloned().collect();
        gone.extend(self.withheld.lock().iter().filter(|key| key.kind == kind.id).cloned());
        for object in objects {
            gone.remove(&ObjectKey::of(&kind.id, &object));
            self.put(kind, table, object);
        }
        for key in gone {
            if let Some(uid) = self.uid_of(&key) {
                self.bury(kind, &key, &uid, &Value::Null);
            }
            self.remove(key);
        }
    }

    fn note_termination(&self, key: &ObjectKey, is_deleting: bool) {
        if key.is_namespace() && is_deleting {
            self.terminating.lock().insert(Arc::clone(&key.name));
        } else if key.is_namespace() {
            self.terminating.lock().remove(&key.name);
        }
    }

    fn uid_of(&self, key: &ObjectKey) -> Option<String> {
        self.objects.lock().get(key).map(|stored| stored.template.uid.clone())
    }

    /// Records a deletion. It must precede the removal of the template, on which the planner acts.
    fn bury(&self, kind: &Kind, key: &ObjectKey, uid: &str, object: &Value) {
        if is_system_namespace(&key.namespace) && !deletion::is_blocked(object) {
            return;
        }
        let new = Tombstone::new(kind, key.clone(), object);
        let blocked = new.blocked.clone();
        self.hub.tombstones.lock().entry(uid.to_owned()).or_insert(new).blocked = blocked;
        self.hub.mark(|dirty| {
            dirty.tombstones = true;
            dirty.objects.insert(key.clone());
        });
    }

    fn put(&self, kind: &Arc<Kind>, table: &Table, mut object: Value) {
        let key = ObjectKey::of(&kind.id, &object);
        let parse = || Some((Template::new(kind, &object)?, defaults::find(table, &kind.id, &object)));
        let parsed = contain("placement", &key, parse);
        let has_panicked = parsed.is_err();
        if has_panicked {
            let reference =
                json!({"apiVersion": object["apiVersion"], "kind": object["kind"], "metadata": object["metadata"]});
            self.hub.mark(|dirty| drop(dirty.unreadable.insert(key.clone(), reference)));
        }

        let stored = parsed.ok().flatten().map(|(template, defaulted)| Stored {
            template: Arc::new(template),
            defaulted,
            resource_version: text(&object, "/metadata/resourceVersion").into(),
            status: Arc::new(if kind.merges_status || &*kind.id == EXPORT {
                object["status"].take()
            } else {
                Value::Null
            }),
        });
        let uid = text(&object, "/metadata/uid");
        let revision = text(&object, "/metadata/resourceVersion").parse().unwrap_or_default();
        self.hub.latest.fetch_max(revision, Ordering::Relaxed);
        if let Some(earlier) = self.uid_of(&key).filter(|earlier| earlier != uid) {
            self.bury(kind, &key, &earlier, &Value::Null);
        }
        let is_deleting = !object["metadata"]["deletionTimestamp"].is_null();
        self.note_termination(&key, is_deleting);
        if is_deleting {
            self.bury(kind, &key, uid, &object);
        }
        if stored.is_some() {
            self.set(key.clone(), stored);
            self.withheld.lock().remove(&key);
        } else if has_panicked || Template::is_withheld(kind, &object) {
            self.withheld.lock().insert(key.clone());
            self.set(key, None);
        } else {
            self.remove(key);
        }
    }

    fn remove(&self, key: ObjectKey) {
        if self.withheld.lock().remove(&key) {
            self.hub.mark(|dirty| dirty.objects.extend([key.clone()]));
        }
        self.set(key, None);
    }

    fn set(&self, key: ObjectKey, mut stored: Option<Stored>) {
        let mut objects = self.objects.lock();
        let mut former_dependents = Vec::new();
        let changed = match (objects.remove(&key), &mut stored) {
            (None, None) => return,
            (Some(old), Some(new)) if old.template == new.template && old.defaulted == new.defaulted => {
                new.template = old.template;
                false
            }
            (old, new) => {
                let mut selections = self.selections.lock();
                if let Some(old) = old {
                    former_dependents = selections.dependents_of(&old.template);
                    selections.remove(&old.template);
                }
                if let Some(new) = new {
                    selections.insert(&new.template);
                }
                true
            }
        };
        objects.extend(stored.map(|stored| (key.clone(), stored)));
        drop(objects);
        self.hub.mark(|dirty| {
            if changed && key.is_namespace() {
                dirty.namespaces.insert(Arc::clone(&key.name));
            }
            if &*key.kind == EXPORT {
                dirty.report(&key.namespace, Changed::Templates);
            }
            dirty.objects.extend(former_dependents);
            if changed { &mut dirty.objects } else { &mut dirty.statuses }.insert(key);
        });
    }
}
