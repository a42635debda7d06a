//! The syntax of JSONPath. A filter ends at the first `)` and a subscript at the first `]`, so neither holds its like, and
//! the recursion is shallow.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use serde_json::Value;

use super::{JsonPath, Step};

/// What ends a name.
const BOUNDARIES: [char; 12] = [' ', '\t', '\r', '\n', '.', ',', '[', ']', '$', '@', '{', '}'];
const OPERATOR_SIGNS: [char; 4] = ['!', '<', '>', '='];

/// A step and the text after it.
type Parsed<'a> = Result<(Step, &'a str), String>;

impl JsonPath {
    /// The error is in upstream's words.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (mut steps, mut rest) = (Vec::new(), text);
        loop {
            rest = rest.trim_start_matches([' ', '@', '$']);
            let Some(first) = rest.chars().next().filter(|first| *first != '}') else { return Ok(Self(steps)) };
            let tail = &rest[first.len_utf8()..];
            let descends = steps.last() == Some(&Step::Descendants);
            let is_letter = first.is_alphanumeric() || first == '_';
            let (step, after) = match first {
                '\n' | '\r' => return Err("unclosed action".to_owned()),
                '.' => match tail.strip_prefix('.') {
                    Some(_) if descends => return Err("invalid multiple recursive descent".to_owned()),
                    Some(after) => (Step::Descendants, after),
                    None => field(tail),
                },
                _ if is_letter && descends => field(rest),
                '[' => tail.strip_prefix("?(").map_or_else(|| subscript(tail), filter)?,
                '"' | '\'' => {
                    let (text, after) = until(tail, &[first]);
                    (Step::Literal(text.into()), after.strip_prefix(first).ok_or("unterminated quoted string")?)
                }
                '+' | '-' | '0'..='9' => number(rest)?,
                _ if is_letter => {
                    let (word, after) = until(rest, &BOUNDARIES);
                    (word.parse().map_or(Step::Word, |truth| Step::Literal(Value::Bool(truth))), after)
                }
                _ => return Err(format!("unrecognized character in action: U+{:04X} '{first}'", u32::from(first))),
            };
            steps.push(step);
            rest = after;
        }
    }
}

/// The text before the first of `ends` that has no backslash before it, without those; and the rest.
fn until<'a>(text: &'a str, ends: &[char]) -> (String, &'a str) {
    let (mut taken, mut rest) = (String::new(), text.chars());
    while !rest.as_str().starts_with(ends)
        && let Some(letter) = rest.next()
    {
        taken.extend(if letter == '\\' { rest.next() } else { Some(letter) });
    }
    (taken, rest.as_str())
}

fn field(text: &str) -> (Step, &str) {
    let (name, after) = until(text, &BOUNDARIES);
    (if name == "*" { Step::Children } else { Step::Field(name) }, after)
}

fn number(text: &str) -> Parsed<'_> {
    let after = text[1..].trim_start_matches(|letter: char| letter == '.' || letter.is_ascii_digit());
    let digits = &text[..text.len() - after.len()];
    let number = digits.parse::<i64>().map(Value::from).or_else(|_| digits.parse::<f64>().map(Value::from));
    Ok((Step::Literal(number.map_err(|_invalid| format!("cannot parse number {digits}"))?), after))
}

fn subscript(text: &str) -> Parsed<'_> {
    let (inner, after) = text.split_once(']').ok_or("unterminated array")?;
    let paths = inner.split(',').map(str::trim).map(|part| {
        match part.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
            Some(key) => JsonPath::parse(&format!(".{key}")),
            None => Ok(JsonPath(vec![range(part).ok_or_else(|| format!("invalid array index {part}"))?])),
        }
    });
    Ok((Step::Union(paths.collect::<Result<_, _>>()?), after))
}

/// `*`, `1`, or `start:end:stride`.
fn range(text: &str) -> Option<Step> {
    if let Ok(index) = text.parse() {
        return Some(Step::Index(index));
    }
    let mut bounds = if text == "*" { "" } else { text }.splitn(3, ':');
    let mut next = || bounds.next().filter(|bound| !bound.is_empty()).map(str::parse::<isize>).transpose().ok();
    Some(Step::Slice { start: next()?, end: next()?, stride: next()? })
}

fn filter(text: &str) -> Parsed<'_> {
    let mut open_quote = None;
    let ends = |letter: char| {
        match open_quote {
            Some(quote) if quote == letter => open_quote = None,
            None if matches!(letter, '"' | '\'') => open_quote = Some(letter),
            _ => {}
        }
        open_quote.is_none() && letter == ')'
    };
    let (inner, after) =
        text.split_once(ends).filter(|(inner, _)| !inner.contains("[?(")).ok_or("unterminated filter")?;
    let after = after.strip_prefix(']').ok_or("unclosed array expect ]")?;
    let (left, rest) = inner.split_at(inner.find(OPERATOR_SIGNS).unwrap_or(inner.len()));
    let right = rest.trim_start_matches(OPERATOR_SIGNS);
    let orders: &[Ordering] = match &rest[..rest.len() - right.len()] {
        "" => return Ok((Step::Filter(JsonPath::parse(left)?, None), after)),
        "==" => &[Equal],
        "!=" => &[Less, Greater],
        "<" => &[Less],
        "<=" => &[Less, Equal],
        ">" => &[Greater],
        ">=" => &[Greater, Equal],
        _ => &[],
    };
    Ok((Step::Filter(JsonPath::parse(left)?, Some((orders, JsonPath::parse(right)?))), after))
}
