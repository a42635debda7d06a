//! The parts of a policy that match nothing. They are likely typos, so while there is one the policy deletes nothing.

use std::sync::Arc;

use crate::placement::decide::Note;
use crate::placement::policy::{Filter, Policy};
use crate::propagate::inputs::template::Template;

/// Whether a note with this reason reports a mistake, rather than the state of the clusters.
pub(crate) fn is_mistake(note: &Note) -> bool {
    matches!(&*note.reason, "UnknownCluster" | "NoCluster" | "NoNamespace" | "UnusedResource" | "UnusedOverride")
}

pub(crate) fn unused_resource(field: &str, index: usize) -> Note {
    let message = format!("spec.{field}[{index}] matches no object that can be placed; correct it or create one");
    Note::new("UnusedResource", message)
}

/// Those in the policy's own scope. The parts of a ClusterPlacement need not match in each of its namespaces.
pub(crate) fn unused(policy: &Policy, templates: &[Arc<Template>]) -> Vec<Note> {
    let spec = &policy.spec;
    let matching = |filter: &Filter| -> Vec<&Arc<Template>> {
        templates.iter().filter(|template| !template.key.is_namespace() && filter.matches(&template.body)).collect()
    };
    let (field, filters) = match policy.name.namespace.as_str() {
        "" => ("clusterResources", &spec.cluster_resources),
        _ => ("resources", &spec.resources),
    };
    let unmatched = filters.iter().enumerate().filter(|(_, filter)| matching(filter).is_empty());
    let mut notes: Vec<_> = unmatched.map(|(index, _)| unused_resource(field, index)).collect();
    for (index, rule) in spec.overrides.iter().enumerate().filter(|_| spec.namespaces.is_none()) {
        let targets = matching(&rule.target);
        let is_unknown = |name: &&String| *name != "*" && !targets.iter().any(|template| template.has_container(name));
        let problem = match rule.images.keys().find(is_unknown) {
            _ if targets.is_empty() => "matches no object; correct its target or create the object".to_owned(),
            Some(name) => format!("matches no container {name:?}; correct the name"),
            None => continue,
        };
        notes.push(Note::new("UnusedOverride", format!("spec.overrides[{index}] {problem}")));
    }
    notes
}
