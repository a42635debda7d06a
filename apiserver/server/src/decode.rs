//! Request bodies to objects.

pub(crate) mod custom;
mod type_fields;

use std::fmt;

use quorate_api::codec::protobuf::ProtobufError;
use quorate_api::codec::{self, DecodeError, Decoded, FieldValidation};
use quorate_api::name::Gvk;
use quorate_api::object::Object;
use quorate_api::schema::{self, Type};
use quorate_api::status::Status;
use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::delete_options::DeleteOptions;
use serde_json::Value;

use crate::call::Call;
use crate::memory::weight;
use crate::negotiate::{Encoding, go_package};
use crate::request::stages::Stage;
use type_fields::TypeFields;

/// Reads an object of kind `expected` from a body in the request's encoding. Findings that do not refuse the body
/// become warnings of the request.
pub(crate) fn object(call: &Call, body: &[u8], expected: &Gvk, validation: FieldValidation) -> Result<Object, Status> {
    let value = value(call, body, expected, validation)?;
    let mut object = Object::from_value(value).map_err(|error| unfit(expected, &error))?;
    object.set_gvk(expected);
    note(call, object)
}

fn note(call: &Call, decoded: Object) -> Result<Object, Status> {
    call.memory.decoded(weight::of_map(decoded.as_map()))?;
    call.audit.sent_object(&call.head(), &decoded);
    call.stages.pass(Stage::Decoded);
    Ok(decoded)
}

/// As [`object`], of a built-in or a custom kind.
pub(crate) fn of_row(call: &Call, body: &[u8], row: &Row, validation: FieldValidation) -> Result<Object, Status> {
    let Some(of) = &row.custom else { return object(call, body, &row.gvk(), validation) };
    custom::object(call, body, row, of, validation).and_then(|decoded| note(call, decoded))
}

/// Reads an object of whichever of `kinds` the body names by its apiVersion; the first if it names none of them.
pub(crate) fn one_of(call: &Call, body: &[u8], kinds: &[Gvk], validation: FieldValidation) -> Result<Object, Status> {
    let expected = kinds.first().ok_or_else(Status::unknown_resource)?;
    let encoding = Encoding::of_body(&call.parts.headers)?;
    let named = if encoding == Encoding::Protobuf {
        protobuf(body, expected)?.0.api_version()
    } else {
        TypeFields::read(body, encoding).map_err(|why| unrecognized(expected, &why, body))?.api_version
    };
    object(call, body, kinds.iter().find(|kind| kind.api_version() == named).unwrap_or(expected), validation)
}

fn value(call: &Call, body: &[u8], expected: &Gvk, validation: FieldValidation) -> Result<Value, Status> {
    let encoding = Encoding::of_body(&call.parts.headers)?;
    if encoding == Encoding::Protobuf {
        let (found, value) = protobuf(body, expected)?;
        mismatch(&found, expected)?;
        return Ok(value);
    }

    // A body of another kind, or one that is no object at all, is refused for that before any other fault.
    let decoded = text(body, encoding, schema::for_gvk(expected), validation);
    let fields = match &decoded {
        Ok(decoded) => TypeFields::of(&decoded.value),
        Err(_) => TypeFields::read(body, encoding),
    };
    let found = fields.and_then(|fields| fields.kind(expected));
    mismatch(&found.map_err(|why| unrecognized(expected, &why, body))?, expected)?;

    let decoded = decoded.map_err(|error| unfit(expected, &error))?;
    for warning in decoded.warnings {
        call.warnings.add(warning);
    }
    Ok(decoded.value)
}

/// Does with unknown and duplicate fields what the request asks for.
pub(crate) fn tell(call: &Call, findings: Vec<String>, validation: FieldValidation) -> Result<(), DecodeError> {
    if validation == FieldValidation::Strict && !findings.is_empty() {
        return Err(DecodeError::Strict(findings));
    }
    for finding in findings.into_iter().filter(|_| validation == FieldValidation::Warn) {
        call.warnings.add(finding);
    }
    Ok(())
}

fn protobuf(body: &[u8], expected: &Gvk) -> Result<(Gvk, Value), Status> {
    codec::protobuf::decode(body, Some(expected)).map_err(|error| match error {
        ProtobufError::Empty | ProtobufError::NoMagic | ProtobufError::EmptyBody | ProtobufError::Envelope(_) => {
            unrecognized(expected, &error.to_string(), body)
        }
        _ => unfit(expected, &error),
    })
}

