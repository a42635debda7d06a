//! DeviceClass: which devices are of a kind, and how they are configured.

use quorate_api::field::FieldError;
use quorate_api::object::Object;

use super::limits;
use crate::registry::display::{NAME_AND_AGE, name_and_age};
use crate::registry::lists::bounded;
use crate::registry::rules::{At, Errors};
use crate::registry::strategy::{Generation, Strategy};

const MAX_EXPRESSION: usize = 10 * 1024;
const MAX_DRIVER_DATA: usize = 10 * 1024;

pub(crate) static STRATEGY: Strategy = Strategy {
    validate_create: validate,
    validate_update: |new, _| validate(new),
    // The rule for the name is declared.
    validate_name: |name, prefix| {
        if prefix { quorate_api::validate::name_is_path_segment(name, true) } else { Vec::new() }
    },
    columns: NAME_AND_AGE,
    cells: name_and_age,
    generation: Generation::OnSpecChange,
    return_deleted_object: true,
    ..Strategy::DEFAULT
};

fn validate(class: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(class, "spec");
    selectors(&spec.field("selectors"), &mut errors);
    for config in bounded(&spec.field("config"), limits::CONFIGS, &mut errors) {
        configuration(&config, &mut errors);
    }
    errors.into_vec()
}

pub(super) fn selectors(list: &At<'_>, errors: &mut Errors) {
    for cel in bounded(list, limits::SELECTORS, errors).map(|selector| selector.field("cel")) {
        if errors.need(&cel) && cel.field("expression").text().len() > MAX_EXPRESSION {
            errors.too_long(&cel.field("expression"), MAX_EXPRESSION);
        }
    }
}

pub(super) fn configuration(config: &At<'_>, errors: &mut Errors) {
    let opaque = config.field("opaque");
    if errors.need(&opaque) {
        driver_data(&opaque.field("parameters"), errors);
    }
}

/// An object that only a driver understands.
pub(super) fn driver_data(at: &At<'_>, errors: &mut Errors) {
    match at.value() {
        None => errors.required(at, ""),
        Some(data) if data.to_string().len() > MAX_DRIVER_DATA => errors.too_long(at, MAX_DRIVER_DATA),
        Some(data) if !data.is_object() => errors.invalid_value(at, "<value omitted>", "must be a valid JSON object"),
        Some(_) => {}
    }
}
