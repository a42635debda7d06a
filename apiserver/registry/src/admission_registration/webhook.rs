//! MutatingWebhookConfiguration and ValidatingWebhookConfiguration: whom to ask about writes.

use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::Value;

use super::{FAILURE_POLICIES, MATCH_POLICIES, REINVOCATIONS, created, matching};
use crate::defaulting::{default_value, with};
use crate::display::{AGE, NAME, age, count_at, integer, name};
use crate::lists::{contains, marked, name_of, texts};
use crate::naming::in_one;
use crate::review::QUESTIONS;
use crate::rules::{At, Errors};
use crate::strategy::{Generation, Strategy};
use crate::webhook_client;

const TIMEOUT_SECONDS: i64 = 10;
const MAX_TIMEOUT_SECONDS: i64 = 30;
const SIDE_EFFECTS: &[&str] = &["None", "NoneOnDryRun"];

pub(crate) static VALIDATING: Strategy = Strategy {
    compiles: true,
    rechecks_prefix: true,
    allow_unconditional_update: false,
    default: |configuration| default(configuration, false),
    validate_create: |new| created(new, validate(new)),
    validate_update: |new, _| validate(new).into_vec(),
    warnings: |new, _| {
        let rules = At::top(new, "webhooks").items().flat_map(|webhook| webhook.field("rules").items());
        rules.flat_map(|rule| named_reviews(&rule)).collect()
    },
    columns: &[NAME, integer("Webhooks", "How many are asked."), AGE],
    cells: |configuration, now| {
        vec![name(configuration), Value::from(count_at(configuration, "/webhooks")), age(configuration, now)]
    },
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

pub(crate) static MUTATING: Strategy = Strategy { default: |configuration| default(configuration, true), ..VALIDATING };

fn default(configuration: &mut Object, mutating: bool) {
    let webhooks = configuration.as_map_mut().get_mut("webhooks").and_then(Value::as_array_mut);
    for webhook in webhooks.into_iter().flatten() {
        matching::default(webhook);
        default_value(webhook, "failurePolicy", "Fail");
        default_value(webhook, "timeoutSeconds", TIMEOUT_SECONDS);
        if mutating {
            default_value(webhook, "reinvocationPolicy", "Never");
        }
        with(webhook, "clientConfig", webhook_client::default);
    }
}

/// Warnings for the reviews that a rule names, in its order: no webhook is asked about those.
fn named_reviews(rule: &At<'_>) -> Vec<String> {
    const NO_EFFECT: &str = "is excluded from admission webhooks; this rule will have no effect";
    let (groups, resources) = (rule.field("apiGroups"), rule.field("resources"));
    let place = |list: &At<'_>, wanted: &str| texts(list).position(|name| name == wanted);
    let mut named: Vec<_> = QUESTIONS
        .iter()
        .filter(|_| !contains(&resources, "*"))
        .filter_map(|(group, plural, _)| Some((place(&groups, group)?, place(&resources, plural)?, group, plural)))
        .collect();
    named.sort_unstable();
    named.iter().map(|(_, _, group, plural)| format!("{}: {plural}.{group} {NO_EFFECT}", rule.path())).collect()
}

fn validate(configuration: &Object) -> Errors {
    let mut errors = Errors::default();
    for (webhook, again) in marked(&At::top(configuration, "webhooks"), name_of) {
        one(&webhook, &mut errors);
        if again && !name_of(&webhook).is_empty() {
            errors.duplicate(&webhook.field("name"));
        }
    }
    errors
}

fn one(webhook: &At<'_>, errors: &mut Errors) {
    let [own, effects, timeout] = ["name", "sideEffects", "timeoutSeconds"].map(|name| webhook.field(name));
    if errors.need(&own)
        && in_one(&own, own.text(), names::dns1123_subdomain, errors)
        && own.text().split('.').count() < 3
    {
        errors.invalid(&own, "should be a domain with at least three segments separated by dots");
    }
    matching::rules(&webhook.field("rules"), errors);
    errors.if_set_one_of(&webhook.field("failurePolicy"), FAILURE_POLICIES);
    errors.if_set_one_of(&webhook.field("matchPolicy"), MATCH_POLICIES);
    if !effects.is_set() {
        errors.required(&effects, &format!("must specify one of {}", SIDE_EFFECTS.join(", ")));
    }
    errors.if_set_one_of(&effects, SIDE_EFFECTS);
    if !(1..=MAX_TIMEOUT_SECONDS).contains(&timeout.number()) {
        errors.invalid(&timeout, format!("the timeout value must be between 1 and {MAX_TIMEOUT_SECONDS} seconds"));
    }
    matching::selectors(webhook, errors);
    errors.if_set_one_of(&webhook.field("reinvocationPolicy"), REINVOCATIONS);
    webhook_client::validate(&webhook.field("clientConfig"), errors);
    matching::conditions(webhook, errors);
    webhook_client::review_versions(
        &webhook.field("admissionReviewVersions"),
        "must specify one of v1, v1beta1",
        errors,
    );
}
