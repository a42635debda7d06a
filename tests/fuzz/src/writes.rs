//! Patches and server-side apply, on objects of every kind.

use quorate_api::codec::{self, Extent, FieldValidation, MAX_DEPTH};
use quorate_api::name::Gvk;
use quorate_api::ownership::{self, ApplyError, Filter, Managed, Shape, Versions, Write};
use quorate_api::patch::{json_patch, merge, strategic};
use quorate_api::schema::{self, Type};
use quorate_api::time::Time;
use serde_json::{Map, Value, json};

use crate::Input;
use crate::codecs::storable;

/// A patch is its operations one after the other, and never makes a document too deep to read.
pub fn json_patch(input: &mut Input) {
    let (gvk, of) = input.kind();
    let first = input.object(&gvk, of);
    let (mut current, mut operations) = (first.clone(), Vec::new());
    // Each copy may double the document.
    for _ in 0..input.below(7) {
        let operation = json!({
            "op": input.pick(&["add", "remove", "replace", "move", "copy", "test"]),
            "from": input.pointer(&current),
            "path": input.pointer(&current) + &input.text(&["/", "-", "0", "1", "~1", "99999999999999999999"]),
            "value": first.pointer(&input.pointer(&first)),
        });
        if let Ok(next) = json_patch::apply(&current, &json!([operation])) {
            current = next;
            operations.push(operation);
        }
    }
    assert!(Extent::of(&current).depth <= MAX_DEPTH);
    assert_eq!(json_patch::apply(&first, &Value::Array(operations)).as_ref(), Ok(&current));
    refused_or_storable(&gvk, current);
}

/// Merging twice is merging once, and the difference of two objects leads from one to the other.
pub fn merge_patch(input: &mut Input) {
    let (gvk, of) = input.kind();
    let (current, patch) = (input.object(&gvk, of), odd_object(input, &gvk, of));
    let once = merge::apply(&current, &patch);
    assert_eq!(merge::apply(&once, &patch), once);
    assert_eq!(merge::apply(&current, &merge::diff(&current, &once)), once);
    refused_or_storable(&gvk, once);
}

/// Fields that the patch does not speak of stay as they are.
pub fn strategic_patch(input: &mut Input) {
    let (gvk, of) = input.kind();
    let (current, patch) = (input.object(&gvk, of), odd_object(input, &gvk, of));
    let Ok(merged) = strategic::apply(&current, &patch, of) else { return };
    let named: Vec<&String> = patch.as_object().into_iter().flat_map(Map::keys).collect();
    for field in &of.fields {
        if !named.iter().any(|name| *name == field.name || name.starts_with('$')) {
            assert_eq!(merged[field.name], current[field.name]);
        }
    }
    refused_or_storable(&gvk, merged);
}

/// Force knows no conflict, whoever has just applied has none with anybody, and managers are read as they were written.
pub fn apply(input: &mut Input) {
    let (gvk, of) = input.kind();
    let (version, versions) = (gvk.api_version(), OneVersion(Shape::Message(of)));
    let (mut live, mut managed) = (ownership::nothing(versions.0), Managed::default());
    let time = Time::parse("2026-01-01T00:00:00Z").expect("it is a time");
    for _ in 0..=input.below(4) {
        let manager = *input.pick(&["a", "b", "kubectl"]);
        let write = Write { manager, api_version: &version, subresource: "", time, door: Filter::All };
        let config = odd_object(input, &gvk, of);
        let applied = match ownership::apply(&live, &config, managed.clone(), &write, true, &versions) {
            Ok(applied) => applied,
            Err(ApplyError::Conflicts(conflicts)) => panic!("forced: {conflicts}"),
            Err(_) => continue,
        };
        let merged = applied.object.unwrap_or_else(|| live.clone());
        let written = applied.managed.write();
        assert_eq!(Managed::read(written.as_ref()).expect("it was written here").write(), written);
        let Ok(mut typed) = codec::json::check(Value::Object(merged.clone()), Some(of), FieldValidation::Ignore) else {
            continue;
        };
        if config.is_object() && !has_hollow(&config) {
            ownership::apply(&merged, &config, applied.managed.clone(), &write, false, &versions)
                .expect("applied again");
        }
        codec::canonicalize(of, &mut typed.value).expect("what was checked has a normal form");
        (live, managed) = (typed.value.as_object().cloned().unwrap_or_default(), applied.managed);
    }
}

/// Null and empty collections may be pruned by the apply that names them, as upstream's are.
fn has_hollow(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.is_empty() || fields.values().any(has_hollow),
        Value::Array(items) => items.is_empty() || items.iter().any(has_hollow),
        other => other.is_null(),
    }
}

struct OneVersion(Shape<'static>);

impl Versions for OneVersion {
    fn shape(&self, _api_version: &str) -> Option<Shape<'_>> {
        Some(self.0)
    }

    fn convert(&self, object: &Map<String, Value>, _from: &str, _to: &str) -> Option<Map<String, Value>> {
        Some(object.clone())
    }
}

/// An object of the kind with some nulls, values of other types and directives in it.
fn odd_object(input: &mut Input, gvk: &Gvk, of: &'static Type) -> Value {
    let mut object = input.object(gvk, of);
    for _ in 0..input.below(4) {
        let own = object.pointer(&input.pointer(&object)).cloned().unwrap_or_default();
        let value =
            input.pick(&[Value::Null, own, json!("delete"), json!("replace"), json!(["name"]), json!(1)]).clone();
        let pointer = input.pointer(&object);
        let (parent, name) = pointer.rsplit_once('/').unwrap_or_default();
        let directives =
            ["$patch", "$retainKeys", &format!("$setElementOrder/{name}"), &format!("$deleteFromPrimitiveList/{name}")];
        match object.pointer_mut(parent) {
            Some(Value::Object(fields)) => {
                fields.insert(directives.get(input.below(8)).unwrap_or(&name).to_string(), value);
            }
            Some(Value::Array(items)) => items.push(value),
            _ => {}
        }
    }
    object
}

fn refused_or_storable(gvk: &Gvk, patched: Value) {
    if let Ok(checked) = codec::json::check(patched, schema::for_gvk(gvk), FieldValidation::Warn) {
        storable(gvk, checked.value);
    }
}
