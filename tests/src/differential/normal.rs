//! Answers without what no two servers share: uids, revisions, the present time, random choices. That such a value is
//! there is compared, what it is is not.

use std::sync::LazyLock;

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use regex::{Captures, Regex};
use serde_json::{Map, Value, json};

use super::case::{Case, Effect, Script};

/// Patterns in the JSON text of an answer, and what replaces them.
const MASKS: [(&str, &str); 8] = [
    ("[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}", "<uid>"),
    (r#""(resourceVersion|continue|serverAddress|expirationTimestamp)":"[^"\\]+""#, r#""$1":"<$1>""#),
    (
        r#"(ResourceVersion in [a-z ]+(?:: |\()|esourceVersion\\+":\\+"|ResourceVersion: |resourceVersion: \\")[0-9]+"#,
        "$1<revision>",
    ),
    ("(generated-(?:a+)?|kube-api-access-)[b-z2-9]{5}", "$1<random>"),
    (r"eyJ[-\w]+\.eyJ[-\w]+\.[-\w]+", "<token>"),
    (r"127\.0\.0\.1:[0-9]{5}", "<address>"),
    ("0x[0-9a-f]{9,12}", "<pointer>"),
    (r"time\.Date\([^)]*\)", "<time>"),
];

pub(super) fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("patterns in the code are valid")
}

/// Masks times from yesterday to tomorrow, but for their precision. Unlike the other masks it cannot wait until a cached
/// answer is compared.
pub(super) fn without_present_times(answer: &str) -> String {
    static PRESENT: LazyLock<Regex> = LazyLock::new(|| {
        let day = |hours| (Timestamp::now() + SignedDuration::from_hours(hours)).strftime("%F").to_string();
        pattern(&format!(r"(?:{})[T ][0-9:]{{8}}(?:(\.)[0-9]+)?", [-24, 0, 24].map(day).join("|")))
    });
    PRESENT.replace_all(answer, "<now>$1").into_owned()
}

pub(super) fn masked(answer: &str, script: &Script, case: &Case) -> String {
    static COMPILED: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| MASKS.map(|(a, b)| (pattern(a), b)).into());
    static ALLOCATED: LazyLock<Regex> =
        LazyLock::new(|| pattern(r"\b(10\.96\.\d+\.\d+|fd00:[0-9a-f:]+|3[0-2]\d{3}\b)"));
    let text =
        COMPILED.iter().fold(answer.to_owned(), |text, (mask, with)| mask.replace_all(&text, *with).into_owned());
    if !case.path.contains("/services") {
        return text;
    }
    let unless_requested = |found: &Captures| {
        let mut requests = script.cases.iter().filter(|case| case.effect != Effect::None).chain([case]);
        if requests.any(|case| String::from_utf8_lossy(&case.body).contains(&found[0])) {
            found[0].to_owned()
        } else if found[0].contains(['.', ':']) {
            format!("<IPv{}>", if found[0].contains('.') { 4 } else { 6 })
        } else {
            // A number, because the text must stay JSON.
            "39999".to_owned()
        }
    };
    ALLOCATED.replace_all(&text, unless_requested).into_owned()
}

/// Lists whose elements have names become maps, so that a missing element is one difference.
pub(super) fn comparable(answer: &str) -> Result<Value> {
    let mut value = answer.parse()?;
    clean(&mut value);
    Ok(value)
}

fn clean(value: &mut Value) {
    match value {
        Value::Object(map) => {
            let is_review = map.contains_key("incomplete");
            for (key, member) in map.iter_mut() {
                match (key.as_str(), &mut *member) {
                    ("cells", Value::Array(cells)) => cells.iter_mut().for_each(clean_cell),
                    // kube-apiserver lists a user's rules in the order of a Go map.
                    ("resourceRules" | "nonResourceRules", Value::Array(rules)) if is_review => {
                        rules.sort_by_key(Value::to_string);
                    }
                    ("managedFields", Value::Array(entries)) => *member = by_manager(std::mem::take(entries)),
                    _ => clean(member),
                }
            }
        }
        Value::Array(items) => {
            items.iter_mut().for_each(clean);
            name_members(value);
        }
        _ => {}
    }
}

/// Entries are ordered by their time in seconds, so their order depends on which writes fell into one second.
fn by_manager(entries: Vec<Value>) -> Value {
    let mut map = Map::new();
    for entry in entries {
        let parts = ["manager", "operation", "subresource", "apiVersion"].map(|part| entry[part].as_str());
        let mut key = parts.into_iter().flatten().collect::<Vec<_>>().join(",");
        while map.contains_key(&key) {
            key.push('+');
        }
        map.insert(key, entry);
    }
    Value::Object(map)
}

/// Later events of a watch name no columns, so ages are known by their form.
fn clean_cell(cell: &mut Value) {
    static AGE: LazyLock<Regex> = LazyLock::new(|| pattern(r"^(\d+s|[2-9]m(\d+s)?)$"));
    if cell.as_str().is_some_and(|text| AGE.is_match(text)) {
        *cell = json!("<age>");
    }
}

/// Discovery documents by name: a list of groups, versions or resources becomes a map, so that a missing one is one
/// difference; the order of groups and versions, which clients follow, stands beside it.
fn name_members(value: &mut Value) {
    let Value::Array(items) = &*value else { return };
    let names: Option<Vec<String>> = items.iter().map(discovery_name).collect();
    if let Some(names) = names.filter(|names| !names.is_empty()) {
        let is_ordered = items.iter().all(|item| item.get("verbs").is_none());
        let mut map: Map<String, Value> = names.iter().cloned().zip(items.iter().cloned()).collect();
        if is_ordered {
            map.insert("<order>".to_owned(), json!(names.join(" ")));
        }
        *value = Value::Object(map);
    }
}

/// The name of a group, a version or a resource of either form of discovery; `None` for anything else.
fn discovery_name(item: &Value) -> Option<String> {
    // What is inside was cleaned before, so that a list of resources is a map by now.
    let has = |key: &str| item.get(key).is_some_and(|member| member.is_array() || member.is_object());
    let is_version = item.get("groupVersion").is_some() || item.get("version").is_some() && has("resources");
    let is_discovery = has("verbs") || has("versions") || is_version;
    let mut pointers = ["/metadata/name", "/name", "/resource", "/subresource", "/version"].into_iter();
    let name = pointers.find_map(|pointer| item.pointer(pointer)?.as_str());
    name.filter(|_| is_discovery).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_server_chose_is_masked_and_what_the_client_chose_is_not() {
        let case = Case::post("create", "/services", &json!({"nodePort": 30001}));
        let answer = json!({"ports": [30001, 31234], "resourceVersion": "7", "cells": ["12s", "1s ago"],
            "message": "UID (801ec6f1-68df-4d66-ad3e-e3952983d3af)",
            "times": ["2001-02-03T04:05:06Z", format!("{:.0}", Timestamp::now())]});
        let text = masked(&without_present_times(&answer.to_string()), &Script::new("", "", Vec::new()), &case);
        let expected = json!({"ports": [30001, 39999], "resourceVersion": "<resourceVersion>",
            "cells": ["<age>", "1s ago"], "message": "UID (<uid>)", "times": ["2001-02-03T04:05:06Z", "<now>Z"]});
        assert_eq!(comparable(&text).unwrap(), expected);
    }

    #[test]
    fn discovery_is_compared_by_name() {
        let groups = json!([{"name": "b", "versions": []}, {"name": "a", "versions": []}]);
        assert_eq!(comparable(&groups.to_string()).unwrap(), json!({"<order>": "b a", "a": groups[1], "b": groups[0]}));
    }
}
