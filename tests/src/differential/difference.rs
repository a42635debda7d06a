//! How two answers differ. What follows from another difference is left out: the message that lists the causes, the
//! body of a request that only one server refused.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::exchange::refusal;
use super::normal::pattern;

/// Stands for the value that one side does not have.
pub(super) const NOTHING: &str = "(nothing)";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Difference {
    /// A JSON pointer into the answer, or `cause`, `cause order`, `warning`, `warning order`.
    pub(super) at: String,
    pub(super) theirs: String,
    pub(super) ours: String,
}

impl Difference {
    fn new(at: &str, theirs: Option<String>, ours: Option<String>) -> Self {
        let [theirs, ours] = [theirs, ours].map(|text| text.unwrap_or_else(|| NOTHING.to_owned()));
        Self { at: at.to_owned(), theirs, ours }
    }
}

pub(super) fn differences(mut theirs: Value, mut ours: Value) -> Vec<Difference> {
    let (their_causes, our_causes) = (causes(&theirs), causes(&ours));
    let mut found = of_lines("cause", &their_causes, &our_causes);
    if theirs["status"] != ours["status"] {
        let was_validated = |answer: &Value| answer["status"] == 422 || refusal(answer).is_none();
        if found.is_empty() || !was_validated(&theirs) || !was_validated(&ours) {
            let outcome = |answer: &Value| refusal(answer).or_else(|| Some(answer["status"].to_string()));
            return vec![Difference::new("/status", outcome(&theirs), outcome(&ours))];
        }
        // So that what explains a missing cause does not also explain that an invalid object was accepted.
        let suffix = if refusal(&ours).is_none() { ", ours accepts" } else { ", theirs accepts" };
        return found.into_iter().map(|found| Difference { at: found.at.clone() + suffix, ..found }).collect();
    }
    if their_causes != our_causes {
        for pointer in ["/body/message", "/body/details/causes"] {
            take(&mut theirs, pointer);
            take(&mut ours, pointer);
        }
    }
    found.extend(of_lines("warning", &take_warnings(&mut theirs), &take_warnings(&mut ours)));
    descend("", Some(&theirs), Some(&ours), &mut found);
    found
}

fn take(answer: &mut Value, pointer: &str) -> Option<Value> {
    let (parent, name) = pointer.rsplit_once('/')?;
    answer.pointer_mut(parent)?.as_object_mut()?.remove(name)
}

fn take_warnings(answer: &mut Value) -> Vec<String> {
    take(answer, "/warnings").iter().filter_map(Value::as_array).flatten().map(text).collect()
}

fn causes(answer: &Value) -> Vec<String> {
    let line = |cause: &Value| {
        let [field, message, reason] =
            ["field", "message", "reason"].map(|part| cause[part].as_str().unwrap_or_default());
        format!("{field}: {message} <{}>", reason.trim_start_matches("FieldValue"))
    };
    answer["body"]["details"]["causes"].as_array().into_iter().flatten().map(line).collect()
}

/// Compares lines of the form `FIELD: TEXT`. Upstream walks maps in random order, so the order is compared of the fields
/// up to their first map key.
fn of_lines(at: &str, theirs: &[String], ours: &[String]) -> Vec<Difference> {
    static MAP_KEY: LazyLock<Regex> = LazyLock::new(|| pattern(r"\[\d*[^\d\]].*"));
    let field = |line: &String| line.split(": ").next().unwrap_or_default().to_owned();
    let (mut missing, mut extra) = (Vec::new(), ours.to_vec());
    for line in theirs {
        match extra.iter().position(|other| other == line) {
            Some(same) => drop(extra.remove(same)),
            None => missing.push(line),
        }
    }
    let mut found = Vec::new();
    for line in missing {
        let counterpart = extra.iter().position(|other| field(other) == field(line)).map(|same| extra.remove(same));
        let at = if ours.contains(line) { format!("{at} repeated") } else { at.to_owned() };
        found.push(Difference::new(&at, Some(line.clone()), counterpart));
    }
    found.extend(extra.into_iter().map(|line| Difference::new(at, None, Some(line))));
    let order = |lines: &[String]| {
        lines.iter().map(|line| MAP_KEY.replace(&field(line), "").into_owned()).collect::<Vec<_>>().join(", ")
    };
    if found.is_empty() && order(theirs) != order(ours) {
        found.push(Difference::new(&format!("{at} order"), Some(order(theirs)), Some(order(ours))));
    }
    found
}

fn descend(pointer: &str, theirs: Option<&Value>, ours: Option<&Value>, found: &mut Vec<Difference>) {
    match (theirs, ours) {
        (Some(a), Some(b)) if a == b => {}
        (Some(Value::Object(a)), Some(Value::Object(b))) => {
            for key in a.keys().chain(b.keys().filter(|key| !a.contains_key(*key))) {
                descend(&below(pointer, key), a.get(key), b.get(key), found);
            }
        }
        (Some(Value::Array(a)), Some(Value::Array(b))) if pointer == "/body" && a.len() != b.len() => {
            let types =
                |events: &[Value]| events.iter().map(|event| text(&event["type"])).collect::<Vec<_>>().join(" ");
            found.push(Difference::new("events", Some(types(a)), Some(types(b))));
        }
        (Some(Value::Array(a)), Some(Value::Array(b))) => {
            for index in 0..a.len().max(b.len()) {
                descend(&format!("{pointer}/{index}"), a.get(index), b.get(index), found);
            }
        }
        (Some(Value::String(a)), Some(Value::String(b))) => {
            found.push(Difference::new(pointer, Some(a.clone()), Some(b.clone())));
        }
        _ => found.push(Difference::new(pointer, theirs.map(Value::to_string), ours.map(Value::to_string))),
    }
}

pub(super) fn below(pointer: &str, key: &str) -> String {
    format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"))
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn told(theirs: Value, ours: Value) -> Vec<String> {
        differences(theirs, ours)
            .iter()
            .map(|found| format!("{} | {} | {}", found.at, found.theirs, found.ours))
            .collect()
    }

    fn invalid(fields: &[&str]) -> Value {
        let causes: Value =
            fields.iter().map(|field| json!({"field": field, "message": "bad", "reason": "R"})).collect();
        json!({"status": 422, "body": {"message": fields.join(","), "details": {"causes": causes}}})
    }

    #[test]
    fn every_difference_has_its_pointer() {
        let theirs = json!({"status": 200, "body": {"a/b": 1, "items": [1, 2]}});
        let ours = json!({"status": 200, "body": {"a/b": "1", "items": [1], "new": null}});
        let expected = ["/body/a~1b | 1 | \"1\"", "/body/items/1 | 2 | (nothing)", "/body/new | (nothing) | null"];
        assert_eq!(told(theirs, ours), expected);
    }

    #[test]
    fn a_cause_differs_once_and_its_order_counts_outside_maps() {
        assert_eq!(told(invalid(&["a", "b"]), invalid(&["b"])), ["cause | a: bad <R> | (nothing)"]);
        assert_eq!(told(invalid(&["a"]), json!({"status": 201})), ["cause, ours accepts | a: bad <R> | (nothing)"]);
        assert_eq!(
            told(invalid(&["a[0]", "a[1]"]), invalid(&["a[1]", "a[0]"])),
            ["cause order | a[0], a[1] | a[1], a[0]"]
        );
        assert_eq!(told(invalid(&["a[x]", "a[y]"]), invalid(&["a[y]", "a[x]"])), [""; 0]);
    }
}
