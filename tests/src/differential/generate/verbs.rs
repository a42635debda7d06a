//! One object's life through every verb and patch type, and the watch that tells of it afterwards.

use anyhow::Result;
use serde_json::{Value, json};

use super::{Case, Effect, JSON_PATCH, MERGE, PROTOBUF, STRATEGIC, TABLE, Target, apply, subresources};
use crate::differential::exchange::UNTIL_DELETED;

pub(super) fn of_stored(target: &Target) -> Result<Vec<Case>> {
    let watch = format!("watch=1&resourceVersion=$CREATED&timeoutSeconds=3&{UNTIL_DELETED}");
    let steps = [
        while_absent(target),
        creates(target),
        target.creation(true),
        lists(target),
        subresources::cases(target)?,
        updates(target),
        applies(target),
        deletes(target),
        target.removal(),
        vec![
            Case::get("watch all of it", &target.selection()).query(&watch),
            Case::get("watch a label come and go", &target.selection())
                .query(&watch)
                .query("labelSelector=step%3Dmerge"),
            Case::post("create once more", &target.collection, target.object),
            Case::delete("delete the collection", &target.selection(), &json!({})),
        ],
        target.removal(),
    ];
    Ok(steps.concat())
}

/// Reviews and the like, which refuse most verbs.
pub(super) fn of_unstored(target: &Target) -> Vec<Case> {
    [while_absent(target), lists(target)].concat()
}

fn while_absent(target: &Target) -> Vec<Case> {
    let path = &target.path;
    vec![
        Case::get("get what is absent", path),
        Case::get("list nothing", &target.selection()),
        Case::get("list nothing as a table", &target.selection()).accept(TABLE),
        Case::put("update what is absent", path, target.object).dry(),
        Case::patch("patch what is absent", path, MERGE, &json!({})).dry(),
        dry_delete("delete what is absent", path, json!({})),
    ]
}

/// Kinds differ in their rules for names and finalizers, and in how often they validate metadata.
fn creates(target: &Target) -> Vec<Case> {
    let names = ["", "Not_Valid", "with.dot", "0digit", "a%b", "..", &"n".repeat(64), &"n".repeat(254)];
    let others = [
        json!({"name": null, "generateName": "generated-"}),
        json!({"generateName": "Not%Valid"}),
        json!({"namespace": "other"}),
        json!({"generation": 7}),
        json!({"labels": {"not valid": ""}}),
        json!({"finalizers": ["unqualified"]}),
    ];
    let create = |metadata: Value| {
        let object = target.with(&json!({"metadata": metadata}));
        Case::post(&format!("create with metadata {metadata}"), &target.collection, &object).dry()
    };
    let mut cases: Vec<Case> = names.iter().map(|name| json!({"name": name})).chain(others).map(create).collect();
    let unknown = Case::post("create with an unknown field", &target.collection, &target.with(&json!({"unknown": 1})));
    cases.extend([
        unknown.clone().dry(),
        unknown.query("fieldValidation=Strict").dry(),
        Case::post("create with a name alone", &target.collection, &target.only(&json!({}))).dry(),
        Case::post_text("create in YAML", &target.collection, "application/yaml", &format!("---\n{}", target.object))
            .dry(),
    ]);
    cases
}

fn lists(target: &Target) -> Vec<Case> {
    let selection = target.selection();
    vec![
        Case::get("list", &selection),
        Case::get("list in protobuf", &selection).accept(PROTOBUF),
        Case::get("list as a table", &selection).accept(TABLE),
        Case::get("get the metadata", &target.path)
            .accept("application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"),
    ]
}

fn updates(target: &Target) -> Vec<Case> {
    let path = &target.path;
    let step = |name: &str| json!({"metadata": {"labels": {"step": name}}});
    let metadata = [
        json!({"resourceVersion": null}),
        json!({"resourceVersion": "1"}),
        json!({"generation": 7}),
        json!({"annotations": {"a": "b"}}),
        json!({"labels": {"not valid": ""}}),
        json!({"finalizers": ["unqualified"]}),
        json!({"generateName": "Not_Valid"}),
        json!({"deletionGracePeriodSeconds": 5}),
    ];
    let update = |metadata: Value| {
        Case::edit(&format!("update with metadata {metadata}"), path, path, &json!({"metadata": metadata})).dry()
    };
    let replace = json!([{"op": "replace", "path": "/metadata/labels/step", "value": "json"}]);
    let mut cases: Vec<Case> = metadata.map(update).into();
    cases.extend([
        Case::post("create again", &target.collection, target.object),
        Case::edit("update nothing", path, path, &json!({})),
        Case::edit("update", path, path, &step("update")).query("fieldManager=updater"),
        Case::patch("merge patch", path, MERGE, &step("merge")).query("fieldManager=merger"),
        Case::patch("JSON patch", path, JSON_PATCH, &replace),
        Case::patch("strategic patch", path, STRATEGIC, &step("strategic")),
        Case::patch("patch nothing", path, STRATEGIC, &json!({})),
    ]);
    cases
}

fn applies(target: &Target) -> Vec<Case> {
    let path = &target.path;
    let label = |value: &str| json!({"metadata": {"labels": {"applied": value}}});
    vec![
        apply("apply", path, "first", &target.with(&label("first"))).query("force=true"),
        apply("apply the same value", path, "second", &target.only(&label("first"))),
        apply("apply it again", path, "second", &target.only(&label("first"))),
        apply("apply a conflict", path, "second", &target.only(&label("second"))),
        apply("apply by force", path, "second", &target.only(&label("second"))).query("force=true"),
        apply("apply nothing", path, "second", &target.only(&json!({}))),
    ]
}

fn deletes(target: &Target) -> Vec<Case> {
    let path = &target.path;
    let options = [
        json!({}),
        json!({"propagationPolicy": "Orphan"}),
        json!({"propagationPolicy": "Foreground"}),
        json!({"propagationPolicy": "Background"}),
        json!({"orphanDependents": false}),
        json!({"gracePeriodSeconds": 10}),
        json!({"preconditions": {"uid": "$UID"}}),
        json!({"preconditions": {"uid": "other"}}),
        json!({"preconditions": {"resourceVersion": "1"}}),
    ];
    let hold = |name: &str, finalizer: &str| {
        Case::patch(
            name,
            path,
            if target.schema.is_some() { STRATEGIC } else { MERGE },
            &json!({"metadata": {"finalizers": [finalizer]}}),
        )
    };
    let mut cases: Vec<Case> =
        options.map(|options| dry_delete(&format!("delete with {options}"), path, options)).into();
    cases.extend([
        dry_delete("delete the collection in a dry run", &target.selection(), json!({})),
        hold("add a finalizer", "example.com/hold"),
        Case::delete("delete what a finalizer holds", path, &json!({})),
        hold("add a finalizer too late", "example.com/late"),
        Case::post("create what is being deleted", &target.collection, target.object),
    ]);
    cases
}

/// Options in the body hide those in the query.
fn dry_delete(name: &str, path: &str, mut options: Value) -> Case {
    options["dryRun"] = json!(["All"]);
    Case::delete(name, path, &options).effect(Effect::None)
}
