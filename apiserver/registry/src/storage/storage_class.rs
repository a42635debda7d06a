//! StorageClass and VolumeAttributesClass: kinds of storage.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::Value;

use super::super::core::pod_spec::warnings::old_label;
use super::super::defaulting::default_entry;
use super::super::display::{AGE, NAME, age, bool_at, or, text, text_at};
use super::super::lists::{map_bytes, repeated, texts};
use super::super::rules::{At, Errors};
use super::super::selectors::label_name;
use super::super::strategy::{Column, Strategy};

const DEFAULT_CLASS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
const MAX_PARAMETERS: usize = 512;
const MAX_PARAMETER_BYTES: usize = 256 * 1024;
const RECLAIM_POLICIES: &[&str] = &["Delete", "Retain"];
const BINDING_MODES: &[&str] = &["Immediate", "WaitForFirstConsumer"];

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    default: |class| {
        default_entry(class.as_map_mut(), "reclaimPolicy", "Delete");
        default_entry(class.as_map_mut(), "volumeBindingMode", "Immediate");
    },
    validate_create,
    validate_update: |new, _| validate_create(new),
    warnings: |class, _| {
        let terms = At::top(class, "allowedTopologies").items();
        let keys = terms.flat_map(|term| term.field("matchLabelExpressions").items()).map(|item| item.field("key"));
        keys.filter_map(|key| Some(format!("{}: {}", key.path(), old_label(key.text())?))).collect()
    },
    return_deleted_object: true,
    columns: COLUMNS,
    cells,
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Provisioner", "Who makes its volumes."),
    text("ReclaimPolicy", "What becomes of them when their claims go."),
    text("VolumeBindingMode", "When they are made."),
    text("AllowVolumeExpansion", "Whether they can grow."),
    AGE,
];

fn cells(class: &Object, now: Timestamp) -> Vec<Value> {
    vec![
        Value::from(shown_name(class, &DEFAULT_CLASS)),
        Value::from(text_at(class, "/provisioner")),
        Value::from(or(text_at(class, "/reclaimPolicy"), "Delete")),
        Value::from(or(text_at(class, "/volumeBindingMode"), "Immediate")),
        Value::from(bool_at(class, "/allowVolumeExpansion").unwrap_or_default()),
        age(class, now),
    ]
}

fn shown_name(class: &Object, annotations: &[&str]) -> String {
    let default = annotations.iter().any(|annotation| class.annotation(annotation) == Some("true"));
    if default { format!("{} (default)", class.name()) } else { class.name().to_owned() }
}

fn validate_create(class: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    driver_and_parameters(class, "provisioner", &mut errors);
    let policy = At::top(class, "reclaimPolicy");
    if !policy.is_empty() {
        errors.one_of(&policy, RECLAIM_POLICIES);
    }
    errors.one_of(&At::top(class, "volumeBindingMode"), BINDING_MODES);
    topologies(&At::top(class, "allowedTopologies"), &mut errors);
    errors.into_vec()
}

fn driver_and_parameters(class: &Object, driver: &str, errors: &mut Errors) {
    let (driver, parameters) = (At::top(class, driver), At::top(class, "parameters"));
    if errors.need(&driver) {
        let lower = driver.text().to_lowercase();
        errors.extend(names::invalid_each(driver.path(), &lower, names::qualified_name(&lower)));
    }
    if parameters.len() > MAX_PARAMETERS {
        return errors.too_long(&parameters, MAX_PARAMETERS);
    }
    if parameters.key("").is_set() {
        errors.invalid_value(&parameters, "", "field can not be empty.");
    }
    if map_bytes(&parameters) > MAX_PARAMETER_BYTES {
        errors.too_long(&parameters, MAX_PARAMETER_BYTES);
    }
}

fn topologies(terms: &At<'_>, errors: &mut Errors) {
    /// Upstream reports a term once for each equal one, which is quadratic.
    const MAX_REPORTS: usize = 8;
    // To upstream an empty term repeats every term.
    let mut seen = BTreeMap::from([(BTreeMap::new(), terms.len())]);
    for expressions in terms.items().map(|term| term.field("matchLabelExpressions")) {
        let mut term: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for expression in expressions.items() {
            let (key, values) = (expression.field("key"), expression.field("values"));
            errors.need(&values);
            repeated(&values, At::text).for_each(|value| errors.duplicate(&value));
            label_name(&key, errors);
            if term.insert(key.text(), texts(&values).collect()).is_some() {
                errors.duplicate(&key);
            }
        }
        let equal = seen.entry(term).or_default();
        (0..MAX_REPORTS.min(*equal)).for_each(|_| errors.duplicate_value(&expressions, ""));
        *equal += 1;
    }
}

fn validate_attributes(class: &Object, old: Option<&Object>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    for field in ["driverName", "parameters"] {
        if old.is_some_and(|old| At::top(old, field).value() != At::top(class, field).value()) {
            errors.forbidden(&At::top(class, field), format!("updates to {field} are forbidden."));
        }
    }
    driver_and_parameters(class, "driverName", &mut errors);
    let parameters = At::top(class, "parameters");
    if parameters.is_empty() {
        errors.required(&parameters, "must contain at least one key/value pair");
    }
    errors.into_vec()
}

pub(crate) static ATTRIBUTES: Strategy = Strategy {
    rechecks_prefix: true,
    validate_create: |class| validate_attributes(class, None),
    validate_update: |new, old| validate_attributes(new, Some(old)),
    return_deleted_object: true,
    columns: &[NAME, text("DriverName", "Whose attributes they are."), AGE],
    cells: |class, now| {
        let own = shown_name(class, &["volumeattributesclass.alpha.kubernetes.io/is-default-class"]);
        vec![Value::from(own), Value::from(text_at(class, "/driverName")), age(class, now)]
    },
    ..Strategy::DEFAULT
};
