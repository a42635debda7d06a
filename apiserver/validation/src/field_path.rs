//! Paths to the fields that a schema describes: `.spec.size`, `.labels['a.b']`.

use quorate_api::field::FieldPath;
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    Dots,
    DotsAndBrackets,
}

/// The schema of the field at `path` and the path as messages spell it, or why there is no such field.
pub fn resolve<'a>(mut node: &'a Value, mut path: &str, notation: Notation) -> Result<(&'a Value, FieldPath), String> {
    let mut spelled = FieldPath::root();
    while !path.is_empty() {
        let (name, rest) = match token(path) {
            (".", "") => return Err("unexpected end of JSON path".to_owned()),
            (".", rest) => token(rest),
            ("[", _) if notation == Notation::Dots => return Err("array notation is not allowed".to_owned()),
            ("[", rest) => {
                rest.strip_prefix('\'').and_then(|rest| rest.split_once("']")).ok_or("expected single quoted string")?
            }
            (other, _) => return Err(format!("expected [ or . but got: {other}")),
        };
        let name = name.replace("\\'", "'");
        (node, spelled) = match node.get("properties") {
            Some(named) => (&named[&name], spelled.child(&name)),
            None => (&node["additionalProperties"], spelled.key(&name)),
        };
        if node.is_null() {
            return Err("does not refer to a valid field".to_owned());
        }
        path = rest;
    }
    Ok((node, spelled))
}

/// A delimiter, or the name before the next one; and the rest.
fn token(text: &str) -> (&str, &str) {
    text.split_at(text.find(['.', '[', ']']).map_or(text.len(), |end| end.max(1)))
}
