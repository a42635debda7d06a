//! ControllerRevision: a controller's memory of one of its templates.

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use serde_json::Value;

use super::super::display::{AGE, NAME, NONE, age, name, number_at, text};
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Strategy};

pub(crate) static STRATEGY: Strategy =
    Strategy { rechecks_prefix: true, validate_create, validate_update, columns: COLUMNS, cells, ..Strategy::DEFAULT };

const COLUMNS: &[Column] =
    &[NAME, text("Controller", "Whose revision it is."), text("Revision", "Its number; higher is newer."), AGE];

fn cells(revision: &Object, now: Timestamp) -> Vec<Value> {
    let controller = revision.controller_owner().map_or_else(
        || NONE.to_owned(),
        |owner| {
            let group = owner.api_version.split_once('/').map_or("", |(group, _)| group);
            let dot = if group.is_empty() { "" } else { "." };
            format!("{}{dot}{group}/{}", owner.kind.to_lowercase(), owner.name)
        },
    );
    vec![name(revision), Value::from(controller), Value::from(number_at(revision, "/revision")), age(revision, now)]
}

fn validate_create(revision: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    errors.not_negative(&At::top(revision, "revision"));
    let data = At::top(revision, "data");
    match data.value() {
        Some(Value::Object(_)) => {}
        Some(_) => errors.required(&data, "data must be a valid JSON object"),
        None => errors.required(&data, "data is mandatory"),
    }
    errors.into_vec()
}

fn validate_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    errors.not_negative(&At::top(new, "revision"));
    errors.immutable(&At::top(new, "data"), &At::top(old, "data"));
    errors.into_vec()
}
