//! The syntax of the JSONPath by which a policy's status points into its spec.

/// What ends a name.
const BOUNDARIES: [char; 12] = [' ', '\t', '\r', '\n', '.', ',', '[', ']', '$', '@', '{', '}'];

/// The first thing wrong with a path. The operands of filters are not looked into.
pub(super) fn check(path: &str) -> Result<(), String> {
    let mut rest = path;
    while let Some(first) = rest.chars().next() {
        let tail = &rest[first.len_utf8()..];
        rest = match first {
            '}' => tail.split_once('{').map_or("", |(_, next)| next),
            '\n' | '\r' => return Err("unclosed action".to_owned()),
            ' ' | '@' | '$' => tail,
            '[' if tail.starts_with("?(") => {
                let (_, after) = tail.split_once(')').ok_or("unterminated filter")?;
                after.strip_prefix(']').ok_or("unclosed array expect ]")?
            }
            '[' => {
                let (indices, after) = tail.split_once(']').ok_or("unterminated array")?;
                if let Some(bad) = indices.split(',').map(str::trim).find(|index| !is_index(index)) {
                    return Err(format!("invalid array index {bad}"));
                }
                after
            }
            '"' | '\'' => tail.split_once(first).ok_or("unterminated quoted string")?.1,
            '+' | '-' | '0'..='9' => {
                let after = tail.trim_start_matches(|letter: char| letter == '.' || letter.is_ascii_digit());
                let number = &rest[..rest.len() - after.len()];
                number.parse::<f64>().map_err(|_invalid| format!("cannot parse number {number}"))?;
                after
            }
            '.' if tail.starts_with("...") => return Err("invalid multiple recursive descent".to_owned()),
            _ if first.is_alphanumeric() || matches!(first, '.' | '_') => {
                tail.trim_start_matches(|letter| !BOUNDARIES.contains(&letter))
            }
            _ => return Err(format!("unrecognized character in action: U+{:04X} '{first}'", u32::from(first))),
        };
    }
    Ok(())
}

/// `*`, `'key'`, or `start:end:step`.
fn is_index(text: &str) -> bool {
    let is_key = text.strip_prefix('\'').is_some_and(|rest| rest.ends_with('\''));
    text == "*" || is_key || text.splitn(3, ':').all(|bound| bound.is_empty() || bound.parse::<i64>().is_ok())
}
