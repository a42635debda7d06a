//! What a HorizontalPodAutoscaler must satisfy. The lower bounds of the replicas are declared rules.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;

use crate::core::pod_spec::resources::{container_resource_name, quantity};
use crate::references::path_segments;
use crate::rules::{At, Errors, NEGATIVE, NOT_POSITIVE};

const MAX_WINDOW_SECONDS: i64 = 3600;
const MAX_PERIOD_SECONDS: i64 = 1800;
const TYPES: &[&str] = &["ContainerResource", "External", "Object", "Pods", "Resource"];

/// A type of metric.
pub(super) struct Source {
    pub(super) kind: &'static str,
    /// The field of a metric that describes it.
    pub(super) member: &'static str,
    /// The target must have one of these; the first is the one that is asked for.
    targets: &'static [&'static str],
    if_none: &'static str,
    /// Set where only one is allowed.
    if_both: Option<&'static str>,
}

const RESOURCE: Source = Source {
    kind: "Resource",
    member: "resource",
    targets: &["averageUtilization", "averageValue"],
    if_none: "must set either a target raw value or a target utilization",
    if_both: Some("may not set both a target raw value and a target utilization"),
};

/// Of several that a metric has, the first in this order is validated.
pub(super) static SOURCES: [Source; 5] = [
    Source {
        kind: "Object",
        member: "object",
        targets: &["averageValue", "value"],
        if_none: "must set either a target value or averageValue",
        if_both: None,
    },
    Source {
        kind: "External",
        member: "external",
        targets: &["averageValue", "value"],
        if_none: "must set either a target value for metric or a per-pod target",
        if_both: Some("may not set both a target value for metric and a per-pod target"),
    },
    Source {
        kind: "Pods",
        member: "pods",
        targets: &["averageValue"],
        if_none: "must specify a positive target averageValue",
        if_both: None,
    },
    RESOURCE,
    Source { kind: "ContainerResource", member: "containerResource", ..RESOURCE },
];

pub(super) fn validate(scaler: &Object, old: Option<&Object>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (spec, before) = (At::top(scaler, "spec"), old.map_or_else(At::nowhere, |old| At::top(old, "spec")));
    let [least, most, target, metrics] =
        ["minReplicas", "maxReplicas", "scaleTargetRef", "metrics"].map(|field| spec.field(field));
    if most.number() < least.number() {
        errors.invalid_value(&most, most.number(), "must be greater than or equal to `minReplicas`");
    }
    path_segments(&target, ["kind", "name"], &mut errors);
    let is_kept =
        |field: &str| old.is_some() && before.field("scaleTargetRef").field(field).text() == target.field(field).text();
    if !(is_kept("apiVersion") && is_kept("kind")) {
        let needs_group = target.field("kind").text() != "ReplicationController";
        errors.invalid_each(&target.field("apiVersion"), version_fault(&target, needs_group));
    }
    let mut described = before.field("metrics").items().map(|metric| metric.field("object").field("describedObject"));
    let strict_versions = described.all(|object| version_fault(&object, false).is_none());
    for one in metrics.items() {
        metric(&one, strict_versions, &mut errors);
    }
    let needs_no_pods = |metric: At<'_>| matches!(metric.field("type").text(), "Object" | "External");
    if least.integer() == Some(0) && !metrics.items().any(needs_no_pods) {
        errors.forbidden(
            &metrics,
            "must specify at least one Object or External metric to support scaling to zero replicas",
        );
    }
    for rules in ["scaleUp", "scaleDown"].map(|direction| spec.field("behavior").field(direction)) {
        if rules.is_set() {
            scaling_rules(&rules, &mut errors);
        }
    }
    errors.into_vec()
}

fn version_fault(reference: &At<'_>, needs_group: bool) -> Option<String> {
    let text = reference.field("apiVersion").text();
    match text.split_once('/') {
        Some((_, version)) if version.contains('/') => Some(format!("unexpected GroupVersion string: {text}")),
        None | Some(("", _)) if needs_group => Some("apiVersion must specify API group".to_owned()),
        _ => None,
    }
}

