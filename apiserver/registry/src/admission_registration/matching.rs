//! Which requests a webhook, policy or binding is about.

use std::collections::BTreeSet;

use quorate_api::validate as names;
use serde_json::{Value, json};

use super::{MATCH_POLICIES, Role, compiles, language, need_words};
use crate::defaulting::{default_value, each};
use crate::lists::{contains, marked, name_of, texts};
use crate::rules::{At, Errors};
use crate::selectors::{label_name, label_selector};

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const MUTATED_OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "UPDATE"];
const SCOPES: &[&str] = &["*", "Cluster", "Namespaced"];
const MAX_CONDITIONS: usize = 64;

/// Of a webhook, or of `MatchResources`.
pub(super) fn default(owner: &mut Value) {
    default_value(owner, "matchPolicy", "Equivalent");
    default_value(owner, "namespaceSelector", json!({}));
    default_value(owner, "objectSelector", json!({}));
    for rules in ["rules", "resourceRules", "excludeResourceRules"] {
        each(owner, rules, |rule| default_value(rule, "scope", "*"));
    }
}

pub(super) fn selectors(owner: &At<'_>, errors: &mut Errors) {
    label_selector(&owner.field("namespaceSelector"), errors);
    label_selector(&owner.field("objectSelector"), errors);
}

pub(super) fn match_resources(at: &At<'_>, errors: &mut Errors) {
    errors.if_set_one_of(&at.field("matchPolicy"), MATCH_POLICIES);
    selectors(at, errors);
    rules(&at.field("resourceRules"), errors);
    rules(&at.field("excludeResourceRules"), errors);
}

/// A deletion has no object to mutate.
pub(super) fn no_deletions(at: &At<'_>, errors: &mut Errors) {
    let rules = at.field("resourceRules");
    for operation in rules.items().flat_map(|rule| rule.field("operations").items()) {
        errors.one_of(&operation.filed_under(&rules.field("operations")), MUTATED_OPERATIONS);
    }
}

pub(super) fn rules(list: &At<'_>, errors: &mut Errors) {
    for rule in list.items() {
        for (name, again) in marked(&rule.field("resourceNames"), At::text) {
            errors.invalid_each(&name, names::name_is_path_segment(name.text(), false));
            if again {
                errors.duplicate(&name);
            }
        }
        let (operations, versions) = (rule.field("operations"), rule.field("apiVersions"));
        all_or_some(&operations, "*", "operations", errors);
        operations.items().for_each(|operation| errors.one_of(&operation, OPERATIONS));
        all_or_some(&rule.field("apiGroups"), "*", "API groups", errors);
        all_or_some(&versions, "*", "API versions", errors);
        versions.items().filter(At::is_empty).for_each(|version| errors.required(&version, ""));
        resources(&rule.field("resources"), errors);
        errors.if_set_one_of(&rule.field("scope"), SCOPES);
    }
}

fn all_or_some(list: &At<'_>, all: &str, what: &str, errors: &mut Errors) {
    if errors.need(list) && list.len() > 1 && contains(list, all) {
        errors.invalid(list, format!("if '{all}' is present, must not specify other {what}"));
    }
}

fn resources(list: &At<'_>, errors: &mut Errors) {
    let mut earlier = BTreeSet::new();
    for item in list.items() {
        errors.need(&item);
        let Some((resource, part)) = item.text().split_once('/') else { continue };
        for wider in [format!("{resource}/*"), format!("*/{part}")] {
            if earlier.contains(wider.as_str()) {
                errors.invalid(&item, format!("if '{wider}' is present, must not specify {}", item.text()));
            }
        }
        earlier.insert(item.text());
    }
    all_or_some(list, "*/*", "resources", errors);
    // Upstream lets it pass when the wildcard comes last.
    let last_plain = texts(list).filter(|name| !name.is_empty() && !name.contains('/')).last();
    if contains(list, "*") && last_plain != Some("*") {
        errors.invalid(list, "if '*' is present, must not specify other resources without subresources");
    }
}

pub(super) fn conditions(owner: &At<'_>, errors: &mut Errors) {
    let list = owner.field("matchConditions");
    if list.len() > MAX_CONDITIONS {
        errors.too_many(&list, MAX_CONDITIONS);
    }
    for (condition, again) in marked(&list, name_of) {
        let expression = condition.field("expression");
        need_words(&expression, "", errors);
        compiles(&expression, expression.text().trim(), Role::Condition, &language(owner, false), errors);
        let name = condition.field("name");
        if errors.need(&name) {
            label_name(&name, errors);
            if again {
                errors.duplicate(&name);
            }
        }
    }
}
