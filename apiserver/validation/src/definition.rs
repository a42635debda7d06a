//! What only compiling a schema shows: defaults that break it, rules that make no sense or may cost too much.

mod cost;
mod defaults;
mod expressions;

use quorate_api::field::{FieldError, FieldPath};
use quorate_cel::Environment;
use serde_json::Value;

use crate::rules::{Rules, VALIDATIONS};

/// Each has budgets of its own, and a row that knows all the others.
const MAX_VERSIONS: usize = 64;
/// In one definition. The largest known have about a thousand.
const MAX_RULES: usize = 10_000;
/// Of one list: each of its items is asked for each of them.
const MAX_LIST_KEYS: usize = 64;
/// The lengths of the paths to all objects in a definition, added up, for its validation spells them out. One that holds
/// a few pod templates has two million.
const MAX_PATH_BYTES: usize = 32 << 20;

/// Why these `versions` of a definition are not even looked at.
pub fn excess(versions: &Value) -> Option<String> {
    let (mut rules, mut paths, mut waiting) = (0, 0, vec![(versions, 0)]);
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    if count(versions) > MAX_VERSIONS {
        return Some(format!("must have at most {MAX_VERSIONS} versions"));
    }
    while let Some((value, length)) = waiting.pop() {
        waiting.extend(value.as_array().into_iter().flatten().map(|item| (item, length + 3)));
        let Value::Object(fields) = value else { continue };
        waiting.extend(fields.iter().map(|(name, field)| (field, length + name.len() + 1)));
        rules += count(&value[VALIDATIONS]);
        paths += length;
        if rules > MAX_RULES {
            return Some(format!("must have at most {MAX_RULES} validation rules"));
        } else if paths > MAX_PATH_BYTES {
            return Some("must have fewer fields, shorter names or less nesting".to_owned());
        } else if count(&value["x-kubernetes-list-map-keys"]) > MAX_LIST_KEYS {
            return Some(format!("must have no list with more than {MAX_LIST_KEYS} keys"));
        }
    }
    None
}

/// Of a structural schema that stands at `path`. Rules above one of the `known` errors are not judged.
pub fn check(schema: &Value, path: &FieldPath, known: &[FieldError]) -> Vec<FieldError> {
    let rules = Rules::compile(schema, &Environment::new().for_new_expressions());
    let errors = defaults::check(schema, rules.as_ref(), path);
    match rules {
        Some(rules) if errors.is_empty() => expressions::check(&rules, schema, path, known),
        _ => errors,
    }
}
