//! Custom resources: their seeds are in `custom/`, and need their definition first.

use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use super::kinds::Kind;
use super::seed;

/// What discovery will say of the definitions that the seeds in `folder` need.
pub(super) fn kinds(folder: &Path) -> Result<Vec<Kind>> {
    let mut kinds = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let seeds = seed::read(&entry?.path())?;
        let Some(definition) = seeds.first().and_then(|seed| seed.needs.first()) else { continue };
        let versions = definition["spec"]["versions"].as_array().into_iter().flatten();
        for version in versions.filter(|version| version["served"] == true) {
            kinds.push(kind(&definition["spec"], version)?);
        }
    }
    kinds.sort_by_key(Kind::subject);
    Ok(kinds)
}

fn kind(spec: &Value, version: &Value) -> Result<Kind> {
    let own = &spec["names"]["kind"];
    let parts = version["subresources"].as_object().into_iter().flatten().map(|(name, _)| {
        let kind = if name == "scale" { json!("Scale") } else { own.clone() };
        json!({"subresource": name, "responseKind": {"kind": kind}, "verbs": ["get", "patch", "update"]})
    });
    let mut kind: Kind = serde_json::from_value(json!({
        "resource": spec["names"]["plural"],
        "responseKind": {"kind": own},
        "scope": spec["scope"],
        "verbs": ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"],
        "subresources": parts.collect::<Value>(),
    }))?;
    kind.api_version = [&spec["group"], &version["name"]].map(|text| text.as_str().unwrap_or_default()).join("/");
    Ok(kind)
}
