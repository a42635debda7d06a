//! The types of a scenario's values, read from the tree of its YAML file.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_api::config_file::{self, Cause, Content};
pub(crate) use quorate_api::config_file::{Entry, Node};
use serde_json::Value;

const MAX_DURATION: Duration = Duration::from_secs(24 * 3600);

/// A mistake in a file. The message names the cause and the next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) line: usize,
    pub(crate) message: String,
}

pub(crate) type Checked<T> = Result<T, Problem>;

pub(crate) fn refuse<T>(line: usize, message: impl Into<String>) -> Checked<T> {
    Err(Problem { line, message: message.into() })
}

/// The only document of `text` that is not empty.
pub(crate) fn parse(text: &str) -> Checked<Node> {
    let root = config_file::tree(text).or_else(|error| {
        let message = match &error.cause {
            Cause::Syntax(detail) => format!("invalid YAML: {detail}; check the indentation and quotes"),
            Cause::SecondDocument => {
                "a second YAML document; give each scenario, and the manifests, a file of their own".to_owned()
            }
            Cause::RepeatedKey { key, first_line, .. } => {
                format!("{key:?} is already set on line {first_line}; remove one")
            }
            Cause::TooLarge => format!("{}; split the scenario", error.cause),
            Cause::NotAKey => "expected a key, as in `for: 5s`".to_owned(),
            Cause::NotAValue => error.cause.to_string(),
        };
        refuse(error.line, message)
    })?;
    root.map_or_else(|| refuse(1, "the file is empty; start from a scenario in examples/chaos/"), Ok)
}

/// The node on one line, which reads back the same.
pub(crate) fn flow(node: &Node) -> String {
    let scalar = |text: &str, is_plain: bool| {
        let is_safe = text.contains(|letter: char| letter.is_ascii_alphanumeric())
            && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-+=/".contains(letter));
        if is_plain && is_safe { text.to_owned() } else { Value::from(text).to_string() }
    };

    match &node.content {
        Content::Scalar(text) => scalar(text, node.is_plain),
        Content::List(items) => format!("[{}]", items.iter().map(flow).collect::<Vec<_>>().join(", ")),
        Content::Map(entries) => {
            let pair = |entry: &Entry| {
                format!("{}: {}", scalar(&entry.key, !entry.key.eq_ignore_ascii_case("null")), flow(&entry.value))
            };
            format!("{{{}}}", entries.iter().map(pair).collect::<Vec<_>>().join(", "))
        }
        Content::Null => "null".to_owned(),
    }
}

/// Numbers and booleans are those that JSON would take; any other scalar is text.
pub(crate) fn json(node: &Node) -> Value {
    match &node.content {
        Content::Scalar(text) if node.is_plain => serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into()),
        Content::Scalar(text) => text.as_str().into(),
        Content::List(items) => items.iter().map(json).collect(),
        Content::Map(entries) => entries.iter().map(|entry| (entry.key.clone(), json(&entry.value))).collect(),
        Content::Null => Value::Null,
    }
}

impl Typed for Node {
    fn node(&self) -> &Node {
        self
    }
}

/// What a node may be read as.
pub(crate) trait Typed {
    fn node(&self) -> &Node;

    fn refuse<T>(&self, message: impl Into<String>) -> Checked<T> {
        refuse(self.node().line, message)
    }

    fn text(&self) -> Checked<&str> {
        match &self.node().content {
            Content::Scalar(text) => Ok(text),
            Content::Null => self.refuse("the value is missing; give one, or remove the key"),
            _ => self.refuse("expected a single value, not a list or a mapping"),
        }
    }

    fn is_scalar(&self) -> bool {
        matches!(self.node().content, Content::Scalar(_))
    }

    /// A single value counts as a list of one.
    fn list(&self) -> Checked<&[Node]> {
        match &self.node().content {
            Content::List(items) => Ok(items),
            Content::Null => Ok(&[]),
            Content::Scalar(_) => Ok(std::slice::from_ref(self.node())),
            Content::Map(_) => self.refuse("expected a list; begin each item with `- `"),
        }
    }

    fn texts(&self) -> Checked<Vec<String>> {
        self.list()?.iter().map(|item| item.text().map(str::to_owned)).collect()
    }

    fn entries(&self) -> Checked<&[Entry]> {
        match &self.node().content {
            Content::Map(entries) => Ok(entries),
            Content::Null => Ok(&[]),
            _ => self.refuse("expected a mapping of `key: value`"),
        }
    }

    /// The mapping `what`, which may have no other keys than `known`.
    fn fields<'a>(&'a self, what: &'a str, known: &[&str]) -> Checked<Fields<'a>> {
        let entries = self.entries()?;
        match entries.iter().find(|entry| !known.contains(&entry.key.as_str())) {
            Some(Entry { key, line, .. }) => {
                refuse(*line, format!("unknown key {key:?} in {what}; use one of: {}", known.join(", ")))
            }
            None => Ok(Fields { what, line: self.node().line, entries }),
        }
    }

