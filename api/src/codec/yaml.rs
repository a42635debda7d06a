//! YAML in upstream's dialect (1.1, as go-yaml v2 has it): the first document is read as the JSON it stands for, and
//! values are written byte for byte as kube-apiserver writes them.

mod fault;
mod read;
mod scalar;
#[cfg(test)]
mod tests;
mod write;

pub use write::encode;

use super::{DecodeError, Decoded, FieldValidation, json};
use crate::schema::Type;

/// Reads a body; as [`json::decode`], but keys that stand twice are told by their line, ahead of unknown fields.
pub fn decode(
    bytes: &[u8],
    schema: Option<&'static Type>,
    validation: FieldValidation,
) -> Result<Decoded, DecodeError> {
    let Decoded { value, warnings: repeated } = document(bytes)?;
    let Decoded { value, warnings: unknown } = match schema {
        Some(_) => json::check(value, schema, FieldValidation::Warn)?,
        None => Decoded { value, warnings: Vec::new() },
    };
    let mut findings = match validation {
        FieldValidation::Strict if !repeated.is_empty() => vec![repeated_keys(&repeated)],
        _ => repeated,
    };
    findings.extend(unknown);
    validation.judge(value, findings)
}

/// The one error that upstream makes of all the warnings about keys that stand twice.
pub fn repeated_keys(warnings: &[String]) -> String {
    format!("yaml: unmarshal errors:\n  {}", warnings.join("\n  "))
}

fn document(bytes: &[u8]) -> Result<Decoded, DecodeError> {
    // Most bodies that say they are YAML are JSON (`kubectl apply` sends them), which is read many times faster.
    if bytes.trim_ascii_start().starts_with(b"{") {
        match json::decode(bytes, None, FieldValidation::Strict) {
            // A flow mapping begins the same way, and only the reader of YAML knows lines.
            Err(DecodeError::Syntax(_) | DecodeError::Strict(_)) => {}
            result => return result,
        }
    }
    read::document(bytes)
}
