//! References from one object to another, whose parts end up in URLs.

use quorate_api::validate as names;

use super::rules::{At, Errors};

/// Each of the fields is required and fit to be one segment of a path.
pub(crate) fn path_segments(reference: &At<'_>, fields: [&str; 2], errors: &mut Errors) {
    for part in fields.map(|field| reference.field(field)) {
        if errors.need(&part) {
            errors.invalid_each(&part, names::name_is_path_segment(part.text(), false));
        }
    }
}

/// A reference by an optional API group, a kind or resource, and a name; `fields` names the first two.
pub(crate) fn typed(reference: &At<'_>, [group, kind]: [&str; 2], errors: &mut Errors) {
    let group = reference.field(group);
    if group.is_set() {
        errors.invalid_each(&group, names::dns1123_subdomain(group.text()));
    }
    path_segments(reference, [kind, "name"], errors);
}
