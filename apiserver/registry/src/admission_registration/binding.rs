//! Bindings of admission policies: where a policy applies, and with which parameters.

use jiff::Timestamp;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::Value;

use super::{created, matching};
use crate::defaulting::{ensure, with};
use crate::display::{AGE, NAME, UNSET, age, name, or, text, text_at};
use crate::lists::{contains, marked, texts};
use crate::naming::subdomain;
use crate::rules::{At, Errors};
use crate::selectors::label_selector;
use crate::strategy::{Generation, Strategy};

const EXCLUSIVE: &str = "name and selector are mutually exclusive";
const DENY_AND_WARN: &str = "must not contain both Deny and Warn (repeating the same validation failure information \
    in the API response and headers serves no purpose)";

pub(crate) static VALIDATING: Strategy = Strategy {
    rechecks_prefix: true,
    allow_unconditional_update: false,
    default: |binding| with(ensure(binding.as_map_mut(), "spec"), "matchResources", matching::default),
    validate_create: |new| created(new, validate(new)),
    validate_update: |new, _| validate(new).into_vec(),
    columns: &[NAME, text("PolicyName", "The policy it applies."), text("ParamRef", "Its parameters."), AGE],
    cells,
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

pub(crate) static MUTATING: Strategy = Strategy {
    rechecks_prefix: true,
    validate_create: |new| created(new, validate_mutating(new)),
    validate_update: |new, _| validate_mutating(new).into_vec(),
    ..VALIDATING
};

fn cells(binding: &Object, now: Timestamp) -> Vec<Value> {
    let reference = At::top(binding, "spec").field("paramRef");
    let parameters = match (reference.field("name").text(), reference.field("selector")) {
        ("", selector) if selector.is_set() => dumped(&selector),
        ("", _) => UNSET.to_owned(),
        (own, _) => format!("{}/{own}", or(reference.field("namespace").text(), "*")),
    };
    vec![name(binding), text_at(binding, "/spec/policyName").into(), parameters.into(), age(binding, now)]
}

/// This column shows a selector in Go's notation, not in that of queries.
fn dumped(selector: &At<'_>) -> String {
    let mut parts = vec!["&LabelSelector{MatchLabels:map[string]string{".to_owned()];
    parts.extend(selector.field("matchLabels").entries().map(|(key, value)| format!("{key}: {},", value.text())));
    parts.push("},MatchExpressions:[]LabelSelectorRequirement{".to_owned());
    for expression in selector.field("matchExpressions").items() {
        let (key, operator) = (expression.field("key").text(), expression.field("operator").text());
        let values = texts(&expression.field("values")).collect::<Vec<_>>().join(" ");
        parts.push(format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{values}],}},"));
    }
    parts.concat() + "},}"
}

fn validate_mutating(binding: &Object) -> Errors {
    let mut errors = validate(binding);
    matching::no_deletions(&At::top(binding, "spec").field("matchResources"), &mut errors);
    errors
}

fn validate(binding: &Object) -> Errors {
    let mut errors = Errors::default();
    let spec = At::top(binding, "spec");
    let [policy, reference, actions] = ["policyName", "paramRef", "validationActions"].map(|name| spec.field(name));
    if errors.need(&policy) {
        subdomain(&policy, &mut errors);
    }
    if reference.is_set() {
        parameters(&reference, &mut errors);
    }
    matching::match_resources(&spec.field("matchResources"), &mut errors);
    for (action, again) in marked(&actions, At::text) {
        errors.one_of(&action, &["Audit", "Deny", "Warn"]);
        if again {
            errors.duplicate(&action);
        }
    }
    if contains(&actions, "Deny") && contains(&actions, "Warn") {
        errors.invalid(&actions, DENY_AND_WARN);
    }
    errors
}

fn parameters(reference: &At<'_>, errors: &mut Errors) {
    let (name, selector) = (reference.field("name"), reference.field("selector"));
    errors.invalid_each(&name, names::name_is_path_segment(name.text(), false));
    match (name.is_set(), selector.is_set()) {
        (false, false) => errors.required(reference, "one of name or selector must be specified"),
        (true, true) => {
            errors.forbidden(&name, EXCLUSIVE);
            label_selector(&selector, errors);
            errors.forbidden(&selector, EXCLUSIVE);
        }
        _ => label_selector(&selector, errors),
    }
    errors.need_one_of(&reference.field("parameterNotFoundAction"), &["Deny", "Allow"]);
}
