//! Lists of the `Condition` type that the younger kinds share.

use super::lists::marked;
use super::rules::{At, Errors};
use super::selectors::label_name;

const MAX_REASON: usize = 1024;
const MAX_MESSAGE: usize = 32 * 1024;
const BAD_REASON: &str = "a condition reason must start with alphabetic character, optionally followed by a string of \
    alphanumeric characters or '_,:', and must end with an alphanumeric character or '_' (e.g. 'my_name',  or \
    'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex used for validation is \
    '[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?')";

pub(crate) fn validate(conditions: &At<'_>, errors: &mut Errors) {
    for (condition, again) in marked(conditions, |item| item.field("type").text()) {
        let [kind, status, generation, since, reason, message] =
            ["type", "status", "observedGeneration", "lastTransitionTime", "reason", "message"]
                .map(|name| condition.field(name));
        if again {
            errors.duplicate_value(&condition, kind.text());
        }
        if kind.is_empty() {
            errors.required(&kind, "is required");
        } else {
            label_name(&kind, errors);
        }
        errors.need_one_of(&status, &["False", "True", "Unknown"]);
        if generation.number() < 0 {
            errors.invalid(&generation, "must be greater than or equal to zero");
        }
        errors.need(&since);
        if errors.need(&reason) && !is_reason(reason.text()) {
            errors.invalid(&reason, BAD_REASON);
        }
        for (text, max) in [(reason, MAX_REASON), (message, MAX_MESSAGE)] {
            if text.text().len() > max {
                errors.too_long(&text, max);
            }
        }
    }
}

fn is_reason(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && !text.ends_with([',', ':'])
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "_,:".contains(letter))
}
