//! Rules for names that several groups share.

use quorate_api::object::Object;
use quorate_api::validate as names;

use super::rules::{At, Errors};

/// For kinds whose name depends on their spec; `check` is as a strategy's `validate_name`.
pub(super) fn own_name(object: &Object, check: impl Fn(&str, bool) -> Vec<String>, errors: &mut Errors) {
    for (field, prefix) in [("generateName", true), ("name", false)] {
        let name = At::top(object, "metadata").field(field);
        if !name.is_empty() {
            errors.invalid_each(&name, check(name.text(), prefix));
        }
    }
}

/// One error for all that `check` finds in `text`. Answers whether it found nothing.
pub(super) fn in_one(at: &At<'_>, text: &str, check: fn(&str) -> Vec<String>, errors: &mut Errors) -> bool {
    let messages = check(text);
    if !messages.is_empty() {
        errors.invalid_value(at, text, messages.join(","));
    }
    messages.is_empty()
}

pub(super) fn kind_name(at: &At<'_>, errors: &mut Errors) {
    let messages = names::dns1035_label(&at.text().to_lowercase());
    if !messages.is_empty() {
        errors.invalid(at, format!("may have mixed case, but should otherwise match: {}", messages.join(",")));
    }
}

pub(super) fn subdomain(at: &At<'_>, errors: &mut Errors) {
    errors.invalid_each(at, names::dns1123_subdomain(at.text()));
}

pub(super) fn dns_label(at: &At<'_>, errors: &mut Errors) {
    errors.invalid_each(at, names::dns1123_label(at.text()));
}
