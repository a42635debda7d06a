//! The kinds of the admission registration group. CEL expressions are stored as given; they are not compiled.

pub(crate) mod binding;
mod json_path;
mod matching;
pub(crate) mod policy;
pub(crate) mod webhook;

use quorate_api::field::FieldError;
use quorate_api::object::Object;

use super::rules::{At, Errors};

const FAILURE_POLICIES: &[&str] = &["Fail", "Ignore"];
const MATCH_POLICIES: &[&str] = &["Equivalent", "Exact"];
const REINVOCATIONS: &[&str] = &["IfNeeded", "Never"];
const STATIC_SUFFIX: &str = ".static.k8s.io";

/// A kind's `errors`, and what holds for every new object of the group.
fn created(object: &Object, mut errors: Errors) -> Vec<FieldError> {
    if object.name().ends_with(STATIC_SUFFIX) {
        let detail = format!(
            "names ending with \"{STATIC_SUFFIX}\" are reserved for static manifest-based configurations and cannot \
             be managed via the API"
        );
        errors.invalid(&At::top(object, "metadata").field("name"), detail);
    }
    errors.into_vec()
}

/// A text must have more than white space. Answers whether it has.
fn need_words(at: &At<'_>, detail: &str, errors: &mut Errors) -> bool {
    let blank = at.text().trim().is_empty();
    if blank {
        errors.required(at, detail);
    }
    !blank
}
