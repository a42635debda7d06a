//! The body of a custom object. It must name its kind, and has no form in protobuf.

use quorate_api::codec::{Decoded, FieldValidation, yaml};
use quorate_api::field::{FieldError, FieldPath};
use quorate_api::name::GroupKind;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::custom::Custom;
use quorate_apiserver_registry::display::field;
use serde_json::Value;

use super::{TypeFields, tell, text, unfit, unrecognized};
use crate::call::Call;
use crate::negotiate::{CBOR, Encoding, JSON, YAML};

pub(super) fn object(
    call: &Call,
    body: &[u8],
    row: &Row,
    custom: &Custom,
    validation: FieldValidation,
) -> Result<Object, Status> {
    let (expected, encoding) = (row.gvk(), Encoding::of_body(&call.parts.headers)?);
    if encoding == Encoding::Protobuf {
        return Err(Status::unsupported_media_type(&[JSON, YAML, CBOR]));
    }
    let named = TypeFields::read(body, encoding).and_then(|fields| fields.kind(&expected));
    named.map_err(|why| unrecognized(&expected, &why, body))?;
    let read = text(body, encoding, None, FieldValidation::Warn).map_err(|error| unfit(&expected, &error))?;
    let Decoded { value, warnings: mut findings } = read;
    if field(&value, "kind").is_empty() {
        let why = format!("Object 'Kind' is missing in '{}'", String::from_utf8_lossy(body));
        return Err(unrecognized(&expected, &why, body));
    }
    check_type_fields(&value).map_err(|why| unfit(&row.resource.gvk(""), &why))?;
    check_version(row, &value)?;
    let (object, unknown) = custom.read(value).map_err(|why| unfit(&expected, &why))?;
    check_kind(row, &object)?;
    if (encoding, validation) == (Encoding::Yaml, FieldValidation::Strict) && !findings.is_empty() {
        findings = vec![yaml::repeated_keys(&findings)];
    }
    findings.extend(unknown);
    tell(call, findings, validation).map(|()| object).map_err(|error| unfit(&expected, &error))
}

/// The error is why an object cannot be read as one of any kind.
pub(crate) fn check_type_fields(object: &Value) -> Result<(), String> {
    TypeFields::of(object)?;
    if field(object, "kind").is_empty() {
        return Err(format!("Object 'Kind' is missing in '{object}'"));
    }
    match object.get("apiVersion") {
        Some(Value::Null) => Err(".apiVersion accessor error: <nil> is of the type <nil>, expected string".to_owned()),
        _ => Ok(()),
    }
}

fn check_version(row: &Row, object: &Value) -> Result<(), Status> {
    let (found, expected) = (field(object, "apiVersion"), &row.api_version);
    if found == expected {
        return Ok(());
    }
    Err(Status::bad_request(format!(
        "the API version in the data ({found}) does not match the expected API version ({expected})"
    )))
}

/// For custom objects another kind is a matter of validation.
pub(crate) fn check_kind(row: &Row, object: &Object) -> Result<(), Status> {
    let fields = [("kind", object.kind(), &row.resource.kind), ("apiVersion", object.api_version(), &row.api_version)];
    let wrong = fields.into_iter().filter(|(_, found, wanted)| found != wanted);
    let errors: Vec<FieldError> = wrong
        .map(|(name, found, wanted)| FieldError::invalid(&FieldPath::new(name), found, format!("must be {wanted}")))
        .collect();
    if errors.is_empty() {
        return Ok(());
    }
    let kind = GroupKind::new(object.api_version().split_once('/').map_or("", |(group, _)| group), object.kind());
    Err(Status::invalid(&kind, object.name(), &errors))
}
