//! The kinds of the flowcontrol group: which requests wait in which queue.

pub mod defaults;
mod level;
mod schema;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::flowcontrol::v1;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use serde_json::Value;

use super::defaulting::{default_number, default_value, ensure, with};
use super::display::{AGE, NAME, NONE, age, field, items_at, name, number_at, or, text, text_at};
use super::keep::keep_metadata;
use super::rules::{At, Errors};
use super::strategy::{Generation, Strategy};
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] =
    &[Kind::of::<v1::FlowSchema>(&FLOW_SCHEMA), Kind::of::<v1::PriorityLevelConfiguration>(&PRIORITY_LEVEL)];

const PRECEDENCE: i64 = 1000;
const SHARES: i64 = 30;

pub(crate) static FLOW_SCHEMA: Strategy = Strategy {
    rechecks_prefix: true,
    default: |schema| default_number(ensure(schema.as_map_mut(), "spec"), "matchingPrecedence", PRECEDENCE),
    validate_create: schema::validate,
    validate_update: |new, _| schema::validate(new),
    prepare_status: keep_metadata,
    validate_status,
    columns: &[
        NAME,
        text("PriorityLevel", "The level its requests belong to."),
        text("MatchingPrecedence", "Lower ones are looked at first."),
        text("DistinguisherMethod", "How its requests fall into flows."),
        AGE,
        text("MissingPL", "Whether its level is missing."),
    ],
    cells: schema_cells,
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

fn validate_status(new: &Object, _old: &Object) -> Vec<FieldError> {
    let (mut errors, mut seen) = (Errors::default(), BTreeSet::new());
    for kind in At::top(new, "status").field("conditions").items().map(|condition| condition.field("type")) {
        if !seen.insert(kind.text()) {
            errors.duplicate_value(&kind, kind.text());
        }
        errors.need(&kind);
    }
    errors.into_vec()
}

/// The spec that `object` must have, if it has the name of a mandatory one among `defaults`.
fn fixed_spec<'a>(object: &Object, defaults: &'a [Value]) -> Option<&'a Value> {
    let found = defaults.iter().find(|default| defaults::name(default) == object.name());
    found.filter(|_| defaults::is_mandatory(object.name())).map(|default| &default["spec"])
}

fn schema_cells(schema: &Object, now: Timestamp) -> Vec<Value> {
    let conditions = items_at(schema, "/status/conditions");
    let dangling = conditions.iter().find(|c| field(c, "type") == "Dangling").map_or("?", |c| field(c, "status"));
    vec![
        name(schema),
        Value::from(text_at(schema, "/spec/priorityLevelConfiguration/name")),
        Value::from(number_at(schema, "/spec/matchingPrecedence")),
        Value::from(or(text_at(schema, "/spec/distinguisherMethod/type"), NONE)),
        age(schema, now),
        Value::from(dangling),
    ]
}

pub(crate) static PRIORITY_LEVEL: Strategy = Strategy {
    rechecks_prefix: true,
    default: default_level,
    validate_create: level::validate,
    validate_update: |new, _| level::validate(new),
    prepare_status: keep_metadata,
    validate_status,
    columns: &[
        NAME,
        text("Type", "Whether its requests are limited."),
        text("NominalConcurrencyShares", "Its part of the server."),
        text("Queues", "How many queues it has."),
        text("HandSize", "How many queues a flow may use."),
        text("QueueLengthLimit", "How long a queue may grow."),
        AGE,
    ],
    cells: level_cells,
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

fn default_level(level: &mut Object) {
    let spec = ensure(level.as_map_mut(), "spec");
    with(spec, "exempt", |exempt| {
        default_value(exempt, "nominalConcurrencyShares", 0);
        default_value(exempt, "lendablePercent", 0);
    });
    with(spec, "limited", |limited| {
        default_value(limited, "nominalConcurrencyShares", SHARES);
        default_value(limited, "lendablePercent", 0);
        with(limited, "limitResponse", |response| {
            with(response, "queuing", |queuing| {
                for (name, value) in [("queues", 64), ("handSize", 8), ("queueLengthLimit", 50)] {
                    default_number(queuing, name, value);
                }
            });
        });
    });
}

fn level_cells(level: &Object, now: Timestamp) -> Vec<Value> {
    let limited =
        |pointer: &str| level.get(&format!("/spec/limited/{pointer}")).cloned().unwrap_or_else(|| NONE.into());
    vec![
        name(level),
        Value::from(text_at(level, "/spec/type")),
        limited("nominalConcurrencyShares"),
        limited("limitResponse/queuing/queues"),
        limited("limitResponse/queuing/handSize"),
        limited("limitResponse/queuing/queueLengthLimit"),
        age(level, now),
    ]
}
