//! Compares the rights that roles and bindings grant. Pure.

use std::collections::BTreeSet;

use quorate_api::selector::LabelSelector;
use serde_json::{Value, json};

use crate::client::{Resource, items, text};
use crate::placement::policy::labels;
use crate::propagate::inputs::kinds::{self, ObjectKey};

const API_VERSION: &str = "rbac.authorization.k8s.io/v1";
pub(crate) const ROLES: Resource = Resource::new(API_VERSION, "roles", "Role");
pub(crate) const CLUSTER_ROLES: Resource = Resource::new(API_VERSION, "clusterroles", "ClusterRole");
pub(crate) const BINDINGS: Resource = Resource::new(API_VERSION, "rolebindings", "RoleBinding");
pub(crate) use crate::token::BINDINGS as CLUSTER_BINDINGS;

/// A changed rule is compared with this many others, which bounds the time that a tenant's huge role can take.
const COMPARED_RULES_MAX: usize = 256;

pub(crate) fn is_rbac(object: &Value) -> bool {
    object["apiVersion"] == API_VERSION
}

pub(crate) fn key_of(object: &Value) -> ObjectKey {
    ObjectKey::of(&kinds::id(API_VERSION, text(object, "/kind")), object)
}

/// The role that a binding refers to, or a role's own key. `None` for any other kind.
pub(crate) fn role_of(object: &Value) -> Option<ObjectKey> {
    if !is_rbac(object) {
        return None;
    }
    if !text(object, "/kind").ends_with("Binding") {
        return Some(key_of(object));
    }

    let kind = object["roleRef"]["kind"].as_str()?;
    let namespace = if kind == "Role" { text(object, "/metadata/namespace") } else { "" };
    Some(ObjectKey::new(&kinds::id(API_VERSION, kind), namespace, text(object, "/roleRef/name")))
}

/// Those subjects of `binding` that `other` binds to the same role.
pub(crate) fn common_subjects<'a>(binding: &'a Value, other: &Value) -> Vec<&'a Value> {
    if role_of(binding) != role_of(other) {
        return Vec::new();
    }

    let identity = |subject: &Value| ["/kind", "/namespace", "/name"].map(|field| text(subject, field).to_owned());
    let bound: BTreeSet<_> = items(other, "/subjects").iter().map(identity).collect();
    items(binding, "/subjects").iter().filter(|subject| bound.contains(&identity(subject))).collect()
}

pub(crate) fn adds_subjects(binding: &Value, other: &Value) -> bool {
    common_subjects(binding, other).len() < items(binding, "/subjects").len()
}

/// The role or binding without what it grants. `None` if it grants nothing, or is of another kind.
pub(crate) fn without_rights(object: &Value) -> Option<Value> {
    let mut fields = object.as_object().filter(|_| is_rbac(object))?.clone();
    fields.retain(|name, _| !matches!(name.as_str(), "subjects" | "rules" | "aggregationRule"));
    Some(Value::Object(fields)).filter(|inert| inert != object)
}

/// Whether `role` may permit something that `other` does not. A rule that only several others cover counts as added.
pub(crate) fn adds_rules(role: &Value, other: &Value) -> bool {
    // Each cluster fills in the rules of an aggregated role itself.
    if role["aggregationRule"].is_object() {
        return role["aggregationRule"] != other["aggregationRule"];
    }

    let identical: BTreeSet<_> = items(other, "/rules").iter().map(Value::to_string).collect();
    let permitted: Vec<_> = items(other, "/rules").iter().take(COMPARED_RULES_MAX).map(Rule::of).collect();
    let changed = items(role, "/rules").iter().filter(|rule| !identical.contains(&rule.to_string()));
    changed.map(Rule::of).any(|rule| !permitted.iter().any(|wider| wider.covers(&rule)))
}

fn selects(aggregate: &Value, part: &Value) -> bool {
    let selectors = items(aggregate, "/aggregationRule/clusterRoleSelectors").iter();
    selectors.filter_map(|it| LabelSelector::from_json(Some(it)).ok()).any(|selector| selector.matches(&labels(part)))
}

/// Those of `roles` that can be reached from `start` in any number of steps.
fn closure<'a>(start: &Value, roles: &'a [Value], leads_to: fn(&Value, &Value) -> bool) -> Vec<&'a Value> {
    let (mut found, mut rest): (Vec<_>, Vec<_>) = roles.iter().partition(|role| leads_to(start, role));
    let mut next = 0;
    while let Some(&from) = found.get(next) {
        found.extend(rest.extract_if(.., |role| leads_to(from, role)));
        next += 1;
    }
    found
}

/// The ClusterRoles whose rules an aggregated one collects.
pub(crate) fn parts<'a>(aggregate: &Value, roles: &'a [Value]) -> Vec<&'a Value> {
    closure(aggregate, roles, selects)
}

/// The ClusterRoles that collect the rules of this one.
pub(crate) fn aggregates<'a>(part: &Value, roles: &'a [Value]) -> Vec<&'a Value> {
    closure(part, roles, |part, aggregate| selects(aggregate, part))
}

/// Whether an aggregated role still has a rule that none of its parts has.
pub(crate) fn lags(aggregate: &Value, roles: &[Value]) -> bool {
    let sources = parts(aggregate, roles).into_iter().filter(|part| part["aggregationRule"].is_null());
    let collected: Vec<_> = sources.flat_map(|part| items(part, "/rules")).collect();
    adds_rules(&json!({"rules": aggregate["rules"]}), &json!({ "rules": collected }))
}

struct Rule<'a> {
    /// The fields in which `*` matches everything.
    lists: [BTreeSet<&'a str>; 4],
    /// Empty for all names.
    names: BTreeSet<&'a str>,
}

impl<'a> Rule<'a> {
    fn of(rule: &'a Value) -> Self {
        let set = |field: &str| items(rule, field).iter().filter_map(Value::as_str).collect();
        Self {
            lists: ["/verbs", "/apiGroups", "/resources", "/nonResourceURLs"].map(set),
            names: set("/resourceNames"),
        }
    }

    fn covers(&self, other: &Self) -> bool {
        let covers_names = self.names.is_empty() || !other.names.is_empty() && other.names.is_subset(&self.names);
        covers_names
            && self.lists.iter().zip(&other.lists).all(|(own, other)| own.contains("*") || other.is_subset(own))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_wider_of_two_roles_adds_rules() {
        let role = |verbs: &[&str], names: &[&str]| json!({"rules": [{"verbs": verbs, "resourceNames": names}]});
        let ascending = [
            Value::Null,
            role(&["get"], &["*"]),
            role(&["get"], &["*", "db"]),
            role(&["get"], &[]),
            role(&["get", "list"], &[]),
            role(&["*"], &[]),
        ];

        for (rank, role) in ascending.iter().enumerate() {
            for (other_rank, other) in ascending.iter().enumerate() {
                assert_eq!(adds_rules(role, other), rank > other_rank, "{role} beside {other}");
            }
        }
    }
}