    /// The one entry whose key is among `kinds`: it says which kind of `what` this mapping is.
    fn kind(&self, what: &str, kinds: &[&str], options: &[&str]) -> Checked<&Entry> {
        let entries = if self.is_scalar() { &[] } else { self.entries()? };
        let mut found = entries.iter().filter(|entry| kinds.contains(&entry.key.as_str()));
        let unknown = entries.iter().find(|entry| !options.contains(&entry.key.as_str()));
        match (found.next(), found.next(), unknown) {
            (Some(entry), None, _) => Ok(entry),
            (Some(first), Some(second), _) => refuse(
                second.line,
                format!("{} and {} are in one item; begin each {what} with `- `", first.key, second.key),
            ),
            (None, _, Some(Entry { key, line, .. })) => {
                refuse(*line, format!("unknown {what} {key:?}; use one of: {}", kinds.join(", ")))
            }
            (None, _, None) => self.refuse(format!("this {what} needs one of these keys: {}", kinds.join(", "))),
        }
    }

    fn number(&self, range: RangeInclusive<usize>) -> Checked<usize> {
        let text = self.text()?;
        // `3.0` and `1e3` are whole numbers too. Up to 2^53, the shortest form of a float has all its digits.
        let exact = || decimal(text).filter(|number| number.abs() < 9e15)?.to_string().parse().ok();
        text.trim().parse().ok().or_else(exact).filter(|number| range.contains(number)).map_or_else(
            || {
                self.refuse(format!(
                    "invalid number {text:?}; use a whole number from {} to {}",
                    range.start(),
                    range.end()
                ))
            },
            Ok,
        )
    }

    fn boolean(&self) -> Checked<bool> {
        match self.text()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            other => self.refuse(format!("invalid boolean {other:?}; use true or false")),
        }
    }

    /// In nanoseconds, with its sign.
    fn offset(&self) -> Checked<i64> {
        let text = self.text()?;
        // `3 s` is clear, but `1 5s` is not.
        let joined = match text.trim().split_once(' ') {
            Some((number, unit)) if unit.chars().all(char::is_alphabetic) => format!("{number}{unit}"),
            _ => text.trim().to_owned(),
        };
        quorate_api::duration::nanoseconds(&joined)
            .or_else(|_| self.refuse(format!("invalid duration {text:?} (examples: 500ms, 30s, 1m30s)")))
    }

    fn duration(&self) -> Checked<Duration> {
        self.duration_in(Duration::ZERO..=MAX_DURATION)
    }

    fn duration_in(&self, range: RangeInclusive<Duration>) -> Checked<Duration> {
        match u64::try_from(self.offset()?).map(Duration::from_nanos) {
            Ok(duration) if range.contains(&duration) => Ok(duration),
            _ => self.refuse(format!("{} is out of range; use {:?} to {:?}", self.text()?, range.start(), range.end())),
        }
    }

    /// As a share of 1. The sign is required, because `0.5` could be either.
    fn percentage(&self) -> Checked<f64> {
        let text = self.text()?;
        match text.trim().strip_suffix('%').and_then(decimal) {
            Some(percent) if (0.0..=100.0).contains(&percent) => Ok(percent / 100.0),
            _ => self.refuse(format!("invalid percentage {text:?} (examples: 0%, 0.5%, 20%)")),
        }
    }

    /// A DNS label, which is safe in paths, flags and object names.
    fn name(&self, longest: usize) -> Checked<String> {
        let text = self.text()?;
        let is_allowed = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
        if text.is_empty() || text.len() > longest || !text.chars().all(is_allowed) || text.trim_matches('-') != text {
            return self.refuse(format!("invalid name {text:?}; use up to {longest} of a-z, 0-9 and inner hyphens"));
        }
        Ok(text.to_owned())
    }
}

/// A finite number as YAML writes it, in which `_` may group digits.
pub(crate) fn decimal(text: &str) -> Option<f64> {
    text.trim().replace('_', "").parse().ok().filter(|number: &f64| number.is_finite())
}

/// A share of 1 as a percentage with `decimals` digits, or as many more as it was given with.
pub(crate) fn percent(share: f64, decimals: usize) -> String {
    let needed =
        format!("{:.8}", share * 100.0).rsplit('.').next().map_or(0, |digits| digits.trim_end_matches('0').len());
    format!("{:.*}%", needed.max(decimals), share * 100.0)
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Fields<'a> {
    what: &'a str,
    line: usize,
    entries: &'a [Entry],
}

impl<'a> Fields<'a> {
    pub(crate) fn entry(&self, key: &str) -> Option<&'a Entry> {
        self.entries.iter().find(|entry| entry.key == key)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&'a Node> {
        self.entry(key).map(|entry| &entry.value)
    }

    pub(crate) fn need(&self, key: &str, example: &str) -> Checked<&'a Node> {
        self.get(key)
            .map_or_else(|| refuse(self.line, format!("{} needs `{key}`, as in `{key}: {example}`", self.what)), Ok)
    }

    pub(crate) fn or<T>(&self, key: &str, default: T, read: impl FnOnce(&'a Node) -> Checked<T>) -> Checked<T> {
        self.get(key).map_or(Ok(default), read)
    }

    pub(crate) fn each<T>(&self, key: &str, read: impl FnMut(&'a Node) -> Checked<T>) -> Checked<Vec<T>> {
        self.or(key, Vec::new(), |node| node.list()?.iter().map(read).collect())
    }
}
