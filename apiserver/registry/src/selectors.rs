//! Labels and label selectors inside objects.

use quorate_api::object::StringMap;
use quorate_api::selector::LabelSelector;
use quorate_api::validate;
use serde_json::Value;

use super::rules::{At, Errors};

/// A map of labels: qualified names to label values.
pub(crate) fn labels(at: &At<'_>, errors: &mut Errors) {
    errors.extend(validate::labels(StringMap::new(at.value()), at.path()));
}

/// A `LabelSelector`; an absent one is fine.
pub(crate) fn label_selector(at: &At<'_>, errors: &mut Errors) {
    errors.extend(validate::label_selector(at.value(), at.path()));
}

/// The key of a label.
pub(crate) fn label_name(at: &At<'_>, errors: &mut Errors) {
    errors.invalid_each(at, validate::qualified_name(at.text()));
}

pub(crate) fn label_values(values: &At<'_>, errors: &mut Errors) {
    for value in values.items() {
        errors.invalid_each(&value, validate::label_value(value.text()));
    }
}

/// Whether a selector object matches a map of labels; an invalid one is judged elsewhere and matches.
pub(crate) fn matches(selector: &Value, labels: Option<&Value>) -> bool {
    LabelSelector::from_json(Some(selector)).map_or(true, |selector| selector.matches(&StringMap::new(labels)))
}

/// Whether the selector selects nothing in particular.
pub(crate) fn is_empty_selector(at: &At<'_>) -> bool {
    at.field("matchLabels").is_empty() && at.field("matchExpressions").is_empty()
}
