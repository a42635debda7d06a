//! YAML files of flags, whose values are taken as typed.

use std::collections::BTreeMap;

use quorate_api::config_file::{SECOND_DOCUMENT, without_bom};
use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StrInput};

/// Flags are a mapping of lists, in etcd's file within sections; more is a mistake.
const MAX_DEPTH: usize = 4;
const MERGE_KEY: &str = "<<";

/// A file of flags.
#[derive(Debug, Default)]
pub(crate) struct Flags {
    /// Every scalar is the string that was typed: `007`, `1.10` and `no` are names here, not numbers and booleans.
    pub(crate) values: Map<String, Value>,
    /// The line of each key; one within a section is named `section.key`.
    pub(crate) lines: BTreeMap<String, usize>,
}

pub(crate) fn flags(text: &str) -> Result<Flags, String> {
    let parser = Parser::new_from_str(without_bom(text));
    let mut reader = Reader { parser, line: 1, anchors: BTreeMap::new(), lines: BTreeMap::new() };
    let mut found = None;
    loop {
        let event = match reader.next()? {
            Event::StreamEnd => return Ok(Flags { values: found.unwrap_or_default(), lines: reader.lines }),
            Event::StreamStart | Event::DocumentStart(..) | Event::DocumentEnd => continue,
            event => event,
        };
        let line = reader.line;
        match reader.node(event, "", 0)? {
            Value::Null => {}
            Value::Object(mapping) if found.is_none() => found = Some(mapping),
            Value::Object(_) => return Err(format!("line {line}: {SECOND_DOCUMENT}")),
            _ => return Err(format!("line {line}: expected a mapping of flag names to values, as in `zone: east`")),
        }
    }
}

/// YAML 1.1's and Go's spellings of true and false.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" | "t" | "1" => Some(true),
        "false" | "no" | "n" | "off" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// The decimal digits of a YAML integer, such as `1_000` or `0x10`.
pub(crate) fn integer(text: &str) -> Option<String> {
    let number: Value = serde_saphyr::from_str(text).ok()?;
    let is_bare = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-_".contains(letter));
    (is_bare && (number.is_i64() || number.is_u64())).then(|| number.to_string())
}

