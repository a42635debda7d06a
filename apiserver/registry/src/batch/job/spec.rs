//! The spec of a job, in a Job or in the template of a CronJob.

use quorate_api::object::Object;
use serde_json::Value;

use super::{policies, scheduling};
use crate::core::pod_spec::{defaults, template, warnings};
use crate::defaulting::{default_text, each, ensure, with};
use crate::formats;
use crate::rules::{At, Errors};

const NOT_NEGATIVE: [&str; 7] = [
    "parallelism",
    "completions",
    "activeDeadlineSeconds",
    "backoffLimit",
    "ttlSecondsAfterFinished",
    "backoffLimitPerIndex",
    "maxFailedIndexes",
];
const MAX_MANAGED_BY_BYTES: usize = 63;
/// Lists of indexes must fit the status: this bounds parallelism and failed indexes …
const MANY: i64 = 100_000;
/// … and this does where there are more than [`MANY`] completions.
const FEW: i64 = 10_000;
const NEEDS_INDEXES: &str = "requires indexed completion mode";
const UNTRACKABLE: &str = "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than \
                           10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail";

pub(super) fn is_indexed(spec: &At<'_>) -> bool {
    spec.field("completionMode").text() == "Indexed"
}

/// The defaults that a template gets too; the job's own come when the job does.
pub(crate) fn default_parts(spec: &mut Value) {
    let default_rule =
        |rule: &mut Value| each(rule, "onPodConditions", |pattern| default_text(pattern, "status", "True"));
    with(spec, "podFailurePolicy", |policy| each(policy, "rules", default_rule));
    if let Some(fields) = spec.as_object_mut() {
        defaults::template(ensure(fields, "template"));
    }
}

pub(crate) fn warn(new: &Object, old: Option<&Object>, spec: &At<'_>) -> Vec<String> {
    let mut all = warnings::workload(new, old, &spec.field("template"), true);
    let is_large = spec.field("completions").number() > MANY && spec.field("parallelism").number() > FEW;
    if is_indexed(spec) && is_large && old.is_none_or(|old| old.generation() != new.generation()) {
        let after_name = all.iter().take_while(|warning| warning.starts_with("metadata.name")).count();
        all.insert(after_name, format!("{}: {UNTRACKABLE}", spec.path()));
    }
    all.extend(scheduling::warning(spec));
    all
}

/// Everything but the selector.
pub(crate) fn validate(spec: &At<'_>, errors: &mut Errors) {
    for field in NOT_NEGATIVE {
        errors.not_negative(&spec.field(field));
    }
    let per_index = spec.field("backoffLimitPerIndex");
    if spec.field("maxFailedIndexes").is_set() && !per_index.is_set() {
        errors.required(&per_index, "when maxFailedIndexes is specified");
    }
    let manager = spec.field("managedBy");
    if manager.is_set() {
        formats::domain_prefixed_path(&manager, errors);
    }
    if manager.text().len() > MAX_MANAGED_BY_BYTES {
        errors.too_long(&manager, MAX_MANAGED_BY_BYTES);
    }
    completion_mode(spec, errors);
    scheduling::validate(spec, errors);
    policies::pod_failure(spec, errors);
    let success = spec.field("successPolicy");
    if success.is_set() && is_indexed(spec) {
        policies::success(&success, spec.field("completions").number(), errors);
    } else if success.is_set() {
        errors.invalid_as(&success, "batch.SuccessPolicy", NEEDS_INDEXES);
    }
    let has_failure_policy = spec.field("podFailurePolicy").is_set();
    let replacements: &[&str] = if has_failure_policy { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
    errors.if_set_one_of(&spec.field("podReplacementPolicy"), replacements);
    let pods = spec.field("template");
    template::validate(&pods, errors);
    let restart = pods.field("spec").field("restartPolicy");
    match restart.text() {
        "OnFailure" if has_failure_policy => {
            errors.invalid(&restart, "only \"Never\" is supported when podFailurePolicy is specified");
        }
        "" | "Always" => errors.required(&restart, "valid values: \"OnFailure\", \"Never\""),
        _ => errors.one_of(&restart, &["OnFailure", "Never"]),
    }
}

fn completion_mode(spec: &At<'_>, errors: &mut Errors) {
    let [mode, completions, parallelism, per_index, failed] =
        ["completionMode", "completions", "parallelism", "backoffLimitPerIndex", "maxFailedIndexes"]
            .map(|field| spec.field(field));
    if !mode.is_set() || mode.text() == "NonIndexed" {
        return [per_index, failed]
            .iter()
            .filter(|field| field.is_set())
            .for_each(|field| errors.invalid(field, NEEDS_INDEXES));
    }
    if !is_indexed(spec) {
        return errors.not_supported(&mode, &["NonIndexed", "Indexed"]);
    }
    if !completions.is_set() {
        errors.required(&completions, "when completion mode is Indexed");
    }
    at_most(&parallelism, MANY, " when completion mode is Indexed", errors);
    if completions.is_set() && failed.integer() > completions.integer() {
        errors.invalid(&failed, "must be less than or equal to completions");
    }
    at_most(&failed, MANY, "", errors);
    if completions.number() > MANY && per_index.is_set() {
        if !failed.is_set() {
            errors.required(&failed, &format!("must be specified when completions is above {MANY}"));
        }
        let when = format!(" when completions are above {MANY} and used with backoff limit per index");
        at_most(&parallelism, FEW, &when, errors);
        at_most(&failed, FEW, &when, errors);
    }
}

/// `remark` ends the message.
pub(super) fn at_most(at: &At<'_>, bound: i64, remark: &str, errors: &mut Errors) {
    if at.integer() > Some(bound) {
        errors.invalid(at, format!("must be less than or equal to {bound}{remark}"));
    }
}
