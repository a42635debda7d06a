//! DeviceClass: which devices are of a kind, and how they are configured.

use std::sync::LazyLock;

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_cel::{CALL_COST_MAX, CompileError, Environment, Type};

use super::limits;
use crate::display::{NAME_AND_AGE, name_and_age};
use crate::lists::bounded;
use crate::rules::{At, Errors};
use crate::strategy::{Generation, Strategy};

const MAX_EXPRESSION: usize = 10 * 1024;

static SELECTOR_ENVIRONMENT: LazyLock<Environment> =
    LazyLock::new(|| Environment::new().for_new_expressions().device_selectors());
const MAX_DRIVER_DATA: usize = 10 * 1024;

pub(crate) static STRATEGY: Strategy = Strategy {
    compiles: true,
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
        if errors.need(&cel) {
            expression(&cel.field("expression"), errors);
        }
    }
}

fn expression(at: &At<'_>, errors: &mut Errors) {
    if at.text().len() > MAX_EXPRESSION {
        return errors.too_long(at, MAX_EXPRESSION);
    }
    match SELECTOR_ENVIRONMENT.compile(at.text()) {
        Err(why @ CompileError::Check(_)) => errors.invalid(at, why.to_string()),
        Err(why) => errors.internal(at, &why),
        Ok(program) if !matches!(program.result(), Type::Bool | Type::Dyn) => {
            errors.invalid(at, format!("must evaluate to bool or the unknown type, not {}", program.result()));
        }
        Ok(program) if program.max_cost() > CALL_COST_MAX => errors.forbidden(at, "too complex, exceeds cost limit"),
        Ok(_) => {}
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
