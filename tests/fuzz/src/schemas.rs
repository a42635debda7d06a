//! Schemas of custom resources, valid or not, with objects that fit them more or less.

use quorate_api::field::FieldPath;
use quorate_api::structural::{Malformed, Structural};
use quorate_validation::json_path::JsonPath;
use quorate_validation::{Validator, Write, definition};
use serde_json::{Value, json};

use crate::Input;

const NAMES: [&str; 5] = ["a", "b", "kind", "metadata", "status"];
const TYPES: [&str; 7] = ["object", "array", "string", "integer", "number", "boolean", ""];
const FLAGS: &str = "nullable exclusiveMinimum exclusiveMaximum x-kubernetes-int-or-string x-kubernetes-embedded-resource \
    x-kubernetes-preserve-unknown-fields";
const BOUNDS: &str = "minimum maximum multipleOf minLength maxLength minItems maxItems minProperties maxProperties";
const FORMATS: &str = "byte cidr creditcard date-time duration email hostname isbn mac rgbcolor uri uuid4 int32 float";
const TEXT: [&str; 12] = ["a", "0", "-", ".", ":", "@", "/", "=", "2020-01-01T", "µs", "rgb(", ")"];
const PATTERN: [&str; 11] = ["a", "(", ")", "[", "]", "*", "{9}", "|", "\\", "\\w", "^"];
const RULE: [&str; 9] = ["self", "oldSelf", ".a", " == ", " < 1", ".size()", ".all(x, x", ")", "[0]"];
const PATH: [&str; 14] = [".a", ".", "*", "[", "]", "[?(@", ")]", "==", "'", "-1", "0", ":", ",", "\\"];

/// To prune or default twice is to do it once; without rules, an update is never judged more strictly than a create.
pub fn schema(input: &mut Input<'_>) {
    let source = json!({"type": "object", "properties": {"a": node(input, 3)}});
    definition::check(&source, &FieldPath::root(), &[]);
    let schema = Structural::read(&source);
    let [mut new, old] = [(); 2].map(|()| json!({"a": value(input, 3)}));
    schema.prune(&mut new, true);
    assert_eq!(schema.prune(&mut new, true), Vec::<String>::new());
    schema.drop_nulls(&mut new);
    schema.coerce_embedded(&mut new, false, Malformed::Drop).expect("what is stored stays readable");
    schema.fill_defaults(&mut new).expect("they are small");
    let defaulted = new.clone();
    assert_eq!((schema.fill_defaults(&mut new), &new), (Ok(()), &defaulted));
    let validator = Validator::new(&source, &schema);
    let [created, updated] =
        [None, Some(&old)].map(|old| validator.validate(&schema, Write { new: &new, old, only_status: false }));
    assert_eq!(created.warnings, []);
    if !source.to_string().contains("x-kubernetes-validations") {
        assert!(updated.errors.iter().all(|error| created.errors.contains(error)), "{updated:?} {created:?}");
    }
    if let Ok(path) = JsonPath::parse(&input.text(&PATH)) {
        path.first(&old);
    }
}

fn word(input: &mut Input<'_>, words: &'static str) -> &'static str {
    let words: Vec<&'static str> = words.split(' ').collect();
    words[input.below(words.len())]
}

fn node(input: &mut Input<'_>, depth: usize) -> Value {
    let mut schema = json!({"type": input.pick(&TYPES)});
    for _ in 0..input.below(6) {
        let (keyword, said) = match input.below(if depth == 0 { 9 } else { 12 }) {
            0 => (word(input, FLAGS), json!(true)),
            1 => (word(input, BOUNDS), number(input)),
            2 => ("format", json!(word(input, FORMATS))),
            3 => ("pattern", json!(input.text(&PATTERN))),
            4 => ("default", value(input, 2)),
            5 => ("enum", json!([value(input, 1)])),
            6 => (word(input, "required x-kubernetes-list-map-keys"), json!([input.pick(&NAMES)])),
            7 => ("x-kubernetes-list-type", json!(word(input, "set map"))),
            8 => ("x-kubernetes-validations", json!([{"rule": input.text(&RULE), "fieldPath": input.text(&PATH)}])),
            9 => (word(input, "items additionalProperties not"), node(input, depth - 1)),
            10 => (word(input, "allOf anyOf oneOf"), json!([node(input, depth - 1), node(input, depth - 1)])),
            _ => ("properties", (0..2).map(|_| (*input.pick(&NAMES), node(input, depth - 1))).collect()),
        };
        schema[keyword] = said;
    }
    schema
}

fn number(input: &mut Input<'_>) -> Value {
    word(input, "0 1 2 -1 0.5 1e308 -9223372036854775808 9223372036854775807").parse().expect("a number")
}

fn value(input: &mut Input<'_>, depth: usize) -> Value {
    match input.below(if depth == 0 { 4 } else { 6 }) {
        0 => Value::Null,
        1 => json!(true),
        2 => number(input),
        3 => json!(input.text(&TEXT)),
        4 => (0..input.below(4)).map(|_| value(input, depth - 1)).collect(),
        _ => (0..input.below(4)).map(|_| (*input.pick(&NAMES), value(input, depth - 1))).collect(),
    }
}
