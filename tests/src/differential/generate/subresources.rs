//! Every subresource, by the verbs and the kind that discovery gives it.

use anyhow::{Context, Result};
use quorate_api::patch::merge;
use serde_json::{Value, json};

use super::{Case, JSON_PATCH, MERGE, Mutator, PROTOBUF, STRATEGIC, TABLE, Target, apply, schema_of};
use crate::differential::kinds::Subresource;

pub(super) fn cases(target: &Target) -> Result<Vec<Case>> {
    let mut cases = vec![Case::get("get an unknown subresource", &target.below("unknown"))];
    for subresource in &target.kind.subresources {
        let (name, path) = (&subresource.name, target.below(&subresource.name));
        let mut own =
            vec![Case::get("get", &path), Case::get("get of nothing", &format!("{}/absent/{name}", target.collection))];
        if let Some(body) = body(target, subresource) {
            let send = if subresource.serves("create") { Case::post } else { Case::put };
            own.push(send("send", &path, &body).dry());
            for mutation in Mutator::new([]).mutations(schema_of(&body)?, &body) {
                own.push(send(&mutation.to_string(), &path, &mutation.applied_to(&body)).dry());
            }
        }
        let is_connection = subresource.response.kind.ends_with("Options");
        if subresource.serves("update") && !is_connection {
            own.extend(updates(target, subresource));
        }
        cases.extend(own.into_iter().map(|case| Case { name: format!("{name}: {}", case.name), ..case }));
    }
    Ok(cases)
}

pub(super) fn probe(target: &Target, name: &str, patch: &Value) -> Result<Case> {
    let subresource = target.kind.subresource(name).with_context(|| format!("a probe names no subresource: {name}"))?;
    let (name, path) = (format!("{name} {patch}"), target.below(name));
    Ok(match body(target, subresource) {
        _ if subresource.serves("patch") => Case::patch(&name, &path, MERGE, patch),
        Some(body) => Case::post(&name, &path, &merge::apply(&body, patch)),
        None => Case::edit(&name, &target.path, &path, patch),
    })
}

/// A valid body, where the subresource has a kind of its own.
fn body(target: &Target, subresource: &Subresource) -> Option<Value> {
    let mut fields = match subresource.response.kind.as_str() {
        "Scale" => json!({"apiVersion": "autoscaling/v1", "spec": {"replicas": 3}}),
        "Binding" => json!({"apiVersion": "v1", "target": {"kind": "Node", "name": "node"}}),
        "Eviction" => json!({"apiVersion": "policy/v1"}),
        "TokenRequest" => json!({"apiVersion": "authentication.k8s.io/v1", "spec": {"audiences": ["tester"]}}),
        _ => return None,
    };
    fields["kind"] = json!(subresource.response.kind);
    Some(target.only(&fields))
}

/// Shows what a subresource lets through of the fields that are not its own.
fn updates(target: &Target, subresource: &Subresource) -> Vec<Case> {
    let path = target.below(&subresource.name);
    let from = if subresource.serves("get") { &path } else { &target.path };
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "owner", "uid": "1"});
    let metadata = json!({"metadata": {
        "labels": {"through": "subresource"}, "annotations": {"through": "subresource"},
        "finalizers": ["example.com/subresource"], "ownerReferences": [owner],
    }});
    let configuration = body(target, subresource).unwrap_or_else(|| target.with(&metadata));
    let unchanged = Case::edit("update nothing", from, &path, &json!({}));
    let bad_label = json!([{"op": "add", "path": "/metadata/labels", "value": {"not valid": ""}}]);
    vec![
        Case::get("get in protobuf", &path).accept(PROTOBUF),
        Case::get("get as a table", &path).accept(TABLE),
        // kube-apiserver damages the managers by this write to a scale, which would show in every later answer.
        if path.ends_with("/scale") { unchanged.dry() } else { unchanged },
        Case::edit("update metadata", from, &path, &metadata).dry(),
        Case::edit("update from an old revision", from, &path, &json!({"metadata": {"resourceVersion": "1"}})).dry(),
        Case::edit("update without a revision", from, &path, &json!({"metadata": {"resourceVersion": null}})).dry(),
        Case::patch("merge patch that removes the spec", &path, MERGE, &json!({"spec": null})).dry(),
        Case::patch("strategic patch of metadata", &path, STRATEGIC, &metadata).dry(),
        Case::patch("JSON patch with a bad label", &path, JSON_PATCH, &bad_label).dry(),
        apply("apply", &path, "below", &configuration).dry(),
        apply("apply by force", &path, "below", &configuration).query("force=true").dry(),
        Case::delete("delete", &path, &json!({})),
    ]
}
