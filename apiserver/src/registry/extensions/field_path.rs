//! Paths to the fields that a schema describes: `.spec.size`, `.labels['a.b']`.

use crate::registry::rules::At;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Notation {
    Dots,
    DotsAndBrackets,
}

/// The schema of the field at `path`, or why there is none.
pub(super) fn resolve<'a>(schema: &At<'a>, mut path: &str, notation: Notation) -> Result<At<'a>, String> {
    let mut node = schema.clone();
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
        let named = node.field("properties");
        node = if named.is_set() { named.key(&name.replace("\\'", "'")) } else { node.field("additionalProperties") };
        if !node.is_set() {
            return Err("does not refer to a valid field".to_owned());
        }
        path = rest;
    }
    Ok(node)
}

/// A delimiter, or the name before the next one; and the rest.
fn token(text: &str) -> (&str, &str) {
    text.split_at(text.find(['.', '[', ']']).map_or(text.len(), |end| end.max(1)))
}
