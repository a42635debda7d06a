//! Applying patches: JSON patch, JSON merge patch, strategic merge patch.
//!
//! Each is a function from the current value and the patch to the new value; nothing here knows of objects' metadata,
//! versions or validation. Start at [`merge::apply`], the smallest.

pub mod json_patch;
pub mod merge;
pub mod strategic;
#[cfg(test)]
mod tests;

use serde_json::Value;
use thiserror::Error;

/// What one patch may shift or walk again, counted as JSON. Ten thousand small steps that each go over a whole large
/// value would take minutes.
pub(crate) const MAX_REVISITED_BYTES: usize = 16 << 20;

/// Counts towards [`MAX_REVISITED_BYTES`].
#[derive(Default)]
struct Effort(usize);

impl Effort {
    fn spend(&mut self, bytes: usize) -> Result<(), PatchError> {
        self.0 += bytes;
        if self.0 > MAX_REVISITED_BYTES { Err(PatchError::TooCostly) } else { Ok(()) }
    }
}

/// Why a patch was not applied.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PatchError {
    /// Not a patch at all (400).
    #[error("{0}")]
    Malformed(String),
    /// A patch that asks for something its format does not allow (400).
    #[error("{0}")]
    Invalid(String),
    /// A strategic patch that cannot be merged; upstream gives these no reason (500).
    #[error("{0}")]
    Unmergeable(String),
    /// More operations than allowed (413).
    #[error("The allowed maximum operations in a JSON patch is {max}, got {found}")]
    TooManyOperations { max: usize, found: usize },
    /// Beyond [`MAX_REVISITED_BYTES`] (413).
    #[error("the patch changes the same large values too often; send it in parts")]
    TooCostly,
    /// The copies of a patch would grow the object too far (422).
    #[error("Unable to complete the copy, the accumulated size increase of copy is {found}, exceeding the limit {max}")]
    CopiesTooLarge { max: usize, found: usize },
    /// The patch does not fit the current value (422).
    #[error("{0}")]
    DoesNotApply(String),
    /// A `test` operation found another value (422).
    #[error("testing value {path} failed: test failed")]
    TestFailed { path: String },
}

impl PatchError {
    /// The HTTP status the error answers with.
    pub fn code(&self) -> u16 {
        match self {
            Self::Malformed(_) | Self::Invalid(_) => 400,
            Self::TooManyOperations { .. } | Self::TooCostly => 413,
            Self::DoesNotApply(_) | Self::TestFailed { .. } | Self::CopiesTooLarge { .. } => 422,
            Self::Unmergeable(_) => 500,
        }
    }
}

/// A value as Go prints it: `map[a:[x 1] b:<nil>]`.
pub fn go_text(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::Array(items) => format!("[{}]", items.iter().map(go_text).collect::<Vec<_>>().join(" ")),
        Value::Object(map) => {
            let pairs: Vec<String> = map.iter().map(|(key, value)| format!("{key}:{}", go_text(value))).collect();
            format!("map[{}]", pairs.join(" "))
        }
    }
}
