//! Rules compile, speak of `oldSelf` only where there can be one, and are affordable as often as they can be run.

use std::collections::BTreeSet;

use quorate_api::field::{BoundedErrors, FieldError, FieldPath};
use serde_json::Value;

use super::cost::Account;
use crate::printed::json;
use crate::rules::{Rule, Rules, VALIDATIONS, element_keyword};

pub(super) fn check(rules: &Rules, schema: &Value, path: &FieldPath, known: &[FieldError]) -> Vec<FieldError> {
    let mut review = Review { faulty: known.iter().map(|error| error.path.as_str()).collect(), ..Review::default() };
    review.node(rules, schema, path, Setting { copies: Some(1), unkeyed_list: None });
    review.errors.extend(review.account.close(path));
    review.errors.into_vec()
}

#[derive(Default)]
struct Review<'a> {
    faulty: BTreeSet<&'a str>,
    account: Account,
    errors: BoundedErrors,
}

/// What the nodes above mean for one.
#[derive(Clone, Copy)]
struct Setting<'a> {
    /// How often an object can hold it, if the schema says so.
    copies: Option<u64>,
    /// The outermost list whose items have no predecessors.
    unkeyed_list: Option<&'a FieldPath>,
}

impl Review<'_> {
    fn node(&mut self, rules: &Rules, node: &Value, path: &FieldPath, setting: Setting<'_>) {
        const UNTYPED: &str = "internal error: failed to construct type information for x-kubernetes-validations rules: \
            unable to convert structural schema to CEL declarations";
        for (name, rules) in &rules.properties {
            self.node(rules, &node["properties"][name], &path.child("properties").key(name), setting);
        }
        if let Some(rules) = &rules.element {
            let keyword = element_keyword(node);
            let is_list = keyword == "items";
            let most = node[if is_list { "maxItems" } else { "maxProperties" }].as_i64();
            let inner = Setting {
                copies: setting
                    .copies
                    .zip(most)
                    .map(|(copies, most)| copies.saturating_mul(most.max(0).unsigned_abs())),
                unkeyed_list: setting
                    .unkeyed_list
                    .or((is_list && node["x-kubernetes-list-type"] != "map").then_some(path)),
            };
            self.node(rules, &node[keyword], &path.child(keyword), inner);
        }
        let is_faulty = self.faulty.range(path.as_str()..).next().is_some_and(|next| next.starts_with(path.as_str()));
        let Some(sources) = node[VALIDATIONS].as_array().filter(|_| !is_faulty) else { return };
        let list = path.child(VALIDATIONS);
        let Some(shape) = &rules.shape else { return self.errors.push_with(|| FieldError::internal(&list, UNTYPED)) };
        let copies = setting.copies.unwrap_or_else(|| shape.max_cardinality());
        for (index, (rule, source)) in rules.own.iter().zip(sources).enumerate() {
            let path = list.index(index);
            self.compiled(rule, source, &path, copies);
            self.errors.extend(misused_old(rule, source, &path, setting.unkeyed_list));
        }
    }

    fn compiled(&mut self, rule: &Rule, source: &Value, path: &FieldPath, copies: u64) {
        for (what, compiled, copies) in
            [("rule", Some(&rule.test), copies), ("messageExpression", rule.message_expression.as_ref(), 1)]
        {
            self.errors.extend(compiled.and_then(|compiled| match compiled {
                Ok(program) => self.account.charge(path, what, program.max_cost().saturating_mul(copies)),
                Err(why) => Some(FieldError::invalid(&path.child(what), "", why).showing(shown(source))),
            }));
        }
    }
}

fn misused_old(rule: &Rule, source: &Value, path: &FieldPath, unkeyed_list: Option<&FieldPath>) -> Option<FieldError> {
    let (field, why) = if rule.is_transition {
        ("rule", format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {}", unkeyed_list?))
    } else {
        ("optionalOldSelf", "may not be set if oldSelf is not used in rule".to_owned())
    };
    Some(FieldError::invalid(&path.child(field), source.get(field)?.clone(), why))
}

/// As upstream's messages show a rule.
fn shown(rule: &Value) -> String {
    let fields = ["rule", "message", "messageExpression", "reason", "fieldPath", "optionalOldSelf"].map(|name| {
        let absent = if matches!(name, "reason" | "optionalOldSelf") { "null" } else { "\"\"" };
        format!("\"{}{}\":{}", name[..1].to_uppercase(), &name[1..], rule.get(name).map_or(absent.to_owned(), json))
    });
    format!("{{{}}}", fields.join(","))
}