fn is_flat(value: &Value) -> bool {
    value.as_array().is_none_or(|items| items.iter().all(Value::is_string)) && !value.is_object()
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The line of the last event.
    line: usize,
    anchors: BTreeMap<usize, Value>,
    lines: BTreeMap<String, usize>,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>, String> {
        for next in self.parser.by_ref() {
            let (event, span) = next.map_err(|error| format!("line {}: {}", error.marker().line(), error.info()))?;
            self.line = span.start.line();
            if !matches!(event, Event::Comment(..) | Event::Anchor(..)) {
                return Ok(event);
            }
        }
        Ok(Event::StreamEnd)
    }

    fn node(&mut self, event: Event<'a>, path: &str, depth: usize) -> Result<Value, String> {
        let anchor = event.anchor_id();
        let value = match event {
            Event::Scalar(text, ScalarStyle::Plain, ..) if matches!(&*text, "" | "~" | "null" | "Null" | "NULL") => {
                Value::Null
            }
            Event::Scalar(text, ..) => Value::String(text.into_owned()),
            Event::SequenceStart(..) if depth < MAX_DEPTH => self.sequence(path, depth)?,
            Event::MappingStart(..) if depth < MAX_DEPTH => self.mapping(path, depth)?,
            Event::Alias(anchor) if self.anchors.contains_key(&anchor) => self.anchors[&anchor].clone(),
            _ => return Err(format!("line {}: expected a value or a list of values", self.line)),
        };
        // Nothing deeper than a section is anchored, so copies cannot multiply.
        let is_shallow = is_flat(&value) || value.as_object().is_some_and(|section| section.values().all(is_flat));
        if let Some(anchor) = anchor.filter(|_| is_shallow) {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn sequence(&mut self, path: &str, depth: usize) -> Result<Value, String> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(Value::Array(items)),
                event => items.push(self.node(event, path, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, path: &str, depth: usize) -> Result<Value, String> {
        let mut entries = Map::new();
        loop {
            let key = match self.next()? {
                Event::MappingEnd => return self.merged(entries, path),
                Event::Scalar(key, ..) => key.into_owned(),
                _ => return Err(format!("line {}: expected a flag name", self.line)),
            };
            if entries.contains_key(&key) {
                return Err(format!("line {}: {key} is given twice; remove one", self.line));
            }
            let path = joined(path, &key);
            self.lines.insert(path.clone(), self.line);
            let event = self.next()?;
            let value = self.node(event, &path, depth + 1)?;
            for inner in value.as_object().into_iter().flat_map(Map::keys) {
                // The keys of an alias have no line of their own.
                self.lines.entry(joined(&path, inner)).or_insert(self.line);
            }
            entries.insert(key, value);
        }
    }

    /// A mapping's own keys win over those of `<<`, and earlier mappings there over later ones.
    fn merged(&mut self, mut entries: Map<String, Value>, path: &str) -> Result<Value, String> {
        let Some(sources) = entries.remove(MERGE_KEY) else { return Ok(Value::Object(entries)) };
        let line = self.lines[&joined(path, MERGE_KEY)];
        for source in sources.as_array().map_or(std::slice::from_ref(&sources), Vec::as_slice) {
            let source = source.as_object().filter(|source| source.values().all(is_flat));
            for (key, value) in
                source.ok_or_else(|| format!("line {line}: {MERGE_KEY}: expected a mapping of flags"))?
            {
                self.lines.entry(joined(path, key)).or_insert(line);
                entries.entry(key).or_insert_with(|| value.clone());
            }
        }
        Ok(Value::Object(entries))
    }
}

fn joined(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

#[cfg(test)]
mod tests {
    use quorate_api::config_file::document;
    use serde_json::json;

    use super::*;

    #[test]
    fn scalars_stay_as_typed() {
        let read = flags("# flags\nname: 007\nzone: &z 1.10\nlabels: [no, 0x1F, 1e3, *z]\nempty:\n").unwrap();
        let expected = json!({"name": "007", "zone": "1.10", "labels": ["no", "0x1F", "1e3", "1.10"], "empty": null});
        assert_eq!((Value::Object(read.values), read.lines["labels"]), (expected, 4));
    }

    #[test]
    fn sections_can_be_aliased_and_merged() {
        let read =
            flags("a: &a {x: 1, y: [2]}\nb: *a\nc:\n  x: 3\n  <<: [*a, {y: 4, z: 5}]\n<<: {d: 6, b: 7}\n").unwrap();
        let a = json!({"x": "1", "y": ["2"]});
        assert_eq!(["b.x", "c.x", "c.z", "d"].map(|key| read.lines[key]), [2, 4, 5, 6]);
        assert_eq!(
            Value::Object(read.values),
            json!({"a": a, "b": a, "c": {"x": "3", "y": ["2"], "z": "5"}, "d": "6"})
        );
        assert_eq!(flags("a: 1\n<<: b").unwrap_err(), "line 2: <<: expected a mapping of flags");
    }

    #[test]
    fn what_editors_add_changes_nothing() {
        for text in ["\u{feff}zone: east\n", "zone: east\r\n", "---\nzone: east\n---\n", "zone: east\n---\n# end\n"] {
            assert_eq!(Value::Object(flags(text).unwrap().values), json!({"zone": "east"}), "{text:?}");
            assert_eq!(document(text).unwrap(), json!({"zone": "east"}), "{text:?}");
        }
    }

    #[test]
    fn nothing_is_dropped_silently() {
        assert_eq!(flags("a: 1\na: 2").unwrap_err(), "line 2: a is given twice; remove one");
        assert_eq!(flags("a: 1\n---\nb: 2").unwrap_err(), format!("line 3: {SECOND_DOCUMENT}"));
        assert!(document("a: 1\n---\nb: 2").unwrap_err().contains(SECOND_DOCUMENT));
    }
}
