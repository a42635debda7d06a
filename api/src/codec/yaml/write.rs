//! Block style, two blanks a level, lists level with their key, keys in natural order, long texts folded.

use std::borrow::Cow;

use serde_json::{Map, Number, Value};

use super::scalar::is_ambiguous;

const INDENT: usize = 2;
/// A text is folded at the first blank beyond this column.
const WIDTH: usize = 80;
/// A longer key stands behind a `?`, on a line of its own.
const MAX_SIMPLE_KEY_BYTES: usize = 128;
/// Deeper in, a text stays on one line: to indent each of its words or lines would multiply its size.
const MAX_FOLDED_INDENT: usize = 64;

/// Writes a document.
pub fn encode(value: &Value) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.node(value, 0);
    writer.line(0);
    writer.out.into_bytes()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Plain,
    SingleQuoted,
    DoubleQuoted,
    Literal,
}

impl Style {
    fn of(text: &str) -> Self {
        if text.chars().any(|letter| letter != '\n' && is_escaped(letter)) {
            Self::DoubleQuoted
        } else if text.contains('\n') {
            if text.ends_with(' ') || text.contains(" \n") { Self::DoubleQuoted } else { Self::Literal }
        } else if is_ambiguous(text) {
            Self::DoubleQuoted
        } else if reads_as_syntax(text) {
            Self::SingleQuoted
        } else {
            Self::Plain
        }
    }
}

fn is_escaped(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}'..)
}

fn reads_as_syntax(text: &str) -> bool {
    text.starts_with(|first| " #,[]{}&*!|>'\"%@`".contains(first))
        || ["---", "...", "- ", "? "].iter().any(|start| text.starts_with(start))
        || matches!(text, "-" | "?")
        || text.ends_with([' ', ':'])
        || text.contains(": ")
        || text.contains(" #")
}

#[derive(Default)]
struct Writer {
    out: String,
    /// Characters on the last line.
    column: usize,
}

impl Writer {
    fn push(&mut self, text: &str) {
        self.out.push_str(text);
        self.column += text.chars().count();
    }

    fn end_line(&mut self) {
        self.out.push('\n');
        self.column = 0;
    }

    /// Goes to the column `indent`: on this line if nothing but indicators stands before it, else on the next.
    fn line(&mut self, indent: usize) {
        if self.column > indent {
            self.end_line();
        }
        self.out.extend(std::iter::repeat_n(' ', indent - self.column));
        self.column = indent;
    }

    fn node(&mut self, value: &Value, indent: usize) {
        match value {
            Value::Object(entries) if !entries.is_empty() => self.mapping(entries, indent),
            Value::Array(items) if !items.is_empty() => {
                for item in items {
                    self.line(indent);
                    self.push("- ");
                    self.node(item, indent + INDENT);
                }
            }
            Value::String(text) => self.text(text, Some(indent.max(INDENT))),
            Value::Number(number) => self.push(&number_text(number)),
            other => self.push(&other.to_string()),
        }
    }

    fn mapping(&mut self, entries: &Map<String, Value>, indent: usize) {
        let mut entries: Vec<(&String, &Value)> = entries.iter().collect();
        entries.sort_by(|(one, _), (other, _)| natural(one).cmp(natural(other)));
        for (key, value) in entries {
            self.line(indent);
            if key.len() > MAX_SIMPLE_KEY_BYTES || key.contains(['\n', '\r']) {
                self.push("? ");
                self.text(key, Some(indent + INDENT));
                self.line(indent);
                self.push(": ");
                self.node(value, indent + INDENT);
                continue;
            }
            // Without quotes it would be read as a merge.
            if key == "<<" {
                self.push("\"<<\"");
            } else {
                self.text(key, None);
            }
            self.push(":");
            match value {
                Value::Object(entries) if !entries.is_empty() => self.end_line(),
                Value::Array(items) if !items.is_empty() => self.end_line(),
                _ => self.push(" "),
            }
            self.node(value, if value.is_array() { indent } else { indent + INDENT });
        }
    }

