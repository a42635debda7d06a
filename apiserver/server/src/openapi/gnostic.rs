//! The protobuf form of documents: gnostic's `openapi.v2` and `openapi.v3` messages, as far as the documents use them,
//! as tables of where each JSON member goes.

use quorate_api::codec::protobuf::Writer;
use quorate_api::codec::yaml;
use serde_json::Value;

use super::Dialect;
use Form::{Choice, Each, Integer, Message, Named, Scalar, Within, Yaml};

/// A deeper value is written as JSON, which is YAML too: indented, it could be a hundred times as large.
const MAX_INDENTED_LEVELS: usize = 8;

/// How a JSON value becomes a field.
enum Form {
    /// A string, a boolean or a double.
    Scalar,
    Integer,
    /// A string that holds the value as YAML.
    Yaml,
    /// The field once for each element.
    Each(&'static Form),
    /// A message that has the value in its field of this number.
    Within(u32, &'static Form),
    /// A message that has, in its field of this number, a pair of name and value for each member.
    Named(u32, &'static Form),
    /// A message with a field for each of these members; `x-` stands for all extensions.
    Message(Members),
    /// A message that has the value in the field of a `oneof` that is chosen by it.
    Choice(fn(&Value) -> (u32, &'static Form)),
}

type Members = &'static [(&'static str, u32, &'static Form)];

static ANY: Form = Within(2, &Yaml);
static LINK: Form = Message(&[("description", 1, &Scalar), ("url", 2, &Scalar)]);
static REFERENCE: Form = Message(&[("$ref", 1, &Scalar)]);
static TEXTS: Form = Each(&Scalar);

static V2: Members = &[
    ("swagger", 1, &Scalar),
    ("info", 2, &Message(&[("title", 1, &Scalar), ("version", 2, &Scalar)])),
    ("paths", 8, &Named(2, &V2_PATH)),
    ("definitions", 9, &Named(1, &V2_SCHEMA)),
    ("parameters", 10, &Named(1, &V2_PARAMETER)),
    ("security", 12, &Each(&Named(1, &Within(1, &TEXTS)))),
    ("securityDefinitions", 13, &Named(1, &Within(2, &V2_API_KEY))),
];
static V2_API_KEY: Form =
    Message(&[("type", 1, &Scalar), ("name", 2, &Scalar), ("in", 3, &Scalar), ("description", 4, &Scalar)]);
static V2_PATH: Form = Message(&[
    ("get", 2, &V2_OPERATION),
    ("put", 3, &V2_OPERATION),
    ("post", 4, &V2_OPERATION),
    ("delete", 5, &V2_OPERATION),
    ("options", 6, &V2_OPERATION),
    ("head", 7, &V2_OPERATION),
    ("patch", 8, &V2_OPERATION),
    ("parameters", 9, &V2_PARAMETERS),
]);
static V2_OPERATION: Form = Message(&[
    ("tags", 1, &TEXTS),
    ("summary", 2, &Scalar),
    ("description", 3, &Scalar),
    ("externalDocs", 4, &LINK),
    ("operationId", 5, &Scalar),
    ("produces", 6, &TEXTS),
    ("consumes", 7, &TEXTS),
    ("parameters", 8, &V2_PARAMETERS),
    ("responses", 9, &Named(1, &Within(1, &V2_RESPONSE))),
    ("schemes", 10, &TEXTS),
    ("deprecated", 11, &Scalar),
    ("x-", 13, &ANY),
]);
static V2_RESPONSE: Form = Message(&[("description", 1, &Scalar), ("schema", 2, &Within(1, &V2_SCHEMA))]);
static V2_PARAMETERS: Form =
    Each(&Choice(|it| if it["$ref"].is_null() { (1, &V2_PARAMETER) } else { (2, &REFERENCE) }));
static V2_PARAMETER: Form =
    Choice(|parameter| if parameter["in"] == "body" { (1, &V2_IN_BODY) } else { (2, &V2_IN_URL) });
static V2_IN_BODY: Form =
    Message(&[("name", 2, &Scalar), ("in", 3, &Scalar), ("required", 4, &Scalar), ("schema", 5, &V2_SCHEMA)]);
static V2_IN_URL: Form =
    Choice(|parameter| if parameter["in"] == "query" { (3, &V2_IN_QUERY) } else { (4, &V2_IN_PATH) });
static V2_IN_QUERY: Form = Message(&[
    ("in", 2, &Scalar),
    ("description", 3, &Scalar),
    ("name", 4, &Scalar),
    ("type", 6, &Scalar),
    ("uniqueItems", 20, &Scalar),
]);
static V2_IN_PATH: Form = Message(&[
    ("required", 1, &Scalar),
    ("in", 2, &Scalar),
    ("description", 3, &Scalar),
    ("name", 4, &Scalar),
    ("type", 5, &Scalar),
    ("uniqueItems", 19, &Scalar),
]);
static V2_SCHEMA: Form = Message(&[
    ("$ref", 1, &Scalar),
    ("format", 2, &Scalar),
    ("title", 3, &Scalar),
    ("description", 4, &Scalar),
    ("multipleOf", 6, &Scalar),
    ("maximum", 7, &Scalar),
    ("exclusiveMaximum", 8, &Scalar),
    ("minimum", 9, &Scalar),
    ("exclusiveMinimum", 10, &Scalar),
    ("maxLength", 11, &Integer),
    ("minLength", 12, &Integer),
    ("pattern", 13, &Scalar),
    ("maxItems", 14, &Integer),
    ("minItems", 15, &Integer),
    ("uniqueItems", 16, &Scalar),
    ("maxProperties", 17, &Integer),
    ("minProperties", 18, &Integer),
    ("required", 19, &TEXTS),
    ("enum", 20, &Each(&ANY)),
    ("additionalProperties", 21, &Choice(|it| if it.is_boolean() { (2, &Scalar) } else { (1, &V2_SCHEMA) })),
    ("type", 22, &Within(1, &Scalar)),
    ("items", 23, &Within(1, &V2_SCHEMA)),
    ("properties", 25, &Named(1, &V2_SCHEMA)),
    ("readOnly", 27, &Scalar),
    ("externalDocs", 29, &LINK),
    ("example", 30, &ANY),
    ("x-", 31, &ANY),
]);

static V3: Members = &[
    ("openapi", 1, &Scalar),
    ("info", 2, &Message(&[("title", 1, &Scalar), ("version", 6, &Scalar)])),
    ("paths", 4, &Named(1, &V3_PATH)),
    ("components", 5, &V3_COMPONENTS),
];
static V3_COMPONENTS: Form =
    Message(&[("schemas", 1, &Named(1, &V3_SCHEMA)), ("securitySchemes", 7, &Named(1, &Within(1, &V3_API_KEY)))]);
static V3_API_KEY: Form =
    Message(&[("type", 1, &Scalar), ("description", 2, &Scalar), ("name", 3, &Scalar), ("in", 4, &Scalar)]);
static V3_PATH: Form = Message(&[
    ("get", 4, &V3_OPERATION),
    ("put", 5, &V3_OPERATION),
    ("post", 6, &V3_OPERATION),
    ("delete", 7, &V3_OPERATION),
    ("options", 8, &V3_OPERATION),
    ("head", 9, &V3_OPERATION),
    ("patch", 10, &V3_OPERATION),
    ("parameters", 13, &Each(&Within(1, &V3_PARAMETER))),
]);
static V3_OPERATION: Form = Message(&[
    ("tags", 1, &TEXTS),
    ("summary", 2, &Scalar),
    ("description", 3, &Scalar),
    ("externalDocs", 4, &LINK),
    ("operationId", 5, &Scalar),
    ("parameters", 6, &Each(&Within(1, &V3_PARAMETER))),
    ("requestBody", 7, &Within(1, &Message(&[("content", 2, &V3_CONTENT), ("required", 3, &Scalar)]))),
    ("responses", 8, &Named(2, &Within(1, &Message(&[("description", 1, &Scalar), ("content", 3, &V3_CONTENT)])))),
    ("deprecated", 10, &Scalar),
    ("x-", 13, &ANY),
]);
static V3_CONTENT: Form = Named(1, &Message(&[("schema", 1, &V3_SCHEMA)]));
static V3_PARAMETER: Form = Message(&[
    ("name", 1, &Scalar),
    ("in", 2, &Scalar),
    ("description", 3, &Scalar),
    ("required", 4, &Scalar),
    ("schema", 10, &V3_SCHEMA),
]);
static V3_SCHEMA: Form = Choice(|schema| if schema["$ref"].is_null() { (1, &V3_INLINE) } else { (2, &REFERENCE) });
static V3_INLINE: Form = Message(&[
    ("nullable", 1, &Scalar),
    ("readOnly", 3, &Scalar),
    ("externalDocs", 6, &LINK),
    ("example", 7, &ANY),
    ("title", 9, &Scalar),
    ("multipleOf", 10, &Scalar),
    ("maximum", 11, &Scalar),
    ("exclusiveMaximum", 12, &Scalar),
    ("minimum", 13, &Scalar),
    ("exclusiveMinimum", 14, &Scalar),
    ("maxLength", 15, &Integer),
    ("minLength", 16, &Integer),
    ("pattern", 17, &Scalar),
    ("maxItems", 18, &Integer),
    ("minItems", 19, &Integer),
    ("uniqueItems", 20, &Scalar),
    ("maxProperties", 21, &Integer),
    ("minProperties", 22, &Integer),
    ("required", 23, &TEXTS),
    ("enum", 24, &Each(&ANY)),
    ("type", 25, &Scalar),
    ("allOf", 26, &Each(&V3_SCHEMA)),
    ("oneOf", 27, &Each(&V3_SCHEMA)),
    ("anyOf", 28, &Each(&V3_SCHEMA)),
    ("not", 29, &V3_INLINE),
    ("items", 30, &Within(1, &V3_SCHEMA)),
    ("properties", 31, &Named(1, &V3_SCHEMA)),
    ("additionalProperties", 32, &Choice(|it| if it.is_boolean() { (2, &Scalar) } else { (1, &V3_SCHEMA) })),
    ("default", 33, &V3_DEFAULT),
    ("description", 34, &Scalar),
    ("format", 35, &Scalar),
    ("x-", 36, &ANY),
]);
/// It has no place for an object.
static V3_DEFAULT: Form = Choice(|default| match default {
    Value::Number(_) => (1, &Scalar),
    Value::Bool(_) => (2, &Scalar),
    _ => (3, &Scalar),
});

pub(super) fn encode(dialect: Dialect, document: &Value) -> Vec<u8> {
    let mut out = Writer::new(Vec::new());
    message(if dialect == Dialect::V2 { V2 } else { V3 }, document, &mut out);
    out.into_bytes()
}

fn message(members: Members, object: &Value, out: &mut Writer) {
    for (name, number, form) in members {
        if *name == "x-" {
            pairs(*number, form, object, name, out);
        } else if let Some(value) = object.get(name) {
            field(*number, form, value, out);
        }
    }
}

fn pairs(number: u32, form: &Form, object: &Value, prefix: &str, out: &mut Writer) {
    for (name, value) in object.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with(prefix)) {
        out.nested(number, |out| {
            out.bytes(1, name.as_bytes());
            field(2, form, value, out);
        });
    }
}

fn field(number: u32, form: &Form, value: &Value, out: &mut Writer) {
    match (form, value) {
        (Scalar, Value::String(text)) => out.bytes(number, text.as_bytes()),
        (Scalar, Value::Bool(value)) => out.varint(number, u64::from(*value)),
        (Scalar, Value::Number(value)) => out.fixed64(number, value.as_f64().unwrap_or_default().to_bits()),
        (Each(form), Value::Array(items)) => items.iter().for_each(|item| field(number, form, item, out)),
        (Scalar | Each(_), _) => {}
        (Integer, _) => out.varint(number, value.as_i64().unwrap_or_default().cast_unsigned()),
        (Yaml, _) if levels(value) > MAX_INDENTED_LEVELS => out.bytes(number, value.to_string().as_bytes()),
        (Yaml, _) => out.bytes(number, &yaml::encode(value)),
        (Within(inner, form), _) => out.nested(number, |out| field(*inner, form, value, out)),
        (Named(inner, form), _) => out.nested(number, |out| pairs(*inner, form, value, "", out)),
        (Message(members), _) => out.nested(number, |out| message(members, value, out)),
        (Choice(choose), _) => {
            let (inner, form) = choose(value);
            field(number, &Within(inner, form), value, out);
        }
    }
}

fn levels(value: &Value) -> usize {
    let below = match value {
        Value::Array(items) => items.iter().map(levels).max(),
        Value::Object(fields) => fields.values().map(levels).max(),
        _ => None,
    };
    below.map_or(0, |deepest| deepest + 1)
}
