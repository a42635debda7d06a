//! Indexes that join labels and selectors in both directions, so that neither side is compared with a whole namespace.
//!
//! Both use only the labels that a selector requires to have one value. They find candidates, which the caller checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::name::ObjectKey;
use quorate_api::selector::LabelSelector;
use serde_json::Value;

pub(crate) type Labels = BTreeMap<String, String>;
/// The keys and values that a selector requires.
pub(crate) type Required<'a> = Vec<(&'a str, &'a str)>;
type Keys = BTreeSet<Arc<ObjectKey>>;

pub(crate) fn required_by_map(selector: &Labels) -> Required<'_> {
    selector.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
}

pub(super) fn required_by_json(selector: &Value) -> Required<'_> {
    let labels = selector["matchLabels"].as_object().into_iter().flatten();
    labels.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect()
}

pub(crate) fn required_by(selector: &LabelSelector) -> Required<'_> {
    selector.requirements().iter().filter_map(|own| Some((own.key(), selector.exact_value(own.key())?))).collect()
}

/// The objects of one namespace by their labels.
#[derive(Debug, Default)]
pub(super) struct ByLabels {
    /// The replicas of a workload share one entry.
    objects: BTreeMap<Arc<Labels>, Keys>,
    sets: BTreeMap<(String, String), BTreeSet<Arc<Labels>>>,
}

impl ByLabels {
    pub(super) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    pub(super) fn insert(&mut self, labels: &Labels, key: Arc<ObjectKey>) {
        if let Some(keys) = self.objects.get_mut(labels) {
            keys.insert(key);
            return;
        }

        let shared = Arc::new(labels.clone());
        for label in labels.clone() {
            self.sets.entry(label).or_default().insert(Arc::clone(&shared));
        }
        self.objects.insert(shared, [key].into());
    }

    pub(super) fn remove(&mut self, labels: &Labels, key: &ObjectKey) {
        if !self.objects.get_mut(labels).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
            return;
        }

        self.objects.remove(labels);
        for label in labels.clone() {
            if self.sets.get_mut(&label).is_some_and(|sets| sets.remove(labels) && sets.is_empty()) {
                self.sets.remove(&label);
            }
        }
    }

    /// `wanted` is asked about the objects that have the rarest of the required labels.
    pub(super) fn find(&self, required: &Required<'_>, wanted: impl Fn(&Labels) -> bool) -> Vec<&Arc<ObjectKey>> {
        let having = required.iter().map(|(key, value)| self.sets.get(&((*key).to_owned(), (*value).to_owned())));
        let candidates: Vec<&Arc<Labels>> = match having.min_by_key(|sets| sets.map_or(0, BTreeSet::len)) {
            Some(rarest) => rarest.into_iter().flatten().collect(),
            None => self.objects.keys().collect(),
        };
        candidates
            .into_iter()
            .filter(|labels| wanted(labels))
            .filter_map(|own| self.objects.get(own))
            .flatten()
            .collect()
    }
}

/// The objects of one namespace by the keys that their selectors require, and then by the values. The keys vary little.
#[derive(Debug, Default)]
pub(super) struct BySelector(BTreeMap<Vec<String>, BTreeMap<Vec<String>, Keys>>);

fn unzipped(required: &Required<'_>) -> (Vec<String>, Vec<String>) {
    required.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).unzip()
}

impl BySelector {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, required: &Required<'_>, key: Arc<ObjectKey>) {
        let (names, values) = unzipped(required);
        self.0.entry(names).or_default().entry(values).or_default().insert(key);
    }

    pub(super) fn remove(&mut self, required: &Required<'_>, key: &ObjectKey) {
        let (names, values) = unzipped(required);
        let Some(by_values) = self.0.get_mut(&names) else { return };
        if by_values.get_mut(&values).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
            by_values.remove(&values);
        }
        if by_values.is_empty() {
            self.0.remove(&names);
        }
    }

    /// Those whose required labels are all among these.
    pub(super) fn find<'a>(&'a self, labels: &'a Labels) -> impl Iterator<Item = &'a Arc<ObjectKey>> {
        let found = self.0.iter().filter_map(|(names, by_values)| {
            by_values.get(&names.iter().map(|name| labels.get(name).cloned()).collect::<Option<Vec<_>>>()?)
        });
        found.flatten()
    }
}
