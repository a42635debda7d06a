//! Names of pools, attributes and binding conditions, and versions.

use std::collections::BTreeSet;

use quorate_api::validate as names;
use serde_json::Value;

use super::limits;
use crate::core::pod_spec::volume_sources::csi_driver_name;
use crate::lists::{bounded, marked, repeated, texts};
use crate::rules::{At, Errors};
use crate::selectors::label_name;

pub(crate) const MAX_DRIVER: usize = 63;
pub(crate) const MAX_POOL: usize = 253;
const MAX_IDENTIFIER: usize = 32;

pub(super) fn pool_name(at: &At<'_>, errors: &mut Errors) {
    if !errors.need(at) {
        return;
    }
    if at.text().len() > MAX_POOL {
        errors.too_long(at, MAX_POOL);
    }
    for part in at.text().split('/') {
        errors.extend(names::invalid_each(at.path(), part, names::dns1123_subdomain(part)));
    }
}

pub(crate) fn identifier(at: &At<'_>, text: &str, errors: &mut Errors) {
    if text.len() > MAX_IDENTIFIER {
        errors.too_long(at, MAX_IDENTIFIER);
    }
    errors.extend(names::invalid_each(at.path(), text, names::c_identifier(text)));
}

/// Judges the keys of a device's attributes or capacities, and each value by `rule`.
pub(super) fn qualified_entries(map: &At<'_>, errors: &mut Errors, rule: impl Fn(&At<'_>, &mut Errors)) {
    for (key, value) in map.entries() {
        match key.split_once('/') {
            None => identifier(map, key, errors),
            Some((_, name)) if name.contains('/') => {}
            Some((domain, name)) => {
                match domain {
                    "" => errors.invalid_value(map, "", "the domain must not be empty"),
                    _ => csi_driver_name(&At::with_path(Some(&Value::from(domain)), map.path().clone()), errors),
                }
                match name {
                    "" => errors.invalid_value(map, "", "the name must not be empty"),
                    _ => identifier(map, name, errors),
                }
            }
        }
        rule(&value.filed_under(&map.key(&abridged(key))), errors);
    }
}

/// Paths show only both ends of a key that is longer than any valid one.
fn abridged(key: &str) -> String {
    const MAX: usize = MAX_DRIVER + 1 + MAX_IDENTIFIER;
    const KEPT: usize = MAX - "...".len();
    if key.len() <= MAX {
        return key.to_owned();
    }
    let bytes = key.as_bytes();
    [&bytes[..KEPT.div_ceil(2)], &bytes[key.len() - KEPT / 2..]].map(String::from_utf8_lossy).join("...")
}

/// Semantic Versioning 2.0.0; numbers may have any size.
pub(super) fn is_semantic_version(text: &str) -> bool {
    let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let word = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let unpadded = |part: &str| word(part) && !(part.len() > 1 && part.starts_with('0') && digits(part));
    let (text, build) = text.split_once('+').unwrap_or((text, "0"));
    let (release, before) = text.split_once('-').unwrap_or((text, "0"));
    release.split('.').count() == 3
        && release.split('.').all(|part| digits(part) && unpadded(part))
        && before.split('.').all(unpadded)
        && build.split('.').all(word)
}

/// The conditions that a binding waits for and those that fail it: both lists or none, and no name twice.
pub(super) fn binding_conditions(device: &At<'_>, errors: &mut Errors) {
    let (awaited, fatal) = (device.field("bindingConditions"), device.field("bindingFailureConditions"));
    for list in [&awaited, &fatal] {
        bounded(list, limits::BINDING_CONDITIONS, errors).for_each(|name| label_name(&name, errors));
    }
    repeated(&awaited, At::text).for_each(|name| errors.duplicate(&name));
    let taken: BTreeSet<&str> = texts(&awaited).collect();
    for (name, again) in marked(&fatal, At::text) {
        if again {
            errors.duplicate(&name);
        }
        if taken.contains(name.text()) {
            errors.invalid(&name, "bindingFailureConditions must not overlap with bindingConditions");
        }
    }
    match (awaited.is_empty(), fatal.is_empty()) {
        (true, false) => errors.invalid(&awaited, "bindingConditions are required to use bindingFailureConditions"),
        (false, true) => errors.invalid(&fatal, "bindingFailureConditions are required to use bindingConditions"),
        _ => {}
    }
}
