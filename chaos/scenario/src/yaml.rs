//! YAML as a tree in which every value has its line. Scalars stay as typed, so a zone may be named `no` or `007`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StrInput};

const MAX_DEPTH: usize = 24;
/// Counts the copies that aliases make, too.
const MAX_NODES: usize = 50_000;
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

#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) line: usize,
    value: Value,
}

#[derive(Debug, Clone)]
enum Value {
    Null,
    Scalar(String),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) line: usize,
    pub(crate) value: Node,
}

/// The only document of `text` that is not empty.
pub(crate) fn parse(text: &str) -> Checked<Node> {
    let mut reader = Reader { parser: Parser::new_from_str(text), line: 1, anchors: BTreeMap::new(), nodes: 0 };
    let mut found = None;
    loop {
        let node = match reader.next()? {
            Event::StreamEnd => break,
            Event::StreamStart | Event::DocumentStart(..) | Event::DocumentEnd => continue,
            event => reader.node(event, 0)?,
        };
        match node.value {
            Value::Null => {}
            _ if found.is_some() => {
                return refuse(
                    node.line,
                    "a second YAML document; give each scenario, and the manifests, a file of their own",
                );
            }
            _ => found = Some(node),
        }
    }
    found.map_or_else(|| refuse(1, "the file is empty; start from a scenario in examples/chaos/"), Ok)
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    line: usize,
    /// Each with its number of nodes.
    anchors: BTreeMap<usize, (Node, usize)>,
    nodes: usize,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Checked<Event<'a>> {
        for next in self.parser.by_ref() {
            let (event, span) = next.or_else(|error| {
                refuse(
                    error.marker().line(),
                    format!("invalid YAML: {}; check the indentation and quotes", error.info()),
                )
            })?;
            self.line = span.start.line();
            if !matches!(event, Event::Comment(..) | Event::Anchor(..)) {
                return Ok(event);
            }
        }
        Ok(Event::StreamEnd)
    }

    fn node(&mut self, event: Event<'a>, depth: usize) -> Checked<Node> {
        let (line, anchor, before) = (self.line, event.anchor_id(), self.nodes);
        self.nodes += match &event {
            Event::Alias(anchor) => self.anchors.get(anchor).map_or(1, |(_, size)| *size),
            _ => 1,
        };
        if self.nodes > MAX_NODES || depth > MAX_DEPTH {
            return refuse(line, format!("more than {MAX_NODES} values or {MAX_DEPTH} levels; split the scenario"));
        }
        let value = match event {
            Event::Scalar(text, ScalarStyle::Plain, ..) if matches!(&*text, "" | "~" | "null") => Value::Null,
            Event::Scalar(text, ..) => Value::Scalar(text.into_owned()),
            Event::SequenceStart(..) => self.list(depth)?,
            Event::MappingStart(..) => self.map(depth)?,
            Event::Alias(anchor) if self.anchors.contains_key(&anchor) => return Ok(self.anchors[&anchor].0.clone()),
            _ => return refuse(line, "expected a value, a list or a mapping"),
        };
        let node = Node { line, value };
        if let Some(anchor) = anchor {
            self.anchors.insert(anchor, (node.clone(), self.nodes - before));
        }
        Ok(node)
    }

    fn list(&mut self, depth: usize) -> Checked<Value> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(Value::List(items)),
                event => items.push(self.node(event, depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Checked<Value> {
        let (mut entries, mut merged): (Vec<Entry>, Vec<Entry>) = (Vec::new(), Vec::new());
        loop {
            let key = match self.next()? {
                Event::MappingEnd => break,
                Event::Scalar(key, ..) => key.into_owned(),
                _ => return refuse(self.line, "expected a key, as in `for: 5s`"),
            };
            let line = self.line;
            if let Some(first) = entries.iter().find(|entry| entry.key == key) {
                return refuse(line, format!("{key:?} is already set on line {}; remove one", first.line));
            }
            let event = self.next()?;
            let mut value = self.node(event, depth + 1)?;
            match value.value {
                Value::Map(more) if key == "<<" => merged.extend(more),
                _ => {
                    // The parser places a missing value at whatever follows it.
                    value.line = if matches!(value.value, Value::Null) { line } else { value.line };
                    entries.push(Entry { key, line, value });
                }
            }
        }
        merged.retain(|entry| entries.iter().all(|own| own.key != entry.key));
        entries.extend(merged);
        Ok(Value::Map(entries))
    }
}

impl Node {
    pub(crate) fn refuse<T>(&self, message: impl Into<String>) -> Checked<T> {
        refuse(self.line, message)
    }

    pub(crate) fn text(&self) -> Checked<&str> {
        match &self.value {
            Value::Scalar(text) => Ok(text),
            Value::Null => self.refuse("the value is missing; give one, or remove the key"),
            _ => self.refuse("expected a single value, not a list or a mapping"),
        }
    }

    pub(crate) fn is_scalar(&self) -> bool {
        matches!(self.value, Value::Scalar(_))
    }

    /// A single value counts as a list of one.
    pub(crate) fn list(&self) -> Checked<&[Node]> {
        match &self.value {
            Value::List(items) => Ok(items),
            Value::Null => Ok(&[]),
            Value::Scalar(_) => Ok(std::slice::from_ref(self)),
            Value::Map(_) => self.refuse("expected a list; begin each item with `- `"),
        }
    }

    pub(crate) fn texts(&self) -> Checked<Vec<String>> {
        self.list()?.iter().map(|item| item.text().map(str::to_owned)).collect()
    }

    pub(crate) fn entries(&self) -> Checked<&[Entry]> {
        match &self.value {
            Value::Map(entries) => Ok(entries),
            Value::Null => Ok(&[]),
            _ => self.refuse("expected a mapping of `key: value`"),
        }
    }

    /// The mapping `what`, which may have no other keys than `known`.
    pub(crate) fn fields<'a>(&'a self, what: &'a str, known: &[&str]) -> Checked<Fields<'a>> {
        let entries = self.entries()?;
        match entries.iter().find(|entry| !known.contains(&entry.key.as_str())) {
            Some(Entry { key, line, .. }) => {
                refuse(*line, format!("unknown key {key:?} in {what}; use one of: {}", known.join(", ")))
            }
            None => Ok(Fields { what, line: self.line, entries }),
        }
    }

    /// The one entry whose key is among `kinds`: it says which kind of `what` this mapping is.
    pub(crate) fn kind(&self, what: &str, kinds: &[&str], options: &[&str]) -> Checked<&Entry> {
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

    pub(crate) fn number(&self, range: RangeInclusive<usize>) -> Checked<usize> {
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

    pub(crate) fn boolean(&self) -> Checked<bool> {
        match self.text()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            other => self.refuse(format!("invalid boolean {other:?}; use true or false")),
        }
    }

    /// In nanoseconds, with its sign.
    pub(crate) fn offset(&self) -> Checked<i64> {
        let text = self.text()?;
        // `3 s` is clear, but `1 5s` is not.
        let joined = match text.trim().split_once(' ') {
            Some((number, unit)) if unit.chars().all(char::is_alphabetic) => format!("{number}{unit}"),
            _ => text.trim().to_owned(),
        };
        quorate_api::duration::nanoseconds(&joined)
            .or_else(|_| self.refuse(format!("invalid duration {text:?} (examples: 500ms, 30s, 1m30s)")))
    }

    pub(crate) fn duration(&self) -> Checked<Duration> {
        self.duration_in(Duration::ZERO..=MAX_DURATION)
    }

    pub(crate) fn duration_in(&self, range: RangeInclusive<Duration>) -> Checked<Duration> {
        match u64::try_from(self.offset()?).map(Duration::from_nanos) {
            Ok(duration) if range.contains(&duration) => Ok(duration),
            _ => self.refuse(format!("{} is out of range; use {:?} to {:?}", self.text()?, range.start(), range.end())),
        }
    }

    /// As a share of 1. The sign is required, because `0.5` could be either.
    pub(crate) fn percentage(&self) -> Checked<f64> {
        let text = self.text()?;
        match text.trim().strip_suffix('%').and_then(decimal) {
            Some(percent) if (0.0..=100.0).contains(&percent) => Ok(percent / 100.0),
            _ => self.refuse(format!("invalid percentage {text:?} (examples: 0%, 0.5%, 20%)")),
        }
    }

    /// A DNS label, which is safe in paths, flags and object names.
    pub(crate) fn name(&self, longest: usize) -> Checked<String> {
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
