//! Configuration files that users write by hand. A byte order mark, CRLF and empty documents are fine in all of them.

use serde_json::Value;

pub const SECOND_DOCUMENT: &str = "more than one YAML document; merge them, or remove all but one";

/// The file's only document that is not empty, with YAML's own types.
pub fn document(text: &str) -> Result<Value, serde_saphyr::Error> {
    let mut documents: Vec<Value> = serde_saphyr::from_multiple(without_bom(text))?;
    documents.retain(|document| !document.is_null());
    if documents.len() > 1 {
        return Err(serde::de::Error::custom(SECOND_DOCUMENT));
    }
    Ok(documents.pop().unwrap_or_default())
}

pub fn without_bom(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}
