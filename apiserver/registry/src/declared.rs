//! Declarative validation: the rules that upstream states on the fields of its types, as far as they are enforced.
//!
//! They run after a kind's strategy. Their errors come last and replace the strategy's errors about the same thing.
//! On an update, a field that has not changed is not judged (upstream calls this ratcheting).

pub(crate) mod formats;

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::field::{FieldError, FieldErrorKind};
use quorate_api::object::Object;
use serde_json::Value;

use super::kinds;
use super::lists::repeated;
use super::rules::{At, Errors, IMMUTABLE};

type Rule = fn(&At<'_>, &mut Errors);

/// The checks of an object's fields, in the order in which errors are reported.
pub(crate) type Fields = &'static [(&'static str, &'static [Check])];

#[derive(Clone, Copy)]
pub(crate) enum Check {
    // When one of these four fails, the field's other checks are skipped.
    Required,
    Immutable,
    /// May be set and cleared, but not changed.
    Unmodified,
    MaxItems(usize),

    /// As `Has`, on a create only: the strategy refuses any change.
    CreatedWith(Fields),
    Minimum(i64),
    MaxBytes(usize),
    OneOf(&'static [&'static str]),
    Is(Rule),
    /// A rule for an update, given the new and the old value.
    Change(fn(&At<'_>, &At<'_>, &mut Errors)),
    /// A rule for each key of a map.
    Keys(Rule),
    /// A rule for each value of a map.
    Values(Rule),
    /// A list of strings without repeats.
    Set,
    /// A list of the named type, whose items differ in these fields.
    Keyed(&'static str, &'static [&'static str], Fields),
    Each(Fields),
    Has(Fields),
}

pub(crate) const LONG_NAME: &[Check] = &[Check::Has(&[("name", &[Check::Is(formats::long_name)])])];
pub(crate) const DRIVER: &[Check] = &[Check::Required, Check::Is(formats::driver_name)];

/// Adds to a strategy's `errors` those of the declared rules of the object's kind. `old` is absent on a create.
pub fn validate(new: &Object, old: Option<&Object>, errors: &mut Vec<FieldError>) {
    let mut found = Errors::default();
    for (name, checks) in kinds::declared(new.api_version(), new.kind()) {
        field(checks, &At::top(new, name), old.map(|old| At::top(old, name)).as_ref(), &mut found);
    }
    let found = found.into_vec();
    let subjects: BTreeSet<_> = found.iter().map(|error| (&error.path, subject(error))).collect();
    errors.retain(|error| !subjects.contains(&(&error.path, subject(error))));
    errors.extend(found);
    // Rules overlap, and a cause is listed once.
    let mut seen = BTreeSet::new();
    errors.retain(|error| seen.insert(error.to_string()));
}

/// What an error is about. A value can be invalid for several independent reasons.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Change,
    Minimum,
    Other(FieldErrorKind),
}

fn subject(error: &FieldError) -> Subject {
    let detail = error.detail.as_str();
    if detail == IMMUTABLE {
        Subject::Change
    } else if detail.starts_with("must be greater than") && detail.ends_with(|last: char| last.is_ascii_digit()) {
        Subject::Minimum
    } else {
        Subject::Other(error.kind)
    }
}

fn fields(all: Fields, new: &At<'_>, old: Option<&At<'_>>, errors: &mut Errors) {
    let old = old.filter(|old| old.is_set());
    for (name, checks) in all {
        // Only `Required` can fail for a field that neither is nor was there.
        let is_absent = old.is_none() && new.value().and_then(|value| value.get(*name)).is_none();
        if is_absent && !checks.iter().any(|check| matches!(check, Check::Required)) {
            continue;
        }
        field(checks, &new.field(name), old.map(|old| old.field(name)).as_ref(), errors);
    }
}

fn field(checks: &[Check], new: &At<'_>, old: Option<&At<'_>>, errors: &mut Errors) {
    if old.is_some_and(|old| old.value() == new.value()) {
        return;
    }
    let before = errors.len();
    for check in checks {
        match *check {
            Check::Required if new.is_empty() && !new.value().is_some_and(Value::is_object) => errors.required(new, ""),
            Check::Immutable if old.is_some() => errors.invalid_value(new, Value::Null, IMMUTABLE),
            Check::Unmodified if new.is_set() && old.is_some_and(At::is_set) => {
                errors.invalid_value(new, Value::Null, "field cannot be modified once set");
            }
            Check::MaxItems(max) if new.len() > max => errors.too_many(new, max),
            _ => {}
        }
    }
    if errors.len() == before && new.is_set() {
        for check in checks {
            content(*check, new, old, errors);
        }
    }
}

fn content(check: Check, new: &At<'_>, old: Option<&At<'_>>, errors: &mut Errors) {
    match check {
        Check::Minimum(min) if new.number() < min => {
            errors.invalid(new, format!("must be greater than or equal to {min}"));
        }
        Check::MaxBytes(max) if new.text().len() > max => errors.too_long(new, max),
        Check::OneOf(values) => errors.one_of(new, values),
        Check::Is(rule) => rule(new, errors),
        Check::Change(rule) => {
            if let Some(old) = old {
                rule(new, old, errors);
            }
        }
        Check::Keys(rule) => {
            for (key, _) in new.entries() {
                rule(&At::with_path(Some(&Value::from(key)), new.path().clone()), errors);
            }
        }
        Check::Values(rule) => new.entries().for_each(|(_, value)| rule(&value, errors)),
        Check::Set => repeated(new, At::text).for_each(|item| errors.duplicate(&item)),
        Check::Keyed(of, keys, inner) => {
            repeated(new, |item| identity(item, keys)).for_each(|item| errors.duplicate_as(&item, of));
            let stored: BTreeMap<_, _> =
                old.into_iter().flat_map(At::items).map(|item| (identity(&item, keys), item)).collect();
            for item in new.items() {
                fields(inner, &item, stored.get(&identity(&item, keys)), errors);
            }
        }
        Check::Each(inner) => new.items().for_each(|item| fields(inner, &item, None, errors)),
        Check::CreatedWith(inner) if old.is_none() => fields(inner, new, None, errors),
        Check::Has(inner) => fields(inner, new, old, errors),
        _ => {}
    }
}

fn identity<'a>(item: &At<'a>, keys: &[&str]) -> Vec<Option<&'a str>> {
    keys.iter().map(|key| item.field(key).value().and_then(Value::as_str)).collect()
}
