//! Finds the workloads of a selector, and the budgets and autoscalers of a workload, without a scan of their namespace.
//!
//! Both lookups only narrow the search: they return every match, and possibly more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::selector::LabelSelector;

use super::kinds::{self, ObjectKey};
use super::template::Template;
use crate::propagate::decisions::shares;
use crate::propagate::writes::worker::scale_target;

/// A namespace, and `KEY=VALUE`, [`ANY`], or a workload's `KIND/NAME`.
type Label = (Arc<str>, String);
type ByLabel = BTreeMap<Label, BTreeSet<ObjectKey>>;

/// Every pod has this label and every selector requires it, which covers the selectors that require no exact value.
const ANY: &str = "";

#[derive(Debug, Default)]
pub(super) struct Selections {
    /// Under each label of their pods.
    workloads: ByLabel,
    /// Budgets under one of the labels that they require, and autoscalers under their targets.
    dependents: ByLabel,
}

fn pod_labels(template: &Template) -> Vec<Label> {
    let Some(pod) = shares::pod_template(template) else { return Vec::new() };
    let labels = pod["metadata"]["labels"].as_object().into_iter().flatten();
    let pairs = labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));

    pairs.chain([ANY.to_owned()]).map(|label| (Arc::clone(&template.key.namespace), label)).collect()
}

fn required_labels(namespace: &Arc<str>, selector: &LabelSelector) -> Vec<Label> {
    let keys = selector.requirements().iter().map(|requirement| requirement.key());
    let mut pairs: Vec<_> = keys.filter_map(|key| Some(format!("{key}={}", selector.exact_value(key)?))).collect();
    if pairs.is_empty() {
        pairs.push(ANY.to_owned());
    }

    pairs.into_iter().map(|label| (Arc::clone(namespace), label)).collect()
}

fn name_label(key: &ObjectKey) -> Label {
    (Arc::clone(&key.namespace), key.to_string())
}

fn dependent_labels(template: &Template) -> Vec<Label> {
    if &*template.kind.id == kinds::AUTOSCALER {
        return vec![name_label(&scale_target(&template.body))];
    }

    let selector = template.body["spec"].get("selector").filter(|_| &*template.kind.id == kinds::BUDGET);
    let selector = selector.and_then(|selector| LabelSelector::from_json(Some(selector)).ok());

    selector.map_or_default(|selector| required_labels(&template.key.namespace, &selector))
}

/// The objects of a chart share most of their labels, so the rarest one narrows a search best.
fn rarest(index: &ByLabel, labels: Vec<Label>) -> Option<Label> {
    labels.into_iter().min_by_key(|label| index.get(label).map_or(0, BTreeSet::len))
}

fn remove(index: &mut ByLabel, labels: Vec<Label>, key: &ObjectKey) {
    for label in labels {
        if index.get_mut(&label).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
            index.remove(&label);
        }
    }
}

impl Selections {
    pub(super) fn insert(&mut self, template: &Template) {
        for label in pod_labels(template) {
            self.workloads.entry(label).or_default().insert(template.key.clone());
        }
        if let Some(label) = rarest(&self.dependents, dependent_labels(template)) {
            self.dependents.entry(label).or_default().insert(template.key.clone());
        }
    }

    pub(super) fn remove(&mut self, template: &Template) {
        remove(&mut self.workloads, pod_labels(template), &template.key);
        remove(&mut self.dependents, dependent_labels(template), &template.key);
    }

    pub(super) fn workloads_of(&self, namespace: &str, selector: &LabelSelector) -> Vec<ObjectKey> {
        let label = rarest(&self.workloads, required_labels(&namespace.into(), selector));
        label.and_then(|label| self.workloads.get(&label)).into_iter().flatten().cloned().collect()
    }

    pub(super) fn dependents_of(&self, workload: &Template) -> Vec<ObjectKey> {
        let labels = pod_labels(workload).into_iter().chain([name_label(&workload.key)]);
        labels.filter_map(|label| self.dependents.get(&label)).flatten().cloned().collect()
    }
}
