//! PersistentVolumeClaim: a wish for storage, fixed once it is made, but for its size.

mod data_source;
mod update;

use jiff::Timestamp;

use quorate_api::object::Object;
use quorate_api::quantity::Quantity;
use quorate_api::validate as names;
use serde_json::{Value, json};

use super::super::defaulting::{default_text, default_value, ensure, with};
use super::pod_spec::{defaults, warnings};

use super::super::display::{AGE, NAME, UNSET, age, items_at, name, or, text, text_at, wide};
use super::super::rules::{At, Errors, NOT_POSITIVE};
use super::super::selectors;
use super::super::strategy::{Column, Strategy};
use super::pod_spec::resources::quantity;

pub(super) const ACCESS_MODES: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
pub(super) const VOLUME_MODES: &[&str] = &["Block", "Filesystem"];
pub const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    default: |claim| {
        let mut value = Value::Object(std::mem::take(claim.as_map_mut()));
        default_fields(&mut value);
        if let Value::Object(fields) = value {
            *claim.as_map_mut() = fields;
        }
    },
    prepare_update: |new, old| data_source::prepare(new, Some(old)),
    prepare_create: |claim| {
        data_source::prepare(claim, None);
        claim.as_map_mut().insert("status".to_owned(), json!({"phase": "Pending"}));
    },
    validate_create: |claim| Errors::of(claim, validate),
    validate_update: update::validate,
    validate_status: |new, _| Errors::of(new, update::status),
    warnings: |new, _| class_warning(new).into_iter().chain(spec_warnings(&At::top(new, "spec"))).collect(),
    columns: COLUMNS,
    cells,
    return_deleted_object: true,
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Status", "Whether it has a volume."),
    text("Volume", "The volume it has."),
    text("Capacity", "The volume's size."),
    text("Access Modes", "How the volume can be mounted."),
    text("StorageClass", "The kind of storage it asks for."),
    text("VolumeAttributesClass", "The volume's changeable attributes."),
    AGE,
    wide(text("VolumeMode", "Whether it is a file system or a block device.")),
];

fn cells(claim: &Object, now: Timestamp) -> Vec<Value> {
    let phase = if claim.is_deleting() { "Terminating" } else { text_at(claim, "/status/phase") };
    let volume = text_at(claim, "/spec/volumeName");
    let bound = !volume.is_empty();
    let capacity = if bound { or(text_at(claim, "/status/capacity/storage"), "0").to_owned() } else { String::new() };
    let modes = if bound { access_modes(claim, "/status/accessModes") } else { String::new() };
    vec![
        name(claim),
        Value::from(phase),
        Value::from(volume),
        Value::from(capacity),
        Value::from(modes),
        Value::from(class(claim)),
        Value::from(or(text_at(claim, "/spec/volumeAttributesClassName"), UNSET)),
        age(claim, now),
        Value::from(or(text_at(claim, "/spec/volumeMode"), UNSET)),
    ]
}

/// The class, from the annotation that came before the field.
pub fn class(object: &Object) -> String {
    let annotated = object.annotation(CLASS_ANNOTATION);
    annotated.unwrap_or_else(|| text_at(object, "/spec/storageClassName")).to_owned()
}

/// Access modes in short, each once, in a fixed order.
pub(super) fn access_modes(object: &Object, pointer: &str) -> String {
    let modes: Vec<&str> = items_at(object, pointer).iter().filter_map(Value::as_str).collect();
    let short =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    short.iter().filter(|(mode, _)| modes.contains(mode)).map(|(_, short)| *short).collect::<Vec<_>>().join(",")
}

/// Also for claims inside other objects.
pub(crate) fn default_fields(claim: &mut Value) {
    let Some(fields) = claim.as_object_mut() else { return };
    default_spec(ensure(fields, "spec"));
    defaults::amounts_in(ensure(fields, "status"), &["capacity", "allocatedResources"]);
    default_text(ensure(fields, "status"), "phase", "Pending");
}

pub(crate) fn validate_spec(spec: &At<'_>, errors: &mut Errors) {
    let modes = spec.field("accessModes");
    if modes.is_empty() {
        errors.required(&modes, "at least 1 access mode is required");
    }
    selectors::label_selector(&spec.field("selector"), errors);
    access_mode_list(&modes, errors);
    let storage = spec.field("resources").field("requests").key("storage");
    let at = storage.filed_under(&spec.field("resources").key("storage"));
    match quantity(&storage) {
        None => errors.required(&at, ""),
        Some(size) if size <= Quantity::zero() => errors.invalid(&at, NOT_POSITIVE),
        Some(_) => {}
    }
    class_name(&spec.field("storageClassName"), errors);
    errors.if_set_one_of(&spec.field("volumeMode"), VOLUME_MODES);
    data_source::validate(spec, errors);
    class_name(&spec.field("volumeAttributesClassName"), errors);
}

