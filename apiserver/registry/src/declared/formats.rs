//! Formats and unions of declarative validation. Their messages differ a little from the older ones of the same names.

use quorate_api::field::FieldError;
use quorate_api::validate as names;

use crate::devices::names::{MAX_DRIVER, MAX_POOL, identifier};
use crate::rules::{At, Errors};

/// These rules count lengths in bytes, and say so.
fn in_bytes(messages: Vec<String>) -> impl Iterator<Item = String> {
    messages.into_iter().map(|message| match message.strip_suffix(" characters") {
        Some(limit) => format!("{limit} bytes"),
        None => message,
    })
}

pub(crate) fn short_name(at: &At<'_>, errors: &mut Errors) {
    errors.invalid_each(at, in_bytes(names::dns1123_label(at.text())));
}

pub(crate) fn long_name(at: &At<'_>, errors: &mut Errors) {
    long_part(at, at.text(), "", errors);
}

fn long_part(at: &At<'_>, part: &str, prefix: &str, errors: &mut Errors) {
    for message in in_bytes(names::dns1123_subdomain(part)) {
        errors.invalid_value(at, part, format!("{prefix}{message}"));
    }
}

pub(crate) fn driver_name(at: &At<'_>, errors: &mut Errors) {
    let caseless = |message: String| {
        message.replace("a lowercase RFC", "an RFC").replace("lower case ", "").replace("'example.", "'Example.")
    };
    errors.invalid_each(at, in_bytes(names::dns1123_subdomain(&at.text().to_ascii_lowercase())).map(caseless));
    if at.text().chars().count() > MAX_DRIVER {
        errors.push(FieldError::too_long_characters(at.path(), MAX_DRIVER));
    }
}

pub(crate) fn uuid(at: &At<'_>, errors: &mut Errors) {
    let grouped = at.text().split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    if !grouped || !at.text().bytes().all(|byte| matches!(byte, b'-' | b'0'..=b'9' | b'a'..=b'f')) {
        errors.invalid(at, "must be a lowercase UUID in 8-4-4-4-12 format");
    }
}

pub(crate) fn pool_name(at: &At<'_>, errors: &mut Errors) {
    if at.text().len() > MAX_POOL {
        errors.too_long(at, MAX_POOL);
    }
    for (index, part) in at.text().split('/').enumerate() {
        match part {
            "" => errors.invalid(at, format!("segment {index}: must not be empty")),
            _ => long_part(at, part, &format!("segment {index}: "), errors),
        }
    }
}

pub(crate) fn extended_resource(at: &At<'_>, errors: &mut Errors) {
    let name = at.text();
    for (wrong, why) in [
        (!name.contains('/'), "a name must be a domain-prefixed path, such as 'example.com/my-prop'"),
        (name.contains("kubernetes.io/"), "must not have \"kubernetes.io/\" domain"),
        (name.starts_with("requests."), "must not have \"requests.\" prefix"),
    ] {
        if wrong {
            errors.invalid(at, why);
        }
    }
    // A quota must be able to name it.
    errors.invalid_each(at, names::label_key(&format!("requests.{name}")));
}

/// `DOMAIN/NAME` of a device's attribute.
pub(crate) fn full_attribute(at: &At<'_>, errors: &mut Errors) {
    let Some((domain, name)) = at.text().split_once('/') else {
        identifier(at, at.text(), errors);
        return errors.invalid(at, "a fully qualified name must be a domain and a name separated by a slash");
    };
    if name.contains('/') {
        return;
    }
    if domain.len() > MAX_DRIVER {
        errors.too_long(at, MAX_DRIVER);
    }
    match domain {
        "" => errors.invalid_value(at, "", "prefix must not be empty"),
        _ => long_part(at, domain, "prefix: ", errors),
    }
    match name {
        "" => errors.invalid_value(at, "", "name must not be empty"),
        _ => identifier(at, name, errors),
    }
}

pub(crate) fn one_attribute_value(at: &At<'_>, errors: &mut Errors) {
    const MEMBERS: [&str; 8] = ["int", "bool", "string", "version", "ints", "bools", "strings", "versions"];
    let set: Vec<&str> = MEMBERS.into_iter().filter(|member| at.field(member).is_set()).collect();
    let (value, how_many) = match set.len() {
        0 => (String::new(), "one"),
        1 => return,
        _ => (format!("{{{}}}", set.join(", ")), "exactly one"),
    };
    errors.invalid_value(at, value, format!("must specify {how_many} of: `{}`", MEMBERS.join("`, `")));
}

pub(crate) fn one_verdict(conditions: &At<'_>, errors: &mut Errors) {
    const VERDICTS: [&str; 2] = ["Approved", "Denied"];
    if VERDICTS.iter().all(|verdict| conditions.items().any(|item| item.field("type").text() == *verdict)) {
        let members = VERDICTS.map(|verdict| format!("conditions[{{\"type\": \"{verdict}\"}}]"));
        let detail = format!("must specify at most one of: `{}`", members.join("`, `"));
        errors.invalid_value(conditions, format!("{{{}}}", members.join(", ")), detail);
    }
}
