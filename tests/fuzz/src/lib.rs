//! Fuzz targets for everything that reads what a stranger wrote.
//!
//! Knows the pure crates alone; the server around it is tried by `apiserver/tests/it/arbitrary.rs`.
//!
//! Start at [`Input`]. Flow: the fuzzer's bytes → choices → an object drawn from a schema, or a text of a grammar's words →
//! damage → the parser → its laws.
//!
//! Invariants: each target names its own; none may panic or overflow. Bounds: time and memory of one input, in `tests/fuzz/run`.

pub mod codecs;
pub mod expressions;
pub mod schemas;
pub mod texts;
pub mod tokens;
pub mod upgrade;
pub mod writes;

use quorate_api::name::Gvk;
use quorate_api::resource;
use quorate_api::schema::{self, Type, sample};
use serde_json::Value;

/// The fuzzer's bytes, read as choices; zeros after their end.
pub struct Input<'a>(&'a [u8]);

impl<'a> From<&'a [u8]> for Input<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }
}

impl<'a> Input<'a> {
    fn take(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length.min(self.0.len()));
        self.0 = rest;
        taken
    }

    fn byte(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or_default()
    }

    fn below(&mut self, bound: usize) -> usize {
        let high = if bound > 256 { self.byte() } else { 0 };
        usize::from(u16::from_be_bytes([high, self.byte()])) % bound
    }

    fn pick<'c, T>(&mut self, choices: &'c [T]) -> &'c T {
        &choices[self.below(choices.len())]
    }

    fn kind(&mut self) -> (Gvk, &'static Type) {
        let rows = resource::table().rows();
        let row = self.pick(&rows[..rows.partition_point(|row| !row.legacy)]);
        let gvk = row.gvk(&self.pick(&row.versions).name);
        let of = schema::for_gvk(&gvk).expect("every row has a schema");
        (gvk, of)
    }

    fn object(&mut self, gvk: &Gvk, of: &'static Type) -> Value {
        let mut object = sample::drawn(of, &mut || self.byte());
        object["apiVersion"] = gvk.api_version().into();
        object["kind"] = gvk.kind.as_str().into();
        object
    }

    /// Words of a grammar, and any bytes between them.
    fn phrase(&mut self, words: &[&str]) -> Vec<u8> {
        let mut phrase = Vec::new();
        for _ in 0..self.below(32) {
            let choice = self.below(words.len() + 8);
            phrase.extend(words.get(choice).map_or_else(|| self.take(choice - words.len()), |word| word.as_bytes()));
        }
        phrase
    }

    fn text(&mut self, words: &[&str]) -> String {
        String::from_utf8_lossy(&self.phrase(words)).into_owned()
    }

    /// With some parts replaced by phrases.
    fn damaged(&mut self, mut bytes: Vec<u8>, words: &[&str]) -> Vec<u8> {
        for _ in 0..self.below(4) {
            let from = self.below(bytes.len() + 1);
            let to = from + self.below(bytes.len() - from + 1);
            bytes.splice(from..to, self.phrase(words));
        }
        bytes
    }

    /// A JSON pointer to something that is there.
    fn pointer(&mut self, mut value: &Value) -> String {
        let mut pointer = String::new();
        for _ in 0..self.below(8) {
            let steps: Vec<(String, &Value)> = match value {
                Value::Object(fields) => fields.iter().map(|(name, field)| (name.clone(), field)).collect(),
                Value::Array(items) => items.iter().enumerate().map(|(at, item)| (at.to_string(), item)).collect(),
                _ => Vec::new(),
            };
            if steps.is_empty() {
                break;
            }
            let (step, below) = self.pick(&steps);
            pointer = format!("{pointer}/{}", step.replace('~', "~0").replace('/', "~1"));
            value = below;
        }
        pointer
    }
}