pub(super) fn access_mode_list(modes: &At<'_>, errors: &mut Errors) {
    for mode in modes.items() {
        errors.one_of(&mode.filed_under(modes), ACCESS_MODES);
    }
    let once_pod = modes.items().any(|mode| mode.text() == "ReadWriteOncePod");
    let other = modes.items().any(|mode| mode.text() != "ReadWriteOncePod" && ACCESS_MODES.contains(&mode.text()));
    if once_pod && other {
        errors.forbidden(modes, "may not use ReadWriteOncePod with other access modes");
    }
}

pub(super) fn default_spec(spec: &mut Value) {
    default_value(spec, "volumeMode", "Filesystem");
    with(spec, "resources", defaults::requirements);
}

fn validate(claim: &Object, errors: &mut Errors) {
    validate_spec(&At::top(claim, "spec"), errors);
}

/// The empty name asks for no class.
fn class_name(at: &At<'_>, errors: &mut Errors) {
    if !at.is_empty() {
        errors.invalid_each(at, names::dns1123_subdomain(at.text()));
    }
}

pub(super) fn size_not_negative(at: &At<'_>, errors: &mut Errors) {
    if let Some(size) = quantity(at).filter(Quantity::is_negative) {
        errors.invalid_value(at, size.value(), "must be a valid resource quantity");
    }
}

pub fn requested_size(claim: &Object) -> Quantity {
    quantity(&At::top(claim, "spec").field("resources").field("requests").key("storage")).unwrap_or_else(Quantity::zero)
}

pub(super) fn class_warning(object: &Object) -> Option<String> {
    let why = "deprecated since v1.8; use \"storageClassName\" attribute instead";
    object.annotation(CLASS_ANNOTATION).map(|_| format!("metadata.annotations[{CLASS_ANNOTATION}]: {why}"))
}

pub(crate) fn spec_warnings(spec: &At<'_>) -> Vec<String> {
    let sizes = ["requests", "limits"].map(|list| spec.field("resources").field(list).key("storage"));
    sizes.iter().filter_map(warnings::fraction).collect()
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::{check, row, stored, update_faults, with};
    use super::*;

    fn claim() -> Value {
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        })
    }

    #[test]
    fn a_claim_in_full() {
        let expected = with(&claim(), "/spec/volumeMode", json!("Filesystem"));
        assert_eq!(stored(&STRATEGY, claim()), with(&expected, "/status/phase", json!("Pending")));
    }

    #[test]
    fn claims_are_judged() {
        check(
            &STRATEGY,
            &claim(),
            &[
                (
                    "/spec/accessModes",
                    json!([]),
                    &["spec.accessModes: Required value: at least 1 access mode is required"],
                ),
                (
                    "/spec/accessModes",
                    json!(["ReadWriteOncePod", "ReadWriteOnce"]),
                    &["spec.accessModes: Forbidden: may not use ReadWriteOncePod with other access modes"],
                ),
                ("/spec/resources", json!({}), &["spec.resources[storage]: Required value"]),
                (
                    "/spec/resources/requests/storage",
                    json!("0"),
                    &["spec.resources[storage]: Invalid value: \"0\": must be greater than zero"],
                ),
            ],
        );
    }

    #[test]
    fn a_bound_claim_may_grow_and_nothing_else() {
        let bound =
            with(&stored(&STRATEGY, claim()), "/status", json!({"phase": "Bound", "capacity": {"storage": "1Gi"}}));
        let change = |pointer: &str, value: Value| update_faults(&STRATEGY, &bound, with(&bound, pointer, value));
        assert_eq!(change("/spec/resources/requests/storage", json!("2Gi")), [""; 0]);
        let shrunk = change("/spec/resources/requests/storage", json!("512Mi"));
        assert_eq!(shrunk, ["spec.resources.requests.storage: Forbidden: field can not be less than status.capacity"]);
        let moved = change("/spec/accessModes", json!(["ReadOnlyMany"]));
        assert!(moved[0].starts_with("spec: Forbidden: spec is immutable after creation except"), "{moved:?}");
    }

    #[test]
    fn a_row() {
        let bound = with(&stored(&STRATEGY, claim()), "/spec/volumeName", json!("pv1"));
        let status = json!({"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}});
        assert_eq!(
            row(&STRATEGY, with(&bound, "/status", status)),
            ["data", "Bound", "pv1", "1Gi", "RWO", "", "<unset>", "10m", "Filesystem"]
        );
    }
}
