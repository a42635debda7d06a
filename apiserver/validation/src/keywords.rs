//! OpenAPI's keywords, held against a value.

mod clauses;
mod numbers;

use std::collections::BTreeSet;

use quorate_api::codec::Extent;
use quorate_api::field::{BoundedErrors, FieldError, FieldPath};
use quorate_api::quote::quote;
use quorate_api::structural::{Additional, Kind, Limits, Structural};
use serde_json::{Map, Value};

use crate::pattern::Patterns;
use crate::place::Place;
use crate::ratchet::{self, OldItems};
use crate::work::Work;
use crate::{format, printed};

/// What is wrong with `value`, which stands at `top`, but for what it shares with `old`.
pub(crate) fn check(
    schema: &Structural,
    value: &Value,
    old: Option<&Value>,
    top: &FieldPath,
    patterns: &Patterns,
    work: &Work,
) -> Vec<FieldError> {
    let mut walk = Walk { top, patterns, work, errors: Some(BoundedErrors::default()), faults: 0, reach: 0 };
    walk.node(schema, value, old, &Place::Top);
    let (mut errors, mut seen) = (walk.errors.unwrap_or_default().into_vec(), BTreeSet::new());
    errors.retain(|error| seen.insert(error.to_string()));
    errors
}

struct Walk<'a> {
    top: &'a FieldPath,
    patterns: &'a Patterns,
    work: &'a Work,
    /// None while an alternative is only tried.
    errors: Option<BoundedErrors>,
    faults: usize,
    /// How many values the schema had something to say about.
    reach: usize,
}

