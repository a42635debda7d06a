//! RuntimeClass: which runtime runs a pod.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use serde_json::Value;

use super::super::core::pod_spec::warnings::old_label;
use super::super::core::pod_spec::{overhead, tolerations};
use super::super::display::{AGE, NAME, age, name, text, text_at};
use super::super::lists::repeated;
use super::super::naming::dns_label;
use super::super::rules::{At, Errors};
use super::super::selectors::labels;
use super::super::strategy::Strategy;

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    allow_unconditional_update: false,
    validate_create: validate,
    validate_update: |new, _| validate(new),
    warnings: |class, _| {
        let selector = At::top(class, "scheduling").field("nodeSelector");
        selector.entries().filter_map(|(key, _)| Some(format!("{}: {}", selector.path(), old_label(key)?))).collect()
    },
    columns: &[NAME, text("Handler", "The runtime's name on the node."), AGE],
    cells: |class, now| vec![name(class), Value::from(text_at(class, "/handler")), age(class, now)],
    allow_create_on_update: true,
    ..Strategy::DEFAULT
};

fn validate(class: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let [handler, cost, scheduling] = ["handler", "overhead", "scheduling"].map(|name| At::top(class, name));
    if errors.need(&handler) {
        dns_label(&handler, &mut errors);
    }
    overhead(&cost.field("podFixed").filed_under(&cost), &mut errors);
    labels(&scheduling.field("nodeSelector"), &mut errors);
    let tolerated = scheduling.field("tolerations");
    tolerations(&tolerated, &mut errors);
    for item in repeated(&tolerated, |item| ["key", "operator", "value", "effect"].map(|name| item.field(name).text()))
    {
        errors.duplicate_as(&item, "core.Toleration");
    }
    errors.into_vec()
}
