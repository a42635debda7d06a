//! Objects of any built-in type, drawn from its schema: input for property tests and fuzzers. They have the right
//! types and seldom make sense.

use serde_json::{Map, Value, json};

use crate::schema::{Field, FieldType, Shape, Type};

/// Nesting of generated messages; types that contain themselves end here.
const MAX_LEVELS: usize = 7;

/// Texts of the grammars that fields have, and of none.
const TEXTS: [&str; 16] = [
    "",
    "a",
    "b",
    "default",
    "ü\u{1f600}\n\"",
    "x-y.z",
    "example.com/a",
    "*",
    "/",
    "../a",
    "10.0.0.1",
    "fd00::/64",
    "1",
    "*/5 * * * *",
    "None",
    "https://a:1/b",
];
const KEYS: [&str; 6] = ["a", "cpu", "memory", "storage", "hugepages-2Mi", "example.com/a"];

/// An object with each field given or left out by chance, the same for the same seed.
pub fn object(of: &'static Type, mut seed: u64) -> Value {
    // SplitMix64.
    drawn(of, &mut || {
        seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed.to_be_bytes()[0]
    })
}

/// An object by one byte of `choices` for each decision. Zeros leave out all that is left.
pub fn drawn(of: &'static Type, choices: &mut dyn FnMut() -> u8) -> Value {
    Value::Object(Draw(choices).message(of, MAX_LEVELS))
}

struct Draw<'a>(&'a mut dyn FnMut() -> u8);

impl Draw<'_> {
    fn below(&mut self, bound: usize) -> usize {
        usize::from(self.0()) % bound
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    fn message(&mut self, of: &'static Type, levels: usize) -> Map<String, Value> {
        // Large types stay small enough: some eight fields on the average.
        let chance = (of.fields.len() / 8).max(2);
        of.fields
            .iter()
            .filter_map(|field| {
                let given = levels > 0 && self.below(chance) == 1;
                let allowed = of.constraints().and_then(|constraints| constraints.enums.get(field.name));
                let texts = allowed.map_or(&TEXTS[..], Vec::as_slice);
                given.then(|| (field.name.to_owned(), self.field(field, texts, levels - 1)))
            })
            .collect()
    }

    fn field(&mut self, field: &'static Field, texts: &[&str], levels: usize) -> Value {
        match field.shape {
            Shape::One => self.element(field, texts, levels),
            Shape::List => (0..self.below(3)).map(|_| self.element(field, texts, levels)).collect(),
            Shape::Map => {
                let entries =
                    (0..self.below(3)).map(|_| (self.pick(&KEYS).to_owned(), self.element(field, texts, levels)));
                Value::Object(entries.collect())
            }
        }
    }

    fn element(&mut self, field: &'static Field, texts: &[&str], levels: usize) -> Value {
        match field.of {
            FieldType::String => self.pick(texts).into(),
            FieldType::Bool => (self.below(2) == 0).into(),
            FieldType::Int32 => self.pick(&[0, 1, -1, 80, i32::MAX, i32::MIN]).into(),
            FieldType::Int64 => self.pick(&[0, 1, -1, 30, i64::MAX, i64::MIN]).into(),
            FieldType::Double => self.pick(&[json!(0), json!(1.5), json!(-3), json!(1e300)]),
            FieldType::Bytes => self.pick(&["", "AA==", "aGVsbG8=", "/+8="]).into(),
            FieldType::Quantity => self.pick(&["0", "1", "500m", "1Gi", "128Mi", "1500m", "100k", "-1", "9e18"]).into(),
            FieldType::Time => {
                self.pick(&["2026-11-30T17:45:00Z", "1970-01-01T00:00:00Z", "1969-12-31T23:59:59Z"]).into()
            }
            FieldType::MicroTime => self.pick(&["2026-11-30T17:45:00.123456Z", "1969-12-31T23:59:59.000001Z"]).into(),
            FieldType::Duration => "1s".into(),
            FieldType::IntOrString => self.pick(&[json!(8080), json!(0), json!("http"), json!("25%"), json!("")]),
            FieldType::Raw => self.pick(&[json!({"a": [1, null, "x"]}), json!("text"), json!(1.25), json!(false)]),
            FieldType::Object => self.pick(&[json!({}), json!({"apiVersion": "g/v1", "kind": "K", "n": null})]),
            FieldType::Strings => self.pick(&[json!([]), json!(["a"]), json!(["b", ""])]),
            FieldType::Message(of) => Value::Object(self.message(of.get(), levels)),
            FieldType::SchemaOrBool(of) => {
                if self.below(2) == 0 {
                    (self.below(2) == 0).into()
                } else {
                    Value::Object(self.message(of.get(), levels))
                }
            }
            FieldType::SchemaOrArray(of) => match self.below(2) {
                0 => Value::Object(self.message(of.get(), levels)),
                _ => (0..self.below(3)).map(|_| Value::Object(self.message(of.get(), levels))).collect(),
            },
            FieldType::SchemaOrStrings(of) => match self.below(2) {
                0 => Value::Object(self.message(of.get(), levels)),
                _ => self.pick(&[json!([]), json!(["a", "b"])]),
            },
        }
    }
}
