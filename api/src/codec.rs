//! Bodies to values and back: JSON, YAML, protobuf, CBOR, and the normal form that is stored.
//!
//! Start at [`json::decode`]. A body is read in two steps. *Decoding* checks types, drops fields the kind does not have
//! and reports them, and brings scalars into their normal form; it invents nothing, so that a patch or an applied
//! configuration says only what its author said. [`canonicalize`] then makes two objects that mean the same the same
//! bytes: it runs on the whole object after defaulting.

mod canonical;
pub mod cbor;
mod extent;
pub mod json;
mod normal;
pub mod protobuf;
pub mod scan;
mod syntax;
mod unicode;
mod visit;
pub mod yaml;

#[cfg(test)]
pub(crate) mod tests;

pub(crate) use canonical::canonicalize_changed;
pub use canonical::{canonicalize, canonicalize_map};
pub use extent::Extent;
pub use normal::base64_fault;
pub use syntax::fault as syntax_fault;

use serde_json::Value;
use thiserror::Error;

/// Longer request bodies are refused with 413.
pub const MAX_BODY_BYTES: usize = 3 << 20;

/// Objects and arrays inside each other. The deepest real bodies (schemas of custom resources) stay below 64. Readers of
/// JSON that go no deeper than 127 must still find an object in a list or a watch.
pub const MAX_DEPTH: usize = 120;
/// Messages, and other objects that have a field, in one body. Each takes two bytes there and some 700 in memory; the
/// largest real bodies have a few ten thousand.
pub const MAX_OBJECTS: usize = 1 << 17;
/// Unknown and duplicate fields reported of one body; further ones are dropped without a word.
pub const MAX_STRICT_FINDINGS: usize = 100;
/// A finding names where it is; a longer text is cut, so that many below one long name stay short.
pub const MAX_FINDING_BYTES: usize = 1024;

/// What becomes of unknown and duplicate fields: the request's `fieldValidation`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    Ignore,
    /// The default of the API.
    #[default]
    Warn,
    Strict,
}

/// A body that was understood.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded {
    pub value: Value,
    /// One text per finding, for `Warning` headers.
    pub warnings: Vec<String>,
}

/// Why a body was not understood. All of these are a client's mistake (400).
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// Not JSON (or YAML) at all.
    #[error("{0}")]
    Syntax(String),
    /// A value of the wrong JSON type, worded as Go's decoder does.
    #[error("json: cannot unmarshal {found} into Go {target} of type {expected}")]
    WrongType { found: String, target: String, expected: String },
    /// A text that its type cannot be read from (a quantity, a time, base64).
    #[error("{0}")]
    BadScalar(String),
    #[error("strict decoding error: {}", .0.join(", "))]
    Strict(Vec<String>),
    #[error("exceeded max depth")]
    TooDeep,
    #[error("the body holds more than {MAX_OBJECTS} objects")]
    TooManyObjects,
}

// === impl FieldValidation ===

impl FieldValidation {
    fn judge(self, value: Value, findings: Vec<String>) -> Result<Decoded, DecodeError> {
        match self {
            Self::Strict if !findings.is_empty() => Err(DecodeError::Strict(findings)),
            Self::Strict | Self::Warn => Ok(Decoded { value, warnings: findings }),
            Self::Ignore => Ok(Decoded { value, warnings: Vec::new() }),
        }
    }

    /// The query parameter's value; empty means the default.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "Warn" => Some(Self::Warn),
            "Ignore" => Some(Self::Ignore),
            "Strict" => Some(Self::Strict),
            _ => None,
        }
    }
}