/// JSON, YAML or CBOR by the codec of `encoding`.
fn text(
    body: &[u8],
    encoding: Encoding,
    schema: Option<&'static Type>,
    validation: FieldValidation,
) -> Result<Decoded, DecodeError> {
    match encoding {
        Encoding::Yaml => codec::yaml::decode(body, schema, validation),
        Encoding::Cbor => codec::cbor::decode(body, schema, validation),
        Encoding::Json | Encoding::Protobuf => codec::json::decode(body, schema, validation),
    }
}

/// What is wrong with an object that is of kind `found`, if anything is.
fn mismatch(found: &Gvk, expected: &Gvk) -> Result<(), Status> {
    if found == expected {
        return Ok(());
    }
    if let Some(why) = inconvertible(found, expected) {
        let message =
            format!("{} in version {:?} cannot be handled as a {}: {why}", found.kind, found.version, expected.kind);
        return Err(Status::bad_request(message));
    }
    Err(Status::bad_request(format!(
        "the API version in the data ({}) does not match the expected API version ({})",
        found.group_version(),
        expected.group_version()
    )))
}

/// Why an object of kind `found` is none of kind `expected`, whatever the version; `None` if it is.
pub(crate) fn inconvertible(found: &Gvk, expected: &Gvk) -> Option<String> {
    let table = quorate_api::resource::table();
    if schema::for_gvk(found).is_none() && table.by_kind(found).is_none() {
        return Some(format!("no kind {:?} is registered for version {:?}", found.kind, found.api_version()));
    }
    let home = |kind: &Gvk| table.by_kind(kind).map_or_else(|| kind.clone(), |row| row.storage.clone());
    let (own, wanted) = (home(found), home(expected));
    if (&own.group, &own.kind) == (&wanted.group, &wanted.kind) {
        return None;
    }
    let group = go_package(&wanted.group);
    let Gvk { version, kind, .. } = found;
    Some(format!("converting ({version}.{kind}) to ({group}.{}): unknown conversion", wanted.kind))
}

/// The answer to an object that is none of the kind.
fn unfit(expected: &Gvk, why: &dyn fmt::Display) -> Status {
    let Gvk { version, kind, .. } = expected;
    Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {kind}: {why}"))
}

/// The answer to a body that is no object at all.
fn unrecognized(expected: &Gvk, why: &str, body: &[u8]) -> Status {
    let (kind, shown) = (&expected.kind, summary(body));
    Status::bad_request(format!("the object provided is unrecognized (must be of type {kind}): {why} ({shown})"))
}

/// The beginning of a body: JSON as it is, anything else in hexadecimal digits.
fn summary(body: &[u8]) -> String {
    const SHOWN_BYTES: usize = 30;
    if body.is_empty() {
        return "<empty>".to_owned();
    }
    let begin = &body[..body.len().min(SHOWN_BYTES)];
    let text = match begin {
        [b'{', ..] => String::from_utf8_lossy(begin).into_owned(),
        _ => hex::encode(begin),
    };
    if begin.len() < body.len() { text + " ..." } else { text }
}

/// The options in a delete's body.
pub(crate) fn delete_options(call: &Call, body: &[u8]) -> Result<DeleteOptions, Status> {
    let encoding = Encoding::of_body(&call.parts.headers)?;
    let expected = Gvk::new("meta.k8s.io", "v1", "DeleteOptions");
    let refused = |why: &dyn fmt::Display| Status::bad_request(why.to_string());
    let value = if encoding == Encoding::Protobuf {
        codec::protobuf::decode(body, Some(&expected)).map_err(|error| refused(&error))?.1
    } else {
        TypeFields::read(body, encoding).map_err(|why| refused(&why))?;
        let decoded = text(body, encoding, schema::for_gvk(&expected), FieldValidation::Ignore);
        decoded.map_err(|error| refused(&error))?.value
    };
    let kind = value.get("kind").and_then(Value::as_str).unwrap_or_default();
    if !matches!(kind, "" | "DeleteOptions") {
        return Err(Status::bad_request(format!("decoded object cannot be converted to DeleteOptions: {kind}")));
    }
    call.audit.sent(&value);
    serde_json::from_value(value).map_err(|error| refused(&error))
}
