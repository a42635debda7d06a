//! What changed between two versions of an object, and which field manager did it.

use std::collections::BTreeSet;

use quorate_api::quorate::volumes::node::BACKUPS_DUE;
use quorate_api::quorate::volumes::volume::{BACKUP_REQUEST, BACKUPS};
use quorate_reflector::client::{items, text};
use quorate_terminal::escape;
use serde_json::Value;

/// A longer value is cut.
const VALUE_CHARS: usize = 120;
const NOISE: [&str; 3] = ["metadata.managedFields", "metadata.resourceVersion", "metadata.generation"];
const NOISY_ANNOTATIONS: [&str; 3] = [BACKUPS, BACKUP_REQUEST, BACKUPS_DUE];
/// Where a Secret has its values; kubectl's annotation repeats them.
const SECRET: [&str; 2] = ["data", "metadata.annotations"];

/// One line for each field that differs. The values of Secrets are not shown.
pub fn lines(old: &Value, new: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    let is_secret = new["kind"] == "Secret" && new["apiVersion"] == "v1";
    compare("", Some(old), Some(new), is_secret, &mut lines);
    lines
}

fn compare(path: &str, old: Option<&Value>, new: Option<&Value>, is_secret: bool, lines: &mut Vec<String>) {
    if old == new || is_noise(path) {
        return;
    }
    let is_hidden = is_secret && SECRET.iter().any(|secret| path.starts_with(secret));
    let show = |value: &Value| if is_hidden { "(hidden)".to_owned() } else { shown(value) };
    match (old, new) {
        (Some(Value::Object(old)), Some(Value::Object(new))) => {
            for key in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
                compare(&below(path, key), old.get(key), new.get(key), is_secret, lines);
            }
        }
        (Some(Value::Array(old)), Some(Value::Array(new))) => {
            for at in 0..old.len().max(new.len()) {
                compare(&format!("{path}[{at}]"), old.get(at), new.get(at), is_secret, lines);
            }
        }
        (Some(old), Some(new)) => lines.push(format!("~ {path}: {} -> {}", show(old), show(new))),
        (None, Some(new)) => lines.push(format!("+ {path}: {}", show(new))),
        (Some(old), None) => lines.push(format!("- {path}: {}", show(old))),
        (None, None) => {}
    }
}

fn below(path: &str, key: &str) -> String {
    let is_plain = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    match path {
        _ if !is_plain => format!("{path}[{key:?}]"),
        "" => key.to_owned(),
        _ => format!("{path}.{key}"),
    }
}

fn is_noise(path: &str) -> bool {
    let annotation = path.strip_prefix("metadata.annotations[\"").and_then(|rest| rest.strip_suffix("\"]"));
    NOISE.contains(&path) || annotation.is_some_and(|key| NOISY_ANNOTATIONS.contains(&key))
}

fn shown(value: &Value) -> String {
    let text = escape::line(&value.to_string());
    if text.chars().count() <= VALUE_CHARS { text } else { text.chars().take(VALUE_CHARS).collect::<String>() + "..." }
}

/// The manager whose entry was written last. Entries have whole seconds, so among equals one that changed comes first,
/// and among those one that gained fields.
pub fn manager<'a>(old: &Value, new: &'a Value) -> Option<&'a str> {
    let [before, after] =
        [old, new].map(|object| object.pointer("/metadata/managedFields").cloned().unwrap_or_default());
    // Deleting an object with finalizers writes no entry.
    if before == after && old["metadata"]["deletionTimestamp"] != new["metadata"]["deletionTimestamp"] {
        return None;
    }
    let size = |entry: &Value| entry["fieldsV1"].to_string().len();
    let is_of_status = old["status"] != new["status"] && !old.is_null();
    let rank = |entry: &&Value| {
        let is_same =
            |other: &&Value| ["manager", "operation", "subresource"].iter().all(|key| other[key] == entry[key]);
        let earlier = items(&before, "").iter().find(is_same);
        let has_only_lost =
            earlier.is_some_and(|earlier| earlier["time"] == entry["time"] && size(earlier) > size(entry));
        (
            text(entry, "/time").to_owned(),
            !has_only_lost,
            earlier != Some(*entry),
            (entry["subresource"] == "status") == is_of_status,
        )
    };
    items(new, "/metadata/managedFields").iter().max_by_key(rank).map(|entry| text(entry, "/manager"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_changed_field_is_one_harmless_line() {
        let old = json!({"metadata": {"generation": 1}, "spec": {"replicas": 2, "args": ["a", "b"]}});
        let new =
            json!({"metadata": {"generation": 2}, "spec": {"replicas": 3, "args": ["a"], "a.b": "\u{1b}[2J\u{9b}"}});
        let wanted = [r#"+ spec["a.b"]: "\u001b[2J\u009b""#, r#"- spec.args[1]: "b""#, "~ spec.replicas: 2 -> 3"];
        assert_eq!(lines(&old, &new), wanted);
        let secret = |value| json!({"apiVersion": "v1", "kind": "Secret", "data": {"k": value}});
        assert_eq!(lines(&secret("YQ=="), &secret("Yg==")), ["~ data.k: (hidden) -> (hidden)"]);
    }

    #[test]
    fn the_manager_that_took_a_field_is_named_not_the_one_that_lost_it() {
        let with = |entries: &[(&str, &str)]| {
            let entry = |(name, fields): &(&str, &str)| json!({"manager": name, "time": "t", "fieldsV1": fields});
            json!({"metadata": {"managedFields": entries.iter().map(entry).collect::<Vec<_>>()}})
        };
        assert_eq!(manager(&with(&[("z", "xy")]), &with(&[("a", "y"), ("z", "x")])), Some("a"));
        assert_eq!(manager(&Value::Null, &with(&[("z", "xy")])), Some("z"));
    }
}
