//! Keeps each unit's knowledge of its policy's mistakes current.

use std::sync::Arc;

use super::Planner;
use crate::placement::decide::{Note, listed};
use crate::placement::policy::Policy;
use crate::propagate::decisions::mistakes::{is_mistake, unused, unused_resource};
use crate::propagate::inputs::kinds::ObjectKey;

/// The mistakes of a ClusterPlacement that show only across its namespaces.
#[derive(Clone, Debug, Default)]
pub(super) struct Wide {
    resources: Vec<Note>,
    /// Concerns only the namespaces that it has ceased to select.
    namespaces: Option<Note>,
}

impl Planner {
    /// Returns whether a unit has begun or ceased to be mistaken.
    pub(super) fn review_mistakes(&mut self, namespace: &Arc<str>) -> bool {
        let units = self.inputs.units.get(namespace).into_iter().flatten();
        let units: Vec<_> = units.map(|(name, unit)| (name.clone(), unit.policy.is_some())).collect();
        let mut changed = false;
        for (name, is_covered) in units {
            let policy = self.inputs.policies.parsed.get(&name).cloned();
            let mut notes = Vec::new();
            match policy.as_deref() {
                Some(policy) if name.namespace == **namespace => {
                    let spec = &policy.spec;
                    if is_covered && spec.resources.len() + spec.cluster_resources.len() + spec.overrides.len() > 0 {
                        notes = unused(policy, &self.inputs.store.templates(namespace));
                    }
                }
                Some(policy) if is_covered && !policy.spec.resources.is_empty() => notes = self.wide(policy).resources,
                Some(policy) if !is_covered && self.inputs.store.get(&ObjectKey::of_namespace(namespace)).is_some() => {
                    notes.extend(self.wide(policy).namespaces);
                }
                _ => {}
            }
            let is_wrong = policy.is_some_and(|policy| {
                let further = policy.behaviour.named_clusters();
                policy.invalid.is_some()
                    || policy
                        .spec
                        .named_clusters()
                        .chain(further)
                        .any(|it| !self.inputs.fleets.all.clusters.contains_key(it))
            });
            let Some(unit) = self.unit(namespace, &name) else { continue };
            let is_mistaken = is_wrong || !notes.is_empty() || unit.notes.iter().any(is_mistake);
            unit.mistakes = notes;
            changed |= std::mem::replace(&mut unit.is_mistaken, is_mistaken) != is_mistaken;
        }
        changed
    }

    /// Computed once in each round of the planner.
    fn wide(&mut self, policy: &Policy) -> Wide {
        if let Some(known) = self.inputs.policies.wide_mistakes.get(&policy.name) {
            return known.clone();
        }
        let Some(selection) = &policy.spec.namespaces else { return Wide::default() };
        let find = |name: &str| self.inputs.store.get(&ObjectKey::of_namespace(name));
        let mut covered = self.inputs.store.namespaces();
        covered.retain(|name| find(name).is_some_and(|stored| policy.covers(Some(&stored.template.body))));
        let mut wide = Wide::default();
        for (index, filter) in policy.spec.resources.iter().enumerate() {
            let mut templates = covered.iter().flat_map(|namespace| self.inputs.store.templates(namespace));
            if !templates.any(|template| !template.key.is_namespace() && filter.matches(&template.body)) {
                wide.resources.push(unused_resource("resources", index));
            }
        }
        let unknown = listed(selection.names.iter().filter(|name| find(name).is_none()), ", ");
        if covered.is_empty() || !unknown.is_empty() {
            let what = if unknown.is_empty() { "matches".to_owned() } else { format!("is named {unknown}") };
            let message = format!("no namespace {what}; create one or change spec.namespaces");
            wide.namespaces = Some(Note::new("NoNamespace", message));
        }
        self.inputs.policies.wide_mistakes.insert(policy.name.clone(), wide.clone());
        wide
    }
}
