//! What became of objects after the chosen time.

use std::collections::BTreeMap;

use quorate_reflector::client::Resource;
use serde_json::Value;

use super::object::{Wanted, is_deleting, uid};
use super::past::Item;

/// The versions of each object, oldest first, by group, resource and name.
#[derive(Debug, Default)]
pub(crate) struct Timelines(BTreeMap<[String; 3], Vec<Item>>);

impl Timelines {
    pub(crate) fn add(&mut self, items: Vec<Item>) {
        for item in items {
            self.0.entry([&item.group, &item.resource, &item.name].map(String::clone)).or_default().push(item);
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &[Item]> {
        self.0.values().map(Vec::as_slice)
    }

    pub(crate) fn of(&self, resource: &Resource, name: &str) -> &[Item] {
        self.0.get(&[resource.group(), &resource.plural, name].map(str::to_owned)).map_or(&[], Vec::as_slice)
    }

    /// Whether the history shows how the object ended. It does not if it was deleted in a gap of the backups.
    pub(crate) fn shows_end(&self, wanted: &Wanted) -> bool {
        let from_it =
            self.of(&wanted.resource, wanted.name()).iter().skip_while(|item| uid(&item.object) != wanted.uid());
        let mut after_it = from_it.skip_while(|item| uid(&item.object) == wanted.uid());
        after_it.next().is_some_and(|end| end.time.is_some())
    }

    /// The versions of the object and of later ones of its name, except those that were written while it or its namespace
    /// was being deleted: a pod that is stopped then may report success, and an operator a failure.
    pub(crate) fn intact<'a>(&'a self, wanted: &'a Wanted) -> impl Iterator<Item = &'a Value> {
        let namespace = self.of(&Resource::new("v1", "namespaces", "Namespace"), wanted.namespace());
        let is_intact = move |item: &&Item| {
            let parent = namespace.iter().rfind(|parent| parent.revision < item.revision);
            !item.object.is_null()
                && !is_deleting(&item.object)
                && !parent.is_some_and(|parent| is_deleting(&parent.object))
        };

        let later =
            self.of(&wanted.resource, wanted.name()).iter().skip_while(|item| uid(&item.object) != wanted.uid());
        std::iter::once(&wanted.object).chain(later.filter(is_intact).map(|item| &item.object))
    }

    /// The last intact version of that very object. It matches the data in its volumes, which is as of the deletion.
    pub(crate) fn last<'a>(&'a self, wanted: &'a Wanted) -> &'a Value {
        self.intact(wanted).filter(|version| uid(version) == wanted.uid()).last().unwrap_or(&wanted.object)
    }
}
