//! Compares the objects of a faulted run with those of two clean runs. What differs between the clean runs is ignored.
//!
//! Each difference comes with an `expect` step that the clean runs pass and the faulted run fails.

use std::collections::BTreeSet;
use std::net::IpAddr;

use quorate_reflector::client::text;
use serde_json::{Map, Value, json};

use crate::pattern::{LENGTH, mismatch, name_matches};
use crate::trace::{ObjectName, State};

/// These depend on the number and order of writes, so two clean runs can agree on them by chance.
const VOLATILE_FIELDS: [&str; 8] = [
    "resourceVersion",
    "generation",
    "observedGeneration",
    "managedFields",
    "nodeName",
    "nodePort",
    "message",
    "deployment.kubernetes.io/revision",
];

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Difference {
    /// Its class and object, such as `leaked services/web`. Differences with one title are one finding.
    pub(super) title: String,
    pub(super) detail: String,
    /// The keys of the `expect` step.
    pub(super) expectation: String,
}

/// `ignored` holds `RESOURCE` and `RESOURCE:FIELD.PATH`. Changed fields are reported only if the objects are the same.
pub(super) fn differences(clean: [&State; 2], faulted: &State, ignored: &[String]) -> Vec<Difference> {
    let states = [clean[0], clean[1], faulted];
    let resources: BTreeSet<&String> = states.iter().flat_map(|state| state.objects.keys()).collect();

    let mut of_objects = Vec::new();
    let mut of_fields = Vec::new();
    for resource in resources {
        let fields = ignored_fields(ignored, resource);
        if fields.contains(&"") {
            continue;
        }

        let objects = comparable(states, resource);
        for group in groups(resource, &objects) {
            let members =
                objects.each_ref().map(|all| all.iter().copied().filter(|it| contains(&group, it)).collect::<Vec<_>>());
            let deletions = states.map(|state| state.deleted.values().filter(|name| **name == group).count());

            of_objects.extend(compare_counts(&group, members.each_ref().map(Vec::len), deletions));
            of_fields.extend(compare_fields(&group, &members, &fields));
        }
    }

    if of_objects.is_empty() { of_fields } else { of_objects }
}

/// The paths that are ignored in `resource`; an empty one stands for the whole.
pub(super) fn ignored_fields<'a>(ignored: &'a [String], resource: &str) -> Vec<&'a str> {
    let rules = ignored.iter().map(|rule| rule.split_once(':').unwrap_or((rule, "")));
    let own = rules.filter(|(name, _)| *name == resource || resource.split('.').next() == Some(name));
    own.map(|(_, path)| path.trim_start_matches('.')).collect()
}

/// A run lists only the resources that its operator used. If one did not, only what the operator created can be compared.
fn comparable<'a>(states: [&'a State; 3], resource: &str) -> [Vec<&'a Value>; 3] {
    let is_listed = states.iter().all(|state| state.objects.contains_key(resource));

    states.map(|state| {
        let objects = state.objects.get(resource).into_iter().flatten();
        objects.filter(|object| is_listed || state.created.contains_key(text(object, "/metadata/uid"))).collect()
    })
}

fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

fn contains(group: &ObjectName, object: &Value) -> bool {
    group.namespace == text(object, "/metadata/namespace") && name_matches(&group.name, name(object))
}

/// Each object's name, or where that is random, its stable prefix followed by `*`.
fn groups(resource: &str, objects: &[Vec<&Value>; 3]) -> BTreeSet<ObjectName> {
    let names = |run: usize| objects[run].iter().map(|object| name(object)).collect::<BTreeSet<_>>();
    let first = names(0);
    let second = names(1);

    let shared_prefix = |name: &str| {
        let mut prefixes = name.rmatch_indices('-').map(|(at, _)| &name[..=at]).chain([""]);
        let is_shared = |prefix: &&str| {
            first.difference(&second).any(|it| it.starts_with(prefix))
                && second.difference(&first).any(|it| it.starts_with(prefix))
        };
        prefixes.find(is_shared).map(str::to_owned)
    };
    let random: BTreeSet<String> = first.symmetric_difference(&second).filter_map(|name| shared_prefix(name)).collect();

    let group = |object: &&Value| {
        let own = name(object);
        let generated = Some(text(object, "/metadata/generateName")).filter(|prefix| !prefix.is_empty());
        let prefix = random.iter().map(String::as_str).rfind(|prefix| own.starts_with(prefix)).or(generated);
        let prefix = prefix.filter(|_| !(first.contains(own) && second.contains(own)));

        ObjectName {
            resource: resource.to_owned(),
            namespace: text(object, "/metadata/namespace").to_owned(),
            name: prefix.map_or_else(|| own.to_owned(), |prefix| format!("{prefix}*")),
        }
    };
    objects.iter().flatten().map(group).collect()
}