impl Walk<'_> {
    /// `make` is given the error's path, and the name that its text has for the place.
    fn report(&mut self, place: &Place<'_>, make: &dyn Fn(&FieldPath, &str) -> FieldError) {
        self.faults += 1;
        let Some(errors) = &mut self.errors else { return };
        errors.push_with(|| {
            let name = place.dotted();
            match name.strip_prefix('.').unwrap_or(&name) {
                "" => make(&Place::Top.path(self.top), &name),
                below => make(&self.top.child(below), &name),
            }
        });
    }

    fn should(&mut self, place: &Place<'_>, shown: &Value, demand: std::fmt::Arguments<'_>) {
        self.report(place, &|path, name| {
            FieldError::invalid(path, shown.clone(), format!("{name} in body should {demand}"))
        });
    }

    /// An error that names its place in its text alone.
    fn report_at_top(&mut self, place: &Place<'_>, text: &dyn Fn(&str) -> String) {
        self.report(&Place::Top, &|path, _| FieldError::invalid(path, "", text(&place.dotted())));
    }

    fn wrong_type(&mut self, place: &Place<'_>, wanted: &str, found: &str) {
        self.report(place, &|path, name| {
            FieldError::type_invalid(path, found, format!("{name} in body must be of type {wanted}: {}", quote(found)))
        });
    }

    fn node(&mut self, schema: &Structural, value: &Value, old: Option<&Value>, place: &Place<'_>) {
        let is_unchanged = || !ratchet::is_type_field(place) && ratchet::is_unchanged(schema, value, old);
        if !self.work.take(1) || (old.is_some() && self.work.ratchet(is_unchanged)) {
            return;
        }
        self.reach += 1;
        let limits = schema.limits.as_deref();
        let kind = if schema.int_or_string { Kind::Any } else { schema.kind };
        let format = limits.map(|limits| &*limits.format).filter(|name| format::is_known(kind.as_str(), name));
        self.of_type(schema, format, value, place);
        if let Some(limits) = limits.filter(|_| !value.is_null()) {
            self.clauses(limits, value, place);
        }
        match (value, limits) {
            (Value::String(text), Some(limits)) if self.work.read(text.len()) => {
                self.string(limits, value, text, place);
                if let Some(format) = format.filter(|format| format::refuses(format, text)) {
                    self.wrong_type(place, format, text);
                }
            }
            (Value::Number(_), _) => self.number(kind, format, limits, value, place),
            (Value::Array(items), _) => self.array(schema, items, old, place),
            _ => {}
        }
        if let Some(limits) = limits.filter(|limits| !limits.choices.is_empty()) {
            self.choice(&limits.choices, value, place);
        }
        if let Value::Object(fields) = value {
            self.object(schema, fields, old, place);
        }
    }

    fn of_type(&mut self, schema: &Structural, format: Option<&str>, value: &Value, place: &Place<'_>) {
        let wanted = if schema.int_or_string { "integer,string" } else { schema.kind.as_str() };
        // Where there is a format, messages name formats in place of some types.
        let (found, its_format) = match value {
            Value::Null => ("null", None),
            Value::String(_) => ("string", None),
            Value::Array(_) => ("array", None),
            Value::Bool(_) => ("boolean", Some("")),
            Value::Object(_) => ("object", Some("")),
            Value::Number(number) if number.is_i64() => ("integer", Some("int64")),
            Value::Number(_) => ("number", Some("float64")),
        };
        let fits = match (wanted, found) {
            ("", _) => format.and(its_format).is_none(),
            (_, "null") => schema.nullable,
            ("number", "integer") | ("integer,string", "integer" | "string") => true,
            ("integer" | "integer,string", "number") => value.as_f64().is_some_and(numbers::is_whole),
            _ => wanted == found,
        };
        if !fits {
            let (wanted, found) = format.zip(its_format).unwrap_or((wanted, found));
            self.wrong_type(place, wanted, found);
        }
    }

    fn string(&mut self, limits: &Limits, value: &Value, text: &str, place: &Place<'_>) {
        let length = text.chars().count();
        if let Some(max) = exceeded(limits.max_length, length) {
            self.report(place, &|path, _| FieldError::too_long(path, max));
        } else if let Some(min) = missed(limits.min_length, length) {
            self.should(place, value, format_args!("be at least {min} chars long"));
        } else if !limits.pattern.is_empty() && self.patterns.refuses(&limits.pattern, text, self.work) {
            self.should(place, value, format_args!("match '{}'", limits.pattern));
        }
    }

    fn choice(&mut self, choices: &[Value], value: &Value, place: &Place<'_>) {
        let is = |choice: &Value| match value {
            Value::Null => false,
            Value::Number(number) if number.is_f64() || choice.is_f64() => number.as_f64() == choice.as_f64(),
            _ => choice == value,
        };
        if self.work.read(Extent::of(value).bytes.saturating_mul(choices.len())) && !choices.iter().any(is) {
            self.report(place, &|path, _| {
                let names: Vec<String> = choices.iter().map(printed).collect();
                FieldError::not_supported(path, value.clone(), &names.iter().map(String::as_str).collect::<Vec<_>>())
            });
        }
    }

    fn count(&mut self, count: usize, (min, max): (Option<i64>, Option<i64>), what: &str, place: &Place<'_>) {
        if let Some(min) = missed(min, count) {
            self.should(place, &count.into(), format_args!("have at least {min} {what}"));
        }
        if let Some(max) = exceeded(max, count) {
            self.report(place, &|path, _| FieldError::too_many(path, count, max));
        }
    }

    fn array(&mut self, schema: &Structural, items: &[Value], old: Option<&Value>, place: &Place<'_>) {
        if let Some(of) = schema.items.as_ref().filter(|_| self.work.take(1)) {
            let old = OldItems::of(schema, old);
            for (index, item) in items.iter().enumerate() {
                self.node(of, item, old.before(item), &Place::Index(place, index));
            }
        }
        if let Some(limits) = &schema.limits {
            self.count(items.len(), (limits.min_items, limits.max_items), "items", place);
        }
    }

    fn object(&mut self, schema: &Structural, fields: &Map<String, Value>, old: Option<&Value>, place: &Place<'_>) {
        let required = schema.limits.as_ref().map_or(&[][..], |limits| &limits.required[..]);
        if !self.work.take(fields.len() + required.len()) {
            return;
        }
        if let Some(limits) = &schema.limits {
            self.count(fields.len(), (limits.min_properties, limits.max_properties), "properties", place);
        }
        for (key, field) in fields {
            let old = old.and_then(|old| old.get(key));
            match (schema.property(key), &schema.additional) {
                (Some(of), _) => self.node(of, field, old, &Place::Field(place, key)),
                (_, Additional::Schema(of)) => self.node(of, field, old, &Place::Key(place, key)),
                (_, Additional::Allowed(false)) => self.report(place, &|path, name| {
                    FieldError::invalid(path, key.as_str(), format!("{name}.{key} in body is a forbidden property"))
                }),
                _ => {}
            }
        }
        for name in required.iter().filter(|name| !fields.contains_key(&***name)) {
            self.report(&Place::Field(place, name), &|path, _| FieldError::required(path, ""));
        }
    }
}

fn exceeded(max: Option<i64>, count: usize) -> Option<usize> {
    usize::try_from(max?).map_or(Some(0), |max| (count > max).then_some(max))
}

fn missed(min: Option<i64>, count: usize) -> Option<usize> {
    usize::try_from(min?).ok().filter(|min| count < *min)
}
