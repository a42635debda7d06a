//! Merges the members' answers into one: lists, tables and discovery documents. Pure.

use std::collections::BTreeMap;

use quorate_api::quorate::federation::CLUSTER_KEY;
use serde_json::{Value, json};

use super::request::encode_revisions;
use crate::client::{items, text};
use crate::watcher::{self, Key};

/// The lists in discovery documents, and what identifies an entry of one.
const DISCOVERY_LISTS: [&str; 4] = ["items", "groups", "versions", "resources"];
const DISCOVERY_KEYS: [&str; 4] = ["/metadata/name", "/resource", "/name", "/version"];

/// The answers by member, in the order of the members' names.
pub(super) type Answers = Vec<(String, Value)>;

pub(super) fn is_table(answer: &Value) -> bool {
    answer["kind"] == "Table"
        && answer["apiVersion"].as_str().is_some_and(|version| version.starts_with("meta.k8s.io/"))
}

/// Takes the array in a field out of a document.
pub(super) fn take(document: &mut Value, field: &str) -> Vec<Value> {
    match document.get_mut(field).map(Value::take) {
        Some(Value::Array(values)) => values,
        _ => Vec::new(),
    }
}

/// Says which member an object is in: by an annotation, and in a table also by a first column.
pub(super) fn mark(answer: &mut Value, cluster: &str) {
    if !is_table(answer) {
        if let Some(Value::Object(metadata)) = answer.get_mut("metadata") {
            let annotations = metadata.entry("annotations").or_insert(Value::Null);
            if annotations.is_null() || annotations.is_object() {
                annotations[CLUSTER_KEY] = json!(cluster);
            }
        }
        return;
    }
    // Only the first event of a watch defines the columns.
    if let Some(columns) = answer["columnDefinitions"].as_array_mut().filter(|columns| !columns.is_empty()) {
        let description = "The member cluster that the object is in.";
        columns.insert(
            0,
            json!({"name": "Cluster", "type": "string", "format": "", "description": description, "priority": 0}),
        );
    }
    for row in answer["rows"].as_array_mut().into_iter().flatten() {
        if let Some(Value::Array(cells)) = row.get_mut("cells") {
            cells.insert(0, json!(cluster));
        }
        if let Some(object) = row.get_mut("object") {
            mark(object, cluster);
        }
    }
}

/// Renames an object to `NAME@CLUSTER`, so that a client which asks for it again gets this one. Its selector is
/// narrowed to the member too, or `kubectl exec deployment/web@eu` could pick a pod elsewhere.
pub(super) fn qualify(object: &mut Value, cluster: &str) {
    if let Some(Value::String(name)) = object.pointer_mut("/metadata/name") {
        name.extend(["@", cluster]);
    }
    let Some(Value::Object(selector)) = object.pointer_mut("/spec/selector") else { return };
    let labels = if selector.values().all(Value::is_string) {
        Some(selector).filter(|labels| !labels.is_empty())
    } else {
        selector.entry("matchLabels").or_insert_with(|| json!({})).as_object_mut()
    };
    if let Some(labels) = labels {
        labels.insert(CLUSTER_KEY.to_owned(), json!(cluster));
    }
}

/// One list or table. Names that several members have are qualified, except in a table, which has a column for that.
pub(super) fn lists(answers: Answers, qualify_all: bool) -> Value {
    let revision =
        |(cluster, list): &(String, Value)| (cluster.clone(), text(list, "/metadata/resourceVersion").to_owned());
    let metadata = json!({"resourceVersion": encode_revisions(&answers.iter().map(revision).collect())});
    let Some((_, first)) = answers.first() else { return Value::Null };
    let mut merged = json!({"apiVersion": first["apiVersion"], "kind": first["kind"], "metadata": metadata});
    if is_table(first) {
        (merged["columnDefinitions"], merged["rows"]) = tables(answers);
        return merged;
    }
    let mut holders: BTreeMap<Key, usize> = BTreeMap::new();
    for object in answers.iter().flat_map(|(_, list)| items(list, "/items")) {
        *holders.entry(watcher::key(object)).or_default() += 1;
    }
    let mut objects = Vec::new();
    for (cluster, mut list) in answers {
        for mut object in take(&mut list, "items") {
            mark(&mut object, &cluster);
            if qualify_all || holders.get(&watcher::key(&object)) > Some(&1) {
                qualify(&mut object, &cluster);
            }
            objects.push(object);
        }
    }
    merged["items"] = Value::Array(objects);
    merged
}