fn metric(metric: &At<'_>, strict_versions: bool, errors: &mut Errors) {
    let kind = metric.field("type");
    specified(&kind, "metric source type", errors);
    errors.one_of(&kind, TYPES);
    let present: Vec<&Source> = SOURCES.iter().filter(|source| metric.field(source.member).is_set()).collect();
    if let Some(source) = present.first() {
        let at = metric.field(source.member);
        subject(source, &at, strict_versions, errors);
        target(source, &at.field("target"), errors);
    }
    let named = SOURCES.iter().find(|source| source.kind == kind.text()).map(|source| metric.field(source.member));
    if let Some(missing) = named.filter(|named| !named.is_set()) {
        errors.required(&missing, "must populate information for the given metric source");
    }
    for surplus in present.iter().filter(|source| present.len() > 1 && source.kind != kind.text()) {
        errors.forbidden(&metric.field(surplus.member), "must populate the given metric source only");
    }
}

/// What is measured.
fn subject(source: &Source, at: &At<'_>, strict_versions: bool, errors: &mut Errors) {
    let [name, container, object] = ["name", "container", "describedObject"].map(|field| at.field(field));
    if source.kind == "Object" {
        path_segments(&object, ["kind", "name"], errors);
        errors.invalid_each(&object.field("apiVersion"), version_fault(&object, false).filter(|_| strict_versions));
    }
    match source.kind {
        "Resource" => {
            specified(&name, "resource name", errors);
        }
        "ContainerResource" => {
            if specified(&name, "resource name", errors) {
                container_resource_name(name.text(), &name, errors);
            }
            if specified(&container, "container", errors) {
                errors.invalid_each(&container, names::dns1123_label(container.text()));
            }
        }
        _ => {
            let name = at.field("metric").field("name");
            if specified(&name, "metric name", errors) {
                errors.invalid_each(&name, names::name_is_path_segment(name.text(), false));
            }
        }
    }
}

fn target(source: &Source, at: &At<'_>, errors: &mut Errors) {
    let (kind, utilization) = (at.field("type"), at.field("averageUtilization"));
    specified(&kind, "metric target type", errors);
    if !matches!(kind.text(), "Utilization" | "Value" | "AverageValue") {
        errors.invalid_value(&kind, kind.text(), "must be either Utilization, Value, or AverageValue");
    }
    for amount in ["value", "averageValue"].map(|field| at.field(field)) {
        if quantity(&amount).is_some_and(|amount| amount.is_zero() || amount.is_negative()) {
            errors.invalid(&amount, "must be positive");
        }
    }
    if utilization.integer().is_some_and(|percent| percent < 1) {
        errors.invalid(&utilization, "must be greater than 0");
    }
    let given: Vec<At<'_>> = source.targets.iter().map(|field| at.field(field)).filter(At::is_set).collect();
    match (given.as_slice(), source.if_both) {
        ([], _) => errors.required(&at.field(source.targets[0]), source.if_none),
        ([_, second], Some(detail)) => errors.forbidden(second, detail),
        _ => {}
    }
}

fn specified(at: &At<'_>, what: &str, errors: &mut Errors) -> bool {
    if at.is_empty() {
        errors.required(at, &format!("must specify a {what}"));
    }
    !at.is_empty()
}

fn scaling_rules(rules: &At<'_>, errors: &mut Errors) {
    let [window, policies, tolerance] =
        ["stabilizationWindowSeconds", "policies", "tolerance"].map(|field| rules.field(field));
    if window.number() < 0 {
        errors.invalid(&window, "must be greater than or equal to zero");
    } else if window.number() > MAX_WINDOW_SECONDS {
        errors.invalid(&window, format!("must be less than or equal to {MAX_WINDOW_SECONDS}"));
    }
    errors.if_set_one_of(&rules.field("selectPolicy"), &["Disabled", "Max", "Min"]);
    if policies.is_empty() {
        errors.required(&policies, "must specify at least one Policy");
    }
    for policy in policies.items() {
        errors.one_of(&policy.field("type"), &["Percent", "Pods"]);
        let period = policy.field("periodSeconds");
        for number in [&policy.field("value"), &period].into_iter().filter(|number| number.number() <= 0) {
            errors.invalid_value(number, number.number(), NOT_POSITIVE);
        }
        if period.number() > MAX_PERIOD_SECONDS {
            errors.invalid(&period, format!("must be less than or equal to {MAX_PERIOD_SECONDS}"));
        }
    }
    if quantity(&tolerance).is_some_and(|tolerance| tolerance.is_negative()) {
        errors.invalid(&tolerance, NEGATIVE);
    }
}

pub(super) fn validate_status(scaler: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let status = At::top(scaler, "status");
    let generations = status.field("conditions").items().map(|condition| condition.field("observedGeneration"));
    for count in generations.chain(["currentReplicas", "desiredReplicas"].map(|field| status.field(field))) {
        errors.not_negative(&count);
    }
    errors.into_vec()
}
