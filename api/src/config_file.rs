//! Configuration files that users write by hand. A byte order mark, CRLF and empty documents are fine in all of them.

mod reader;
mod tree;

use std::borrow::Cow;
use std::fmt::Display;

use serde_json::Value;

use self::reader::Reader;
pub use self::tree::{Cause, Content, Entry, Error, Node};

pub const SECOND_DOCUMENT: &str = "more than one YAML document; merge them, or remove all but one";

/// Each value that is tried in quotes costs another read of the file.
const RETRIES_MAX: usize = 64;

/// The result of `read`, unless it would drop part of the file: a repeated key, or a second document. Where `read` fails
/// on a name that YAML takes for a number or a boolean, such as `007` or `no`, the error gains its line and key.
pub fn load<T, E: Display>(text: &str, read: impl Fn(&str) -> Result<T, E>) -> Result<T, String> {
    let text = without_bom(text);
    let not_strings = Reader::read(text).map_err(|error| error.to_string())?.not_strings;
    let attempt = |text: &str| read(text).map_err(|error| format!("{error:#}"));
    attempt(text).map_err(|error| {
        let culprit = not_strings.iter().take(RETRIES_MAX).find(|scalar| {
            let quoted = format!("\"{}\"", &text[scalar.bytes.clone()]);
            let mut changed = text.to_owned();
            changed.replace_range(scalar.bytes.clone(), &quoted);
            // A real number or boolean fails in quotes instead.
            attempt(&changed).err().is_none_or(|other| other != error && !other.contains(&quoted))
        });
        match culprit {
            Some(scalar) => format!("line {}: {}: put the value in quotes ({error})", scalar.line, scalar.path),
            None => error,
        }
    })
}

/// The file's only document that is not empty, with YAML's own types. The error quotes nothing of the file, which may hold
/// secrets.
pub fn document(text: &str) -> Result<Value, String> {
    let text = without_bom(text);
    Reader::read(text).map_err(|error| error.to_string())?;
    let documents: Vec<Value> = serde_saphyr::from_multiple(text).map_err(|error| match error.location() {
        Some(at) => format!("invalid YAML at line {}, column {}", at.line(), at.column()),
        None => "invalid YAML".to_owned(),
    })?;
    Ok(documents.into_iter().find(|document| !document.is_null()).unwrap_or_default())
}

/// The file's only document that is not empty, with aliases and `<<` resolved, and scalars as they were typed.
pub fn tree(text: &str) -> Result<Option<Node>, Error> {
    let reader = Reader::read(without_bom(text))?;
    reader.failure.map_or(Ok(reader.root), Err)
}

/// The text of a file in UTF-8, or in the UTF-16 that PowerShell writes, without its byte order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let (text, _encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed { Err("the text is not UTF-8; save the file as UTF-8".to_owned()) } else { Ok(text) }
}

pub fn without_bom(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Rule {
        enabled: bool,
        names: Vec<String>,
    }

    fn rules(text: &str) -> Result<Vec<Rule>, String> {
        load(text, |text| Vec::deserialize(&document(text)?["rules"]).map_err(|error| error.to_string()))
    }

    #[test]
    fn a_name_that_yaml_takes_for_something_else_is_refused_with_its_line_and_key() {
        for name in ["007", "1.10", "no", "0x1f", "1e3"] {
            let text = format!("\u{feff}# é\r\nrules:\r\n- enabled: true\r\n  names: [a, {name}]\r\n");
            let error = rules(&text).unwrap_err();
            assert!(error.starts_with("line 4: rules[0].names[1]: put the value in quotes ("), "{error}");
            let rule = rules(&text.replace(name, &format!("'{name}'"))).unwrap().remove(0);
            assert_eq!((rule.enabled, &rule.names[1][..]), (true, name));
        }
        assert_eq!(rules("rules: [{enabled: true}]").unwrap_err(), "missing field `names`");
    }

    #[test]
    fn nothing_of_a_file_is_dropped() {
        let repeated = rules("rules:\n- names: []\n  enabled: true\n  names: [a]").unwrap_err();
        assert_eq!(repeated, "line 4: rules[0].names is already set on line 2; remove one of them");
        assert_eq!(rules("rules: []\n---\nrules: []").unwrap_err(), format!("line 3: {SECOND_DOCUMENT}"));
        let merged = "---\nrules:\n- &a {enabled: true, names: []}\n- {<<: *a, names: [b]}\n- *a\n---\n# end\n";
        assert_eq!(rules(merged).unwrap().len(), 3);
    }

    #[test]
    fn a_syntax_error_quotes_nothing() {
        let error = document("token: secret\nusers: [\n").unwrap_err();
        assert!(error.starts_with("invalid YAML at line ") && !error.contains("secret"), "{error}");
    }
}