/// Members of different versions can have different columns, so cells are matched to the first member's by name.
fn tables(answers: Answers) -> (Value, Value) {
    let (mut columns, mut rows) = (Vec::new(), Vec::new());
    for (cluster, mut table) in answers.into_iter().filter(|(_, table)| is_table(table)) {
        mark(&mut table, &cluster);
        let own = take(&mut table, "columnDefinitions");
        if columns.is_empty() {
            columns.clone_from(&own);
        }
        // A custom resource may have a column "Cluster" of its own, so the first column is never searched for.
        let place = |column: &Value| own.iter().rposition(|own| own["name"] == column["name"]);
        let places: Vec<Option<usize>> = [Some(0)].into_iter().chain(columns.iter().skip(1).map(place)).collect();
        for mut row in take(&mut table, "rows").into_iter().filter(Value::is_object) {
            if own != columns {
                let cells = take(&mut row, "cells");
                row["cells"] =
                    places.iter().map(|at| at.and_then(|at| cells.get(at).cloned()).unwrap_or_default()).collect();
            }
            rows.push(row);
        }
    }
    (Value::Array(columns), Value::Array(rows))
}

/// Adds the groups, versions and resources that only `other` has, so that a kind of any member can be asked for.
pub(super) fn unite(document: &mut Value, mut other: Value) {
    let key = |entry: &Value| DISCOVERY_KEYS.iter().find_map(|key| entry.pointer(key)).unwrap_or(entry).clone();
    for field in DISCOVERY_LISTS {
        let Some(Value::Array(known)) = document.get_mut(field) else { continue };
        for entry in take(&mut other, field) {
            let wanted = key(&entry);
            match known.iter_mut().find(|known| key(known) == wanted) {
                Some(known) => unite(known, entry),
                None => known.push(entry),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(eu: Value, us: Value) -> Answers {
        vec![("eu".to_owned(), eu), ("us".to_owned(), us)]
    }

    #[test]
    fn only_names_that_several_members_have_are_qualified() {
        let list = |revision: &str, names: &[&str]| {
            let objects: Vec<Value> = names.iter().map(|name| json!({"metadata": {"name": name}})).collect();
            json!({"apiVersion": "v1", "kind": "PodList", "metadata": {"resourceVersion": revision}, "items": objects})
        };
        let object =
            |name: &str, cluster: &str| json!({"metadata": {"name": name, "annotations": {CLUSTER_KEY: cluster}}});
        let expected = json!({
            "apiVersion": "v1", "kind": "PodList", "metadata": {"resourceVersion": "eu:12,us:7"},
            "items": [object("db", "eu"), object("web@eu", "eu"), object("web@us", "us")],
        });
        assert_eq!(lists(of(list("12", &["db", "web"]), list("7", &["web"])), false), expected);
    }

    #[test]
    fn cells_follow_their_column_when_members_differ() {
        let table = |columns: &[&str], cells: &[&str]| {
            let columns: Vec<Value> = columns.iter().map(|name| json!({"name": name})).collect();
            json!({"apiVersion": "meta.k8s.io/v1", "kind": "Table", "columnDefinitions": columns, "rows": [{"cells": cells}]})
        };
        let merged = lists(
            of(table(&["Name", "Ready", "Age"], &["a", "1/1", "2d"]), table(&["Name", "Age"], &["b", "5s"])),
            false,
        );
        let names: Vec<&str> =
            items(&merged, "/columnDefinitions").iter().map(|column| text(column, "/name")).collect();
        assert_eq!(names, ["Cluster", "Name", "Ready", "Age"]);
        assert_eq!(merged["rows"], json!([{"cells": ["eu", "a", "1/1", "2d"]}, {"cells": ["us", "b", null, "5s"]}]));
    }

    #[test]
    fn a_qualified_object_selects_only_in_its_member() {
        for (selector, expected) in [
            (json!({"app": "web"}), json!({"app": "web", CLUSTER_KEY: "eu"})),
            (json!({"matchLabels": {"app": "web"}}), json!({"matchLabels": {"app": "web", CLUSTER_KEY: "eu"}})),
            (json!({}), json!({})),
        ] {
            let mut object = json!({"metadata": {"name": "web"}, "spec": {"selector": selector}});
            qualify(&mut object, "eu");
            assert_eq!(object, json!({"metadata": {"name": "web@eu"}, "spec": {"selector": expected}}));
        }
    }

    #[test]
    fn discovery_is_the_union() {
        let group = |name: &str, resources: &[&str]| {
            let resources: Vec<Value> = resources.iter().map(|name| json!({"resource": name})).collect();
            json!({"metadata": {"name": name}, "versions": [{"version": "v1", "resources": resources}]})
        };
        let mut document = json!({"items": [group("a", &["x"])]});
        unite(&mut document, json!({"items": [group("a", &["y", "x"]), group("b", &["z"])]}));
        assert_eq!(document, json!({"items": [group("a", &["x", "y"]), group("b", &["z"])]}));
    }
}
