//! IngressClass: which controller serves an ingress.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::Value;

use super::super::defaulting::{default_value, ensure, with};
use super::super::display::{AGE, NAME, NONE, age, text, text_at};
use super::super::rules::{At, Errors, IMMUTABLE};
use super::super::strategy::{Generation, Strategy};
use super::super::{formats, references};

const MAX_CONTROLLER_BYTES: usize = 250;
const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    default: |class| with(ensure(class.as_map_mut(), "spec"), "parameters", |at| default_value(at, "scope", "Cluster")),
    validate_create: |class| validate(class, None),
    validate_update: |new, old| validate(new, Some(old)),
    columns: &[NAME, text("Controller", "Who serves it."), text("Parameters", "How it serves."), AGE],
    cells: |class, now| {
        let controller = Value::from(text_at(class, "/spec/controller"));
        let mark = if class.annotation(IS_DEFAULT) == Some("true") { " (default)" } else { "" };
        vec![
            Value::from(format!("{}{mark}", class.name())),
            controller,
            Value::from(parameters(class)),
            age(class, now),
        ]
    },
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

fn parameters(class: &Object) -> String {
    let part = |field: &str| text_at(class, &format!("/spec/parameters/{field}"));
    if part("kind").is_empty() {
        return NONE.to_owned();
    }
    let group = if part("apiGroup").is_empty() { String::new() } else { format!(".{}", part("apiGroup")) };
    format!("{}{group}/{}", part("kind"), part("name"))
}

fn validate(class: &Object, old: Option<&Object>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let [controller, parameters] = ["controller", "parameters"].map(|field| At::top(class, "spec").field(field));
    if old.is_some_and(|old| text_at(old, "/spec/controller") != controller.text()) {
        errors.invalid_value(&controller, controller.text(), IMMUTABLE);
    }
    if controller.text().len() > MAX_CONTROLLER_BYTES {
        errors.too_long(&controller, MAX_CONTROLLER_BYTES);
    }
    formats::domain_prefixed_path(&controller, &mut errors);
    if parameters.is_set() {
        references::typed(&parameters, ["apiGroup", "kind"], &mut errors);
        let (scope, namespace) = (parameters.field("scope"), parameters.field("namespace"));
        match (scope.text(), namespace.is_set()) {
            ("Namespace", true) => errors.invalid_each(&namespace, names::dns1123_label(namespace.text())),
            ("Namespace", false) => errors.required(&namespace, "`parameters.scope` is set to 'Namespace'"),
            ("Cluster", true) => errors.forbidden(&namespace, "`parameters.scope` is set to 'Cluster'"),
            _ => errors.one_of(&scope, &["Cluster", "Namespace"]),
        }
    }
    errors.into_vec()
}
