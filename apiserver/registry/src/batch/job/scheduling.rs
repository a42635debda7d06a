//! `spec.scheduling` of a job: the PodGroup that the Job controller makes for its pods.

use serde_json::Value;

use crate::rules::{At, Errors, IMMUTABLE};
use crate::scheduling::pod_group::MAX_GANG;

fn gang<'a>(spec: &At<'a>) -> At<'a> {
    spec.field("scheduling").field("schedulingPolicy").field("gang")
}

/// `minCount` defaults to the parallelism, and cannot exceed it.
pub(super) fn validate(spec: &At<'_>, errors: &mut Errors) {
    let (gang, parallelism) = (gang(spec), spec.field("parallelism").integer().unwrap_or(1));
    let count = gang.field("minCount");
    if count.integer() > Some(parallelism) {
        errors.invalid(&count, format!("must not be greater than parallelism ({parallelism})"));
    } else if gang.is_set() && !count.is_set() && usize::try_from(parallelism).is_ok_and(|count| count > MAX_GANG) {
        errors.required(&count, &format!("when parallelism is above {MAX_GANG}, the size of the largest gang"));
    }
}

/// Only `minCount` may change.
pub(super) fn validate_update(spec: &At<'_>, before: &At<'_>, errors: &mut Errors) {
    let fixed = |spec: &At<'_>| {
        let mut scheduling = spec.field("scheduling").value().cloned().unwrap_or_default();
        if let Some(gang) = scheduling.pointer_mut("/schedulingPolicy/gang").and_then(Value::as_object_mut) {
            gang.remove("minCount");
        }
        scheduling
    };
    if fixed(spec) != fixed(before) {
        let why = format!("{IMMUTABLE}; only schedulingPolicy.gang.minCount may be updated");
        errors.invalid_value(&spec.field("scheduling"), Value::Null, why);
    }
}

pub(super) fn warning(spec: &At<'_>) -> Option<String> {
    let (scheduling, group) = (spec.field("scheduling"), spec.field("template").field("spec").field("schedulingGroup"));
    (scheduling.is_set() && group.is_set())
        .then(|| format!("{}: has no effect, because {} names a PodGroup", scheduling.path(), group.path()))
}
