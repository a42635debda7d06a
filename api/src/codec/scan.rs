//! Finds the parts of canonical JSON without parsing it. The text has no white space, and is trusted to be JSON: any
//! other gives `None` or parts without meaning, never a panic.

use std::ops::Range;

/// Where `"key":VALUE` stands among the members of the object that `json` begins with, with the comma or brace behind it.
/// The object may be cut off after any member.
pub fn find(json: &[u8], key: &str) -> Option<Range<usize>> {
    let mut start = 1;
    loop {
        let member = json.get(start..)?;
        let end = start + length(member)?;
        if member.get(1..)?.strip_prefix(key.as_bytes()).is_some_and(|rest| rest.starts_with(b"\"")) {
            return Some(start..end);
        }
        start = end;
    }
}

/// The same for the last member, if it is `key` with a text; found without a walk over the others.
pub fn last_text(json: &[u8], key: &str) -> Option<Range<usize>> {
    let text = json.get(..json.len().checked_sub(1)?)?.strip_suffix(b"\"")?;
    let opening = text.iter().rposition(|byte| *byte == b'"')?;
    let before = text[..opening].strip_suffix(b"\":")?.strip_suffix(key.as_bytes())?.strip_suffix(b",\"")?;
    Some(before.len() + 1..json.len())
}

/// The length of the first member or item in `json`, with the comma or the closing bracket behind it.
pub(crate) fn length(json: &[u8]) -> Option<usize> {
    let mut bytes = json.iter();
    let mut depth = 0_usize;
    loop {
        match bytes.next()? {
            b'"' => loop {
                match bytes.next()? {
                    b'"' => break,
                    b'\\' => drop(bytes.next()),
                    _ => {}
                }
            },
            b',' | b'}' | b']' if depth == 0 => return Some(json.len() - bytes.len()),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_of_the_object_itself_are_found() {
        let json = r#"{"a":{"kind":"x"},"b":"\\\",\"kind\":[\\","kin":[1,{}],"kind":"K","z":"end"}"#;
        let found = |key| find(json.as_bytes(), key).map(|span| &json[span]);
        assert_eq!(
            ["kind", "kin", "z", "k"].map(found),
            [Some(r#""kind":"K","#), Some(r#""kin":[1,{}],"#), Some(r#""z":"end"}"#), None]
        );
        let last = |json: &'static str| last_text(json.as_bytes(), "z").map(|span| &json[span]);
        let all = [json, r#"{"a":{"b":1,"z":"x"}}"#, r#"{"a,\"z":"x"}"#, ""];
        assert_eq!(all.map(last), [Some(r#""z":"end"}"#), None, None, None]);
    }
}
