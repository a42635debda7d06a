//! `ComponentStatus`: a list that clients of old look at. Nothing of it is stored: see `components.rs`.

use jiff::Timestamp;
use quorate_api::object::Object;
use serde_json::Value;

use super::super::display::{NAME, text, text_at};
use super::super::strategy::{Column, Strategy};

pub(crate) static STRATEGY: Strategy = Strategy {
    deprecated: Some("v1 ComponentStatus is deprecated in v1.19+"),
    columns: COLUMNS,
    cells,
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Status", "Whether the component is healthy."),
    text("Message", "What its check said."),
    text("Error", "Why it could not be checked."),
];

fn cells(component: &Object, _now: Timestamp) -> Vec<Value> {
    let [status, message, error] =
        ["status", "message", "error"].map(|field| text_at(component, &format!("/conditions/0/{field}")));
    [component.name(), if status == "True" { "Healthy" } else { "Unhealthy" }, message, error].map(Value::from).into()
}
