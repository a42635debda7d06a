//! Structs as error messages show them: by the field names, order and zero values of upstream's internal types.
//!
//! A type is named as in `api/facts/printed-1.37.tsv`: `core.Taint`, `*core.Affinity`, `[]core.PodIP`.

mod unified;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use quorate_api::field::FieldError;
use quorate_api::quantity::Quantity;
use quorate_api::schema::{self, Field, FieldType, Shape, Type};
use serde_json::Value;

use super::rules::{At, Errors, IMMUTABLE};

/// Zero values make the text many times larger than the request, so it is cut here.
const MAX_BYTES: usize = 1024 * 1024;

static STRUCTS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let lines = include_str!("../../../api/facts/printed-1.37.tsv").lines();
    lines.map(|line| line.split_once('\t').unwrap_or((line, ""))).collect()
});

/// The value on one line.
pub(crate) fn printed(of: &str, value: Option<&Value>) -> String {
    Printer::print(of, value, false)
}

/// A unified diff of two values, one field a line.
pub(crate) fn difference(of: &str, old: &Value, new: &Value) -> String {
    unified::diff(&Printer::print(of, Some(old), true), &Printer::print(of, Some(new), true))
}

/// Equality in which `1Ki` and `1024` are one quantity. `of` is a type of the core group.
pub(crate) fn same(of: &str, one: &Value, other: &Value) -> bool {
    let schema = schema::named(&of.replace("core.", "io.k8s.api.core.v1."));
    one == other || schema.is_some_and(|schema| same_fields(schema, one, other))
}

fn same_fields(of: &Type, one: &Value, other: &Value) -> bool {
    of.fields.iter().all(|field| same_field(field, &one[field.name], &other[field.name]))
}

pub fn same_field(field: &Field, one: &Value, other: &Value) -> bool {
    let same = |one: &Value, other: &Value| {
        one == other
            || match field.message() {
                Some(of) => one.is_object() && other.is_object() && same_fields(of, one, other),
                None => {
                    matches!((field.of, Quantity::from_value(one), Quantity::from_value(other)), (FieldType::Quantity, Ok(a), Ok(b)) if a == b && one.is_null() == other.is_null())
                }
            }
    };
    match (one, other) {
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
        }
        (Value::Object(one), Value::Object(other)) if matches!(field.shape, Shape::Map) => {
            one.keys().eq(other.keys()) && one.values().zip(other.values()).all(|(one, other)| same(one, other))
        }
        (one, other) => same(one, other),
    }
}

impl Errors {
    pub(crate) fn invalid_as(&mut self, at: &At<'_>, of: &str, detail: impl AsRef<str>) {
        self.push_with(|| {
            FieldError::invalid(at.path(), Value::Null, detail.as_ref()).showing(printed(of, at.value()))
        });
    }

    pub(crate) fn duplicate_as(&mut self, at: &At<'_>, of: &str) {
        self.push_with(|| FieldError::duplicate(at.path(), Value::Null).showing(printed(of, at.value())));
    }

    pub(crate) fn immutable_as(&mut self, new: &At<'_>, old: &At<'_>, of: &str) {
        if new.value() != old.value() {
            self.invalid_as(new, of, IMMUTABLE);
        }
    }
}

/// The name (none in a list), type and value of something inside brackets.
type Member<'a> = (Option<&'a str>, &'a str, Option<&'a Value>);

struct Printer {
    text: String,
    indented: bool,
    depth: usize,
}

impl Printer {
    fn print(of: &str, value: Option<&Value>, indented: bool) -> String {
        let mut printer = Self { text: String::new(), indented, depth: 0 };
        printer.value(of, value);
        quorate_api::codec::json::escaped_as_go(&printer.text)
    }

    fn value(&mut self, of: &str, value: Option<&Value>) {
        let value = value.filter(|value| !value.is_null());
        let of = if value.is_some() { of.trim_start_matches('*') } else { of };
        if let Some(fields) = STRUCTS.get(of) {
            return self.members(['{', '}'], &mut fields.split('\t').filter_map(|field| member(field, value)));
        }
        let element = of.strip_prefix("[]").or(of.strip_prefix("{}")).unwrap_or("null");
        match value {
            None => self.text.push_str(if of.contains('.') { "null" } else { of }),
            Some(Value::Array(items)) => {
                self.members(['[', ']'], &mut items.iter().map(|item| (None, element, Some(item))));
            }
            Some(Value::Object(entries)) => {
                let mut entries = entries.iter().map(|(key, entry)| (Some(key.as_str()), element, Some(entry)));
                self.members(['{', '}'], &mut entries);
            }
            Some(scalar) => self.text.push_str(&scalar.to_string()),
        }
    }

    fn members(&mut self, [open, close]: [char; 2], members: &mut dyn Iterator<Item = Member<'_>>) {
        self.text.push(open);
        self.depth += 1;
        let start = self.text.len();
        for (name, of, value) in members {
            if self.text.len() > MAX_BYTES {
                break;
            }
            if self.text.len() > start {
                self.text.push(',');
            }
            self.new_line();
            if let Some(name) = name {
                self.text.push_str(&Value::from(name).to_string());
                self.text.push_str(if self.indented { ": " } else { ":" });
            }
            self.value(of, value);
        }
        self.depth -= 1;
        if self.text.len() > start {
            self.new_line();
        }
        self.text.push(close);
    }

    fn new_line(&mut self) {
        if self.indented {
            self.text.push('\n');
            self.text.extend(std::iter::repeat_n(' ', self.depth));
        }
    }
}

/// One field of the table in `parent`; `None` if it is left out.
fn member<'a>(field: &'a str, parent: Option<&'a Value>) -> Option<Member<'a>> {
    let (head, of) = field.split_once(':')?;
    let names = head.trim_end_matches('?');
    let (name, source) = match names.split_once('=') {
        Some((name, source)) => (name, source.to_owned()),
        None => (names, names.get(..1)?.to_lowercase() + names.get(1..)?),
    };
    let value = parent.and_then(|parent| source.split_terminator('/').try_fold(parent, |value, step| value.get(step)));
    let omitted = head.ends_with('?') && value.is_none_or(Value::is_null);
    (!omitted).then_some((Some(name), of, value))
}
