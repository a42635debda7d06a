//! DeviceTaintRule, and the taints and tolerations of the other kinds.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::time::Time;
use quorate_api::validate as names;
use serde_json::{Value, json};

use super::limits;
use super::names::pool_name;
use crate::conditions;
use crate::core::pod_spec::volume_sources::csi_driver_name;
use crate::defaulting::{default_text, default_value, each, ensure, with};
use crate::display::{AGE, NAME, age, name, since, text, text_at};
use crate::keep::keep_metadata;
use crate::naming::dns_label;
use crate::rules::{At, Errors};
use crate::selectors::label_name;
use crate::strategy::{Generation, Strategy};

pub(crate) static RULE: Strategy = Strategy {
    default_times: |rule, now| with(ensure(rule.as_map_mut(), "spec"), "taint", |taint| default_time(taint, now)),
    validate_create: validate_rule,
    validate_update: |new, _| validate_rule(new),
    prepare_status: keep_metadata,
    validate_status: |new, _| {
        let mut errors = Errors::default();
        let list = At::top(new, "status").field("conditions");
        conditions::validate(&list, &mut errors);
        if list.len() > limits::CONDITIONS {
            errors.too_many(&list, limits::CONDITIONS);
        }
        errors.into_vec()
    },
    subresources_have_tables: false,
    columns: &[
        NAME,
        text("Key", "The taint's key."),
        text("Value", "The taint's value."),
        text("Effect", "What becomes of claims that do not tolerate it."),
        text("TimeAdded", "Since when it has this effect."),
        AGE,
    ],
    cells: |rule, now| {
        vec![
            name(rule),
            Value::from(text_at(rule, "/spec/taint/key")),
            Value::from(text_at(rule, "/spec/taint/value")),
            Value::from(text_at(rule, "/spec/taint/effect")),
            Value::from(since(rule.get("/spec/taint/timeAdded"), now)),
            age(rule, now),
        ]
    },
    generation: Generation::OnSpecChange,
    allow_unconditional_update: false,
    ..Strategy::DEFAULT
};

fn validate_rule(rule: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(rule, "spec");
    let checks: [fn(&At<'_>, &mut Errors); 3] = [csi_driver_name, pool_name, dns_label];
    for (field, check) in ["driver", "pool", "device"].into_iter().zip(checks) {
        let selected = spec.field("deviceSelector").field(field);
        if selected.is_set() {
            check(&selected, &mut errors);
        }
    }
    validate(&spec.field("taint"), &mut errors);
    errors.into_vec()
}

pub(super) fn default_time(taint: &mut Value, now: Time) {
    default_value(taint, "timeAdded", json!(now));
}

pub(super) fn validate(taint: &At<'_>, errors: &mut Errors) {
    label_name(&taint.field("key"), errors);
    let value = taint.field("value");
    errors.invalid_each(&value, names::label_value(value.text()));
}

pub(super) fn default_tolerations(owner: &mut Value) {
    each(owner, "tolerations", |toleration| default_text(toleration, "operator", "Equal"));
}

pub(super) fn tolerations(owner: &At<'_>, errors: &mut Errors) {
    for toleration in owner.field("tolerations").items() {
        let value = toleration.field("value");
        match toleration.field("operator").text() {
            "Exists" if !value.is_empty() => errors.invalid(&value, "must be empty for operator `Exists`"),
            "Equal" => errors.invalid_each(&value, names::label_value(value.text())),
            _ => {}
        }
    }
}
