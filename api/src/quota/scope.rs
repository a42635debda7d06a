//! Which objects a quota is about.

use serde::Deserialize;

use super::{Measure, list, text};
use crate::object::Object;

const ATTRIBUTES_CLASSES: [&str; 3] = [
    "/spec/volumeAttributesClassName",
    "/status/currentVolumeAttributesClassName",
    "/status/modifyVolumeStatus/targetVolumeAttributesClassName",
];

/// One expression of a `scopeSelector`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Scope {
    #[serde(rename = "scopeName")]
    pub name: String,
    pub operator: String,
    pub values: Vec<String>,
}

impl Scope {
    /// A quota counts the objects that all of these hold.
    pub fn all_of(quota: &Object) -> Vec<Self> {
        let named = list(quota.get("/spec/scopes")).iter().filter_map(|name| name.as_str());
        let named = named.map(|name| Self { name: name.to_owned(), operator: "Exists".to_owned(), values: Vec::new() });
        let selected = list(quota.get("/spec/scopeSelector/matchExpressions")).iter();
        named.chain(selected.filter_map(|expression| Self::deserialize(expression).ok())).collect()
    }

    pub fn holds(&self, measure: Measure, object: &Object) -> bool {
        let ends = || object.get("/spec/activeDeadlineSeconds").is_some_and(|seconds| seconds.is_u64());
        match (measure, self.name.as_str()) {
            (Measure::Pod, "Terminating") => ends(),
            (Measure::Pod, "NotTerminating") => !ends(),
            (Measure::Pod, "BestEffort") => text(object, "/status/qosClass") == "BestEffort",
            (Measure::Pod, "NotBestEffort") => text(object, "/status/qosClass") != "BestEffort",
            (Measure::Pod, "PriorityClass") => self.selects(object, &["/spec/priorityClassName"]),
            (Measure::Pod, "CrossNamespacePodAffinity") => looks_at_other_namespaces(object),
            (Measure::Volume, "VolumeAttributesClass") => self.selects(object, &ATTRIBUTES_CLASSES),
            _ => false,
        }
    }

    fn selects(&self, object: &Object, fields: &[&str]) -> bool {
        let classes: Vec<&str> = fields.iter().map(|at| text(object, at)).filter(|class| !class.is_empty()).collect();
        let is_listed = |class: &&str| self.values.iter().any(|value| value == class);
        match self.operator.as_str() {
            "In" => classes.iter().any(is_listed),
            "NotIn" => classes.is_empty() || !classes.iter().all(is_listed),
            "DoesNotExist" => classes.is_empty(),
            _exists => !classes.is_empty(),
        }
    }
}

fn looks_at_other_namespaces(pod: &Object) -> bool {
    let both = ["/spec/affinity/podAffinity", "/spec/affinity/podAntiAffinity"].into_iter();
    let lists = both.filter_map(|at| pod.get(at)?.as_object()).flat_map(|affinity| affinity.values());
    let mut terms = lists.flat_map(|terms| list(Some(terms))).map(|term| term.get("podAffinityTerm").unwrap_or(term));
    terms.any(|term| !list(term.get("namespaces")).is_empty() || term["namespaceSelector"].is_object())
}
