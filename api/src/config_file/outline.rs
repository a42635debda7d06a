//! Where keys and values stand in a YAML file.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

use super::SECOND_DOCUMENT;

const BOOLEANS: [&str; 8] = ["true", "false", "yes", "no", "y", "n", "on", "off"];

#[derive(Debug, Default)]
pub(super) struct Outline {
    /// Unquoted values that may be numbers or booleans.
    pub(super) not_strings: Vec<Scalar>,
    open: Vec<Collection>,
    has_document: bool,
}

#[derive(Debug)]
pub(super) struct Scalar {
    /// As in `rules[0].names[1]`.
    pub(super) path: String,
    pub(super) line: usize,
    pub(super) bytes: Range<usize>,
}

#[derive(Debug, Default)]
struct Collection {
    is_mapping: bool,
    /// The nodes begun in it; in a mapping, keys and values in turn.
    nodes: usize,
    last_key: String,
    lines_of_keys: BTreeMap<String, usize>,
}

impl Outline {
    /// Refuses repeated keys and second documents. It stops at a syntax error, which the file's reader reports.
    pub(super) fn of(text: &str) -> Result<Self, String> {
        let mut outline = Self::default();
        for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
            let line = span.start.line();
            match &event {
                Event::Scalar(value, ScalarStyle::Plain, ..)
                    if outline.open.is_empty() && ["", "~", "null"].contains(&&**value) => {}
                Event::Scalar(value, style, ..) => {
                    let is_key = outline.begin_node(Some(value), line)?;
                    let bytes = span.start.byte_offset().map(|start| start..start + value.len());
                    if let Some(bytes) = bytes.filter(|bytes| text.get(bytes.clone()) == Some(value))
                        && !is_key
                        && *style == ScalarStyle::Plain
                        && may_not_be_a_string(value)
                    {
                        outline.not_strings.push(Scalar { path: outline.path(), line, bytes });
                    }
                }
                Event::MappingStart(..) | Event::SequenceStart(..) => {
                    outline.begin_node(None, line)?;
                    let is_mapping = matches!(event, Event::MappingStart(..));
                    outline.open.push(Collection { is_mapping, ..Collection::default() });
                }
                Event::MappingEnd | Event::SequenceEnd => drop(outline.open.pop()),
                Event::Alias(_) => drop(outline.begin_node(None, line)?),
                _ => {}
            }
        }
        Ok(outline)
    }

    /// Returns whether the node is a key.
    fn begin_node(&mut self, scalar: Option<&str>, line: usize) -> Result<bool, String> {
        let Some(parent) = self.open.last_mut() else {
            let is_second = std::mem::replace(&mut self.has_document, true);
            return if is_second { Err(format!("line {line}: {SECOND_DOCUMENT}")) } else { Ok(false) };
        };
        parent.nodes += 1;
        let is_key = parent.is_mapping && parent.nodes % 2 == 1;
        if let Some(key) = scalar.filter(|key| is_key && *key != "<<") {
            key.clone_into(&mut parent.last_key);
            if let Some(first) = parent.lines_of_keys.insert(key.to_owned(), line) {
                return Err(format!("line {line}: {} is already set on line {first}; remove one of them", self.path()));
            }
        }
        Ok(is_key)
    }

    fn path(&self) -> String {
        let step = |own: &Collection| {
            if own.is_mapping { format!(".{}", own.last_key) } else { format!("[{}]", own.nodes - 1) }
        };
        self.open.iter().map(step).collect::<String>().trim_start_matches('.').to_owned()
    }
}

fn may_not_be_a_string(value: &str) -> bool {
    value.trim_start_matches(['+', '-', '.']).starts_with(|first: char| first.is_ascii_digit())
        && value.bytes().all(|byte| byte.is_ascii_hexdigit() || b"+-._xo".contains(&byte))
        || BOOLEANS.iter().any(|word| value.eq_ignore_ascii_case(word))
}
