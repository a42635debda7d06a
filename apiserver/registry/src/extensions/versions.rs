//! The versions of a definition. A part that all have alike is judged once, and its errors name it as a field of the
//! spec, where an older version of the API had it.

use std::collections::BTreeSet;

use quorate_api::field::FieldError;
use quorate_api::validate as names;
use quorate_validation::field_path::{self, Notation};
use serde_json::{Map, Value};

use super::{schema, structural};
use crate::defaulting::remove;
use crate::display::{field, items};
use crate::lists::{name_of, repeated};
use crate::naming::in_one;
use crate::rules::{At, Errors};

const PARTS: [&str; 4] = ["schema", "subresources", "additionalPrinterColumns", "selectableFields"];
const COLUMN_TYPES: &[&str] = &["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: &[&str] = &["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
const MAX_WARNING: usize = 256;
const MAX_SELECTABLE: usize = 8;

pub(super) struct Versions<'a> {
    spec: At<'a>,
    /// The versions without the parts that they share.
    own: Value,
    shared: Value,
}

impl<'a> Versions<'a> {
    pub(super) fn of(spec: &At<'a>) -> Self {
        let mut own = items(spec.field("versions").value()).to_vec();
        let mut shared = Map::new();
        for part in PARTS {
            if own.iter().all(|version| version.get(part) == own[0].get(part)) {
                shared.extend(own.iter_mut().filter_map(|version| Some((part.to_owned(), remove(version, part)?))));
            }
        }
        Self { spec: spec.clone(), own: if own.is_empty() { Value::Null } else { own.into() }, shared: shared.into() }
    }

    pub(super) fn validate_each(&self, errors: &mut Errors) {
        let whole = self.spec.field("versions");
        let list = At::with_path(Some(&self.own), whole.path().clone());
        for (version, whole) in list.items().zip(whole.items()) {
            in_one(&version.field("name"), name_of(&version), names::dns1035_label, errors);
            deprecation(&version, errors);
            let no_schema = "may only be set when `version.schema.openAPIV3Schema` is not included";
            parts(&version, &version.field("schema"), has_status(&whole), no_schema, errors);
        }
        let stored = list.items().filter(|version| version.field("storage").truth()).count();
        for (wrong, why) in [
            (repeated(&list, name_of).next().is_some(), "must contain unique version names"),
            (stored != 1, "must have exactly one version marked as storage version"),
        ] {
            if wrong {
                errors.invalid_as(&list, "[]apiextensions.CustomResourceDefinitionVersion", why);
            }
        }
        let first = name_of(&list.index(0));
        if !first.is_empty() {
            in_one(&self.spec.field("version"), first, names::dns1035_label, errors);
        }
    }

    pub(super) fn validate_shared(&self, errors: &mut Errors) {
        let shared = At::with_path(Some(&self.shared), self.spec.path().clone());
        let validation = shared.field("schema").filed_under(&shared.field("validation"));
        let status = self.spec.field("versions").items().any(|version| has_status(&version));
        parts(&shared, &validation, status, "may only be set when validations.schema is included", errors);
    }
}

fn has_status(version: &At<'_>) -> bool {
    version.field("subresources").field("status").is_set()
}

fn deprecation(version: &At<'_>, errors: &mut Errors) {
    let warning = version.field("deprecationWarning");
    match warning.text().len() {
        _ if !warning.is_set() => {}
        _ if !version.field("deprecated").truth() => {
            return errors.invalid(&warning, "can only be set for deprecated versions");
        }
        0 => errors.invalid(&warning, "must not be an empty string"),
        1..=MAX_WARNING => {}
        _ => errors.invalid(&warning, format!("must be <= {MAX_WARNING} characters long")),
    }
    let unprintable = |letter: char| letter.is_control() || (letter.is_whitespace() && letter != ' ');
    if let Some(index) = warning.text().find(unprintable) {
        let detail =
            format!("must only contain printable UTF-8 characters; non-printable character found at index {index}");
        errors.invalid(&warning, detail);
    }
}

fn parts(owner: &At<'_>, validation: &At<'_>, has_status: bool, no_schema: &str, errors: &mut Errors) {
    let root = validation.field("openAPIV3Schema");
    if root.is_set() {
        schema::validate(&root, has_status, errors);
    }
    scale(&owner.field("subresources").field("scale"), errors);
    owner.field("additionalPrinterColumns").items().for_each(|item| column(&item, errors));
    let selectable = owner.field("selectableFields");
    if selectable.is_empty() {
        return;
    }
    match structural::unreadable(&root) {
        _ if !root.is_set() => errors.invalid_value(&selectable, "", no_schema),
        Some(why) => errors.invalid_value(&owner.field("schema.openAPIV3Schema"), "", why),
        None => selectable_fields(&selectable, &root, errors),
    }
}

/// Answers whether the path is there and well-formed.
fn simple_path(at: &At<'_>, errors: &mut Errors) -> bool {
    let fine = at.text().starts_with('.');
    if errors.need(at) && !fine {
        errors.invalid(at, "must be a simple json path starting with .");
    }
    fine
}

fn scale(scale: &At<'_>, errors: &mut Errors) {
    let paths: [(&str, &[&str], &str); 3] = [
        ("specReplicasPath", &[".spec."], ".spec"),
        ("statusReplicasPath", &[".status."], ".status"),
        ("labelSelectorPath", &[".spec.", ".status."], "either .spec or .status"),
    ];
    for (name, starts, place) in paths {
        let path = scale.field(name);
        let judged = if name == "labelSelectorPath" { !path.is_empty() } else { scale.is_set() };
        if judged && simple_path(&path, errors) && !starts.iter().any(|start| path.text().starts_with(start)) {
            errors.invalid(&path, format!("should be a json path under {place}"));
        }
    }
}

fn column(column: &At<'_>, errors: &mut Errors) {
    errors.need(&column.field("name"));
    for (name, known) in [("type", COLUMN_TYPES), ("format", COLUMN_FORMATS)] {
        let (at, rule) = (column.field(name), format!("must be one of {}", known.join(",")));
        if at.is_empty() && name == "type" {
            errors.required(&at, &rule);
        } else if !at.is_empty() && !known.contains(&at.text()) {
            errors.invalid(&at, rule);
        }
    }
    simple_path(&column.field("jsonPath").filed_under(&column.field("JSONPath")), errors);
}

fn selectable_fields(list: &At<'_>, root: &At<'_>, errors: &mut Errors) {
    const NOT_SCALAR: &str = "must point to a field of type string, boolean or integer. Enum string fields and strings \
        with formats are allowed.";
    let mut seen = BTreeSet::new();
    for path in list.items().map(|item| item.field("jsonPath")) {
        match field_path::resolve(root.value().unwrap_or(&Value::Null), path.text(), Notation::Dots) {
            _ if path.is_empty() => errors.required(&path, ""),
            Err(why) => errors.invalid(&path, format!("is an invalid path: {why}")),
            Ok((target, _)) => {
                if path.text().split('.').nth(1) == Some("metadata") {
                    errors.invalid(&path, "must not point to fields in metadata");
                }
                if !matches!(field(target, "type"), "string" | "boolean" | "integer") {
                    errors.invalid(&path, NOT_SCALAR);
                }
                if !seen.insert(path.text()) {
                    errors.duplicate(&path);
                }
            }
        }
    }
    if seen.len() > MAX_SELECTABLE {
        errors.push(FieldError::too_many(list.path(), seen.len(), MAX_SELECTABLE));
    }
}