fn difference(class: &str, group: &ObjectName, detail: String, check: &str) -> Difference {
    let ObjectName { resource, namespace, name } = group;
    let scope = |prefix: &str| if namespace.is_empty() { String::new() } else { format!("{prefix}{namespace}") };

    Difference {
        title: format!("{class} {resource}/{name}{}", scope(" in ")),
        detail,
        expectation: format!("expect: {}{}, {check}", json!(format!("{resource}/{name}")), scope(", namespace: ")),
    }
}

fn compare_counts(
    group: &ObjectName,
    [expected, second, found]: [usize; 3],
    deletions: [usize; 3],
) -> Option<Difference> {
    if expected != second {
        return None;
    }

    // The object may have been created again, but its data is gone.
    if expected > 0 && deletions[0] == deletions[1] && deletions[2] > deletions[0] {
        let detail = format!("deletions by the operator: {}, expected {}", deletions[2], deletions[0]);
        return Some(difference("wrongly deleted", group, detail, &format!("deletedAtMost: {}", deletions[0])));
    }

    let class = match found.cmp(&expected) {
        std::cmp::Ordering::Equal => return None,
        std::cmp::Ordering::Less => "missing",
        std::cmp::Ordering::Greater if expected == 0 => "leaked",
        std::cmp::Ordering::Greater => "doubled",
    };
    Some(difference(class, group, format!("found {found}, expected {expected}"), &format!("count: {expected}")))
}

fn compare_fields(group: &ObjectName, members: &[Vec<&Value>; 3], ignored: &[&str]) -> Option<Difference> {
    let [[first], [second], [faulted]] = members.each_ref().map(Vec::as_slice) else { return None };
    let mut pattern = common(first, second, "", ignored)?;
    if [first, second].iter().all(|object| object["metadata"]["deletionTimestamp"].is_null()) {
        pattern["metadata"]["deletionTimestamp"] = Value::Null;
    }

    let found =
        mismatch(&pattern, faulted).or_else(|| mismatch(&lengths([first, second, faulted], "", ignored)?, faulted))?;
    Some(difference("changed", group, format!("{} {}", found.path, found.detail), &format!("has: {}", found.pattern)))
}

/// A pattern for the lengths of the faulted value's lists, where the clean values agree on them. Matching items one by one
/// misses those that a fault adds or doubles.
fn lengths(values: [&Value; 3], path: &str, ignored: &[&str]) -> Option<Value> {
    let [first, second, faulted] = values;
    let length = |value: &Value| value.as_array().map_or(0, Vec::len);

    match faulted {
        _ if ignored.contains(&path.trim_start_matches('.')) => None,
        Value::Object(fields) => {
            let stable = fields.keys().filter(|key| !VOLATILE_FIELDS.contains(&key.as_str()));
            let below = |key: &String| lengths(values.map(|value| &value[key]), &format!("{path}.{key}"), ignored);
            let lists: Map<_, _> = stable.filter_map(|key| Some((key.clone(), below(key)?))).collect();
            (!lists.is_empty()).then_some(Value::Object(lists))
        }
        Value::Array(_) if length(first) == length(second) => Some(json!({LENGTH: length(first)})),
        _ => None,
    }
}

/// A pattern that both values match, without times, addresses and ignored fields.
fn common(first: &Value, second: &Value, path: &str, ignored: &[&str]) -> Option<Value> {
    match first {
        _ if ignored.contains(&path.trim_start_matches('.')) => None,
        Value::Object(fields) => {
            let stable = fields.iter().filter(|(key, _)| !VOLATILE_FIELDS.contains(&key.as_str()));
            let shared: Map<_, _> = stable
                .filter_map(|(key, value)| {
                    Some((key.clone(), common(value, &second[key], &format!("{path}.{key}"), ignored)?))
                })
                .collect();
            (!shared.is_empty()).then_some(Value::Object(shared))
        }
        Value::Array(items) => {
            let pairs = items.iter().zip(second.as_array()?);
            let shared: Vec<_> = pairs.filter_map(|(first, second)| common(first, second, path, ignored)).collect();
            (!shared.is_empty()).then_some(Value::Array(shared))
        }
        Value::String(text) if text.parse::<jiff::Timestamp>().is_ok() || text.parse::<IpAddr>().is_ok() => None,
        _ => (first == second).then(|| first.clone()),
    }
}