    /// Further lines begin at `indent`; without one there are none.
    fn text(&mut self, text: &str, indent: Option<usize>) {
        let indent = indent.filter(|indent| *indent <= MAX_FOLDED_INDENT);
        let (mark, content) = match (Style::of(text), indent) {
            (Style::Literal, Some(indent)) => return self.literal(text, indent),
            (Style::Plain, _) => ("", Cow::Borrowed(text)),
            (Style::SingleQuoted, _) => ("'", text.replace('\'', "''").into()),
            (Style::DoubleQuoted | Style::Literal, _) => ("\"", escaped(text).into()),
        };
        self.push(mark);
        match indent {
            Some(indent) => self.folded(&content, indent, mark == "\""),
            None => self.push(&content),
        }
        self.push(mark);
    }

    /// A line end stands for one blank after a word. Blanks that follow it are kept only by an escape.
    fn folded(&mut self, text: &str, indent: usize, can_escape: bool) {
        let mut rest = text;
        while let Some((word, after)) = rest.split_once(' ') {
            self.push(word);
            let more_blanks = after.starts_with(' ');
            if self.column > WIDTH && !word.is_empty() && !after.is_empty() && (can_escape || !more_blanks) {
                self.line(indent);
                self.push(if more_blanks { "\\" } else { "" });
            } else {
                self.push(" ");
            }
            rest = after;
        }
        self.push(rest);
    }

    fn literal(&mut self, text: &str, indent: usize) {
        self.push(if text.starts_with([' ', '\n']) { "|2" } else { "|" });
        self.push(match text.strip_suffix('\n') {
            None => "-",
            Some(rest) if rest.is_empty() || rest.ends_with('\n') => "+",
            Some(_) => "",
        });
        for line in text.split('\n') {
            self.end_line();
            if !line.is_empty() {
                self.line(indent);
                self.push(line);
            }
        }
    }
}

fn escaped(text: &str) -> String {
    const NAMED: &str = "\0\u{7}\u{8}\t\n\u{b}\u{c}\r\u{1b}\"\\\u{85}\u{2028}\u{2029}";
    const NAMES: &str = "0abtnvfre\"\\NLP";
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        if !is_escaped(letter) && !matches!(letter, '"' | '\\') {
            out.push(letter);
            continue;
        }
        let name = NAMED.chars().zip(NAMES.chars()).find(|(named, _)| *named == letter);
        let escape = match (name, u32::from(letter)) {
            (Some((_, name)), _) => format!("\\{name}"),
            (None, code @ ..=0xff) => format!("\\x{code:02X}"),
            (None, code @ ..=0xffff) => format!("\\u{code:04X}"),
            (None, code) => format!("\\U{code:08X}"),
        };
        out.push_str(&escape);
    }
    out
}

/// Whole numbers of 64 bits in digits, others as Go's `%g`.
fn number_text(number: &Number) -> String {
    let Some(value) = number.as_f64().filter(|_| number.is_f64()) else { return number.to_string() };
    let decimal = value.to_string();
    if (1e-4..1e6).contains(&value.abs()) || decimal.parse::<i64>().is_ok() || decimal.parse::<u64>().is_ok() {
        return decimal;
    }
    let scientific = format!("{value:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let (sign, digits) = exponent.strip_prefix('-').map_or(('+', exponent), |digits| ('-', digits));
    format!("{mantissa}e{sign}{digits:0>2}")
}

/// The parts by which keys are ordered, lowest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    Sign(char),
    /// By value, then the shorter first.
    Digits {
        magnitude: usize,
        value: &'a str,
        length: usize,
    },
    Letter(char),
}

fn natural(mut key: &str) -> impl Iterator<Item = Part<'_>> {
    std::iter::from_fn(move || {
        let first = key.chars().next()?;
        let length = key.bytes().take_while(u8::is_ascii_digit).count();
        let value = key[..length].trim_start_matches('0');
        key = &key[length.max(first.len_utf8())..];
        Some(match first {
            '0'..='9' => Part::Digits { magnitude: value.len(), value, length },
            _ if first.is_alphabetic() => Part::Letter(first),
            _ => Part::Sign(first),
        })
    })
}
