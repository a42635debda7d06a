//! Upstream's own encodings: `testdata/HEAD/GROUP.VERSION.KIND.{json,pb,yaml}` of the Go module `k8s.io/api`, three forms
//! of one object with every field filled.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_api::codec::{FieldValidation, canonicalize, cbor, json, protobuf, yaml};
use quorate_api::name::Gvk;
use quorate_api::schema;
use quorate_demo::tools;
use serde_json::Value;

use crate::pair::{byte_difference, differences, none};

/// 1.37 has 193.
const AT_LEAST: usize = 190;

pub(crate) fn round_trip() -> Result<()> {
    let (mut types, mut found) = (0, Vec::new());
    for entry in std::fs::read_dir(module()?.join("testdata/HEAD"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "pb") {
            let lines = check(&path).unwrap_or_else(|error| vec![error.to_string()]);
            found.extend(lines.iter().map(|line| format!("{}: {line}", path.display())));
            types += 1;
        }
    }
    ensure!(types >= AT_LEAST, "only {types} types");
    none(&found)
}

/// In Go's module cache, at the version of the peers; fetched if it is not there.
fn module() -> Result<PathBuf> {
    let mut go = Command::new("go");
    go.args(["mod", "download", "-json", "k8s.io/api"]).current_dir(tools::repository().join("tests/peers"));
    let said: Value = serde_json::from_slice(&go.output().context("Go must be on the PATH")?.stdout)?;
    said["Dir"].as_str().map(PathBuf::from).with_context(|| format!("go mod download: {said}"))
}

/// Each form is read as the same object, and that is written as the same bytes.
fn check(path: &Path) -> Result<Vec<String>> {
    let read = |extension| std::fs::read(path.with_extension(extension));
    let (json_bytes, yaml_bytes, pb_bytes) = (read("json")?, read("yaml")?, read("pb")?);
    let object: Value = serde_json::from_slice(&json_bytes)?;
    let (mut gvk, mut from_pb) = protobuf::decode(&pb_bytes, Some(&Gvk::new("", "v1", "WatchEvent")))?;
    let (of, strict) = (schema::for_gvk(&gvk).context("no schema")?, FieldValidation::Strict);
    // A watch event alone does not name its kind.
    if object["kind"].is_null() {
        (from_pb["apiVersion"], from_pb["kind"]) = (Value::Null, Value::Null);
        gvk = Gvk::new("", "", "");
    }
    let mut found = Vec::new();
    for (form, mut value) in [
        ("JSON", json::decode(&json_bytes, Some(of), strict)?.value),
        ("YAML", yaml::decode(&yaml_bytes, Some(of), strict)?.value),
        ("CBOR", cbor::decode(&cbor::encode(&object), Some(of), strict)?.value),
        ("protobuf", from_pb),
    ] {
        canonicalize(of, &mut value)?;
        found.extend(differences(form, &object, &value));
    }
    found.extend(byte_difference("YAML", &yaml_bytes, &yaml::encode(&object)));
    found.extend(byte_difference("protobuf", &pb_bytes, &protobuf::encode(&gvk, of, &object)?));
    Ok(found)
}
