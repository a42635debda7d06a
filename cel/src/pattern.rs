//! Regular expressions in Go's dialect, on the engine of the `regex` crate, which also matches in linear time.

mod shelf;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_automata::util::syntax;
use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{Ast, ErrorKind, RepetitionKind, RepetitionRange};

use crate::Error;
use crate::meter::Meter;
pub use shelf::Search;
use shelf::{NOWHERE, SHELF};

/// Go's limit, for counts within each other multiplied.
const REPEATS_MAX: usize = 1000;
const TEXT_BYTES_MAX: usize = 100_000;
const COMPILED_BYTES_MAX: usize = 16 << 20;
/// Of a pattern's first compilation, so that what the usual ones cost does not depend on who came first.
const COMPILED_BYTES_UNBILLED: usize = 64 << 10;
/// Of patterns that one evaluation computes and keeps compiled.
const RECENT_MAX: usize = 16;
const WORK_PER_COMPILED_STATE: usize = 128;
const STATE_STEPS_PER_WORK: usize = 16;
/// How much more than a letter a class such as `\pL` takes to compile.
const UNICODE_CLASS_WEIGHT: usize = 64;

/// Checked at once, compiled when first used: most rules of most definitions never run.
#[derive(Debug)]
pub struct Pattern {
    translated: String,
    /// With repetitions written out.
    pub states: usize,
    /// Where it was last put on the shelf.
    place: AtomicU64,
    fault: OnceLock<String>,
}

impl Drop for Pattern {
    fn drop(&mut self) {
        SHELF.remove(*self.place.get_mut());
    }
}

fn refusal(what: &str, part: &str) -> String {
    format!("error parsing regexp: {what}: `{part}`")
}

impl Pattern {
    /// The error is in Go's words.
    pub fn parse(pattern: &str) -> Result<Self, String> {
        if pattern.len() > TEXT_BYTES_MAX {
            return Err(refusal("expression too large", pattern));
        }
        let translated = translate(pattern)?;
        let tree = ParserBuilder::new().octal(true).build().parse(&translated).map_err(|error| {
            let (start, end) = (error.span().start.offset, error.span().end.offset);
            let part = &translated[start..translated.ceil_char_boundary(end.max(start + 1))];
            match error.kind() {
                ErrorKind::GroupUnclosed => refusal("missing closing )", pattern),
                ErrorKind::GroupUnopened => refusal("unexpected )", pattern),
                ErrorKind::ClassRangeInvalid => refusal("invalid character class range", part),
                ErrorKind::RepetitionMissing => refusal("missing argument to repetition operator", part),
                ErrorKind::RepetitionCountInvalid | ErrorKind::DecimalInvalid => refusal("invalid repeat count", part),
                ErrorKind::NestLimitExceeded(_) => refusal("expression nests too deeply", pattern),
                _ => refusal("invalid or unsupported Perl syntax", part),
            }
        })?;
        Ok(Self { states: states(&tree, 1, &translated)?, translated, place: NOWHERE.into(), fault: OnceLock::new() })
    }

    fn build(&self) -> Result<Regex, String> {
        // Nobody asks for groups, and a search would take room for each of them in each state.
        let config = Regex::config().nfa_size_limit(Some(COMPILED_BYTES_MAX)).which_captures(WhichCaptures::Implicit);
        let built =
            Regex::builder().configure(config).syntax(syntax::Config::new().octal(true)).build(&self.translated);
        built.map_err(|error| match error.size_limit() {
            Some(_) => refusal("expression too large", &self.translated),
            None => refusal("invalid character class range", &self.translated),
        })
    }

    /// Whether it compiles. Nothing is kept.
    pub fn check(&self) -> Result<(), String> {
        self.build().map(drop)
    }

    /// With the bytes that had to be compiled for it. The caller pays for those, or patterns that push each other off
    /// the shelf would take unbounded time.
    pub fn search<'a>(&self, text: &'a str) -> (Result<Search<'a>, String>, usize) {
        let before = self.place.load(Ordering::Relaxed);
        if let Some(known) = SHELF.search(before, text).map(Ok).or_else(|| self.fault.get().cloned().map(Err)) {
            return (known, 0);
        }
        let regex = match self.build() {
            Ok(regex) => Arc::new(regex),
            Err(why) => return (Err(self.fault.get_or_init(|| why).clone()), COMPILED_BYTES_MAX),
        };
        let (place, bytes) = SHELF.put(&regex);
        SHELF.remove(self.place.swap(place, Ordering::Relaxed));
        let unbilled = if before == NOWHERE { COMPILED_BYTES_UNBILLED } else { 0 };
        (Ok(Search::new(&SHELF, place, regex, text)), bytes.saturating_sub(unbilled))
    }

    /// What it takes to compile and to keep, counted in letters.
    pub fn weight(&self) -> usize {
        let is_wide = self.translated.contains("\\p") || self.translated.contains("\\P");
        self.states * if is_wide { UNICODE_CLASS_WEIGHT } else { 1 }
    }

    /// Paid for one search through `text`.
    pub(crate) fn ready<'a>(&self, text: &'a str, meter: &mut Meter) -> Result<Search<'a>, Error> {
        meter.work(self.weight().saturating_sub(REPEATS_MAX))?;
        meter.work(self.states.saturating_mul(text.len()) / STATE_STEPS_PER_WORK)?;
        let (search, compiled) = self.search(text);
        meter.allocate(compiled)?;
        search.map_err(Error::Failed)
    }
}

#[derive(Default)]
pub(crate) struct Recent(Vec<(String, Pattern)>);

impl Recent {
    pub(crate) fn get(&mut self, text: &str, meter: &mut Meter) -> Result<&Pattern, Error> {
        if let Some(index) = self.0.iter().position(|known| known.0 == text) {
            return Ok(&self.0[index].1);
        }
        meter.allocate(text.len() * size_of::<Ast>())?;
        let pattern = Pattern::parse(text).map_err(Error::Failed)?;
        meter.work(pattern.weight().saturating_mul(WORK_PER_COMPILED_STATE))?;
        self.0.truncate(RECENT_MAX - 1);
        self.0.insert(0, (text.to_owned(), pattern));
        Ok(&self.0[0].1)
    }
}

fn states(tree: &Ast, copies: usize, text: &str) -> Result<usize, String> {
    let all = |parts: &[Ast]| parts.iter().map(|part| states(part, copies, text)).sum();
    match tree {
        Ast::Group(group) => states(&group.ast, copies, text),
        Ast::Concat(sequence) => all(&sequence.asts),
        Ast::Alternation(choice) => all(&choice.asts),
        Ast::Repetition(repetition) => {
            use RepetitionRange::{AtLeast, Bounded, Exactly};
            let end = repetition.op.span.end.offset;
            if let Ast::Repetition(inner) = &*repetition.ast {
                return Err(refusal("invalid nested repetition operator", &text[inner.op.span.start.offset..end]));
            }
            let copies = match repetition.op.kind {
                RepetitionKind::Range(Exactly(count) | AtLeast(count) | Bounded(_, count)) => {
                    copies * count.max(1) as usize
                }
                _ => copies,
            };
            if copies > REPEATS_MAX {
                return Err(refusal("invalid repeat count", &text[repetition.op.span.start.offset..end]));
            }
            states(&repetition.ast, copies, text)
        }
        _ => Ok(copies),
    }
}

/// Go has no operators or nesting in classes, takes stray braces literally, and means ASCII by `\d`, `\s`, `\w`, `\b`.
fn translate(pattern: &str) -> Result<String, String> {
    let (mut out, mut rest) = (String::new(), pattern);
    while let Some(letter) = rest.chars().next() {
        let after = &rest[letter.len_utf8()..];
        rest = match letter {
            '\\' => escape(after, &mut out)?,
            '[' => class(rest, &mut out)?,
            _ => {
                out.extend((letter == '{' && !is_count(after)).then_some('\\'));
                out.push(letter);
                after
            }
        };
    }
    Ok(out)
}

fn is_count(text: &str) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let rest = text.trim_start_matches(is_digit);
    text.starts_with(is_digit) && rest.strip_prefix(',').unwrap_or(rest).trim_start_matches(is_digit).starts_with('}')
}

/// Like the next two, translates the start of `text` and returns the rest.
fn class<'a>(text: &'a str, out: &mut String) -> Result<&'a str, String> {
    let (opening, mut rest) = text.split_at(if text.starts_with("[^") { 2 } else { 1 });
    out.push_str(opening);
    while !rest.is_empty() {
        let is_set =
            ["[:", "\\d", "\\D", "\\s", "\\S", "\\w", "\\W", "\\p", "\\P"].iter().any(|set| rest.starts_with(set));
        rest = member(rest, out)?;
        if let Some(end) = rest.strip_prefix('-').filter(|end| !is_set && !end.starts_with(']')) {
            out.push('-');
            rest = member(end, out)?;
        }
        if let Some(rest) = rest.strip_prefix(']') {
            out.push(']');
            return Ok(rest);
        }
    }
    Err(refusal("missing closing ]", text))
}

fn member<'a>(text: &'a str, out: &mut String) -> Result<&'a str, String> {
    if let Some(escaped) = text.strip_prefix('\\') {
        return escape(escaped, out);
    }
    let is_name = |letter: char| letter == '^' || letter.is_ascii_lowercase();
    if let Some(rest) = text.strip_prefix("[:").and_then(|name| name.trim_start_matches(is_name).strip_prefix(":]")) {
        out.push_str(&text[..text.len() - rest.len()]);
        return Ok(rest);
    }
    let (letter, rest) = text.split_at(text.ceil_char_boundary(1));
    regex_syntax::escape_into(letter, out);
    Ok(rest)
}

fn escape<'a>(text: &'a str, out: &mut String) -> Result<&'a str, String> {
    let Some(letter) = text.chars().next() else { return Err(refusal("trailing backslash at end of expression", "")) };
    let mut rest = &text[letter.len_utf8()..];
    match letter {
        'd' => out.push_str("[0-9]"),
        'D' => out.push_str("[^0-9]"),
        's' => out.push_str(r"[\t\n\f\r ]"),
        'S' => out.push_str(r"[^\t\n\f\r ]"),
        'w' => out.push_str("[[:word:]]"),
        'W' => out.push_str("[[:^word:]]"),
        'b' => out.push_str(r"(?-u:\b)"),
        'B' => out.push_str(r"(?-u:\B)"),
        'Q' => {
            let quoted;
            (quoted, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
            regex_syntax::escape_into(quoted, out);
        }
        'p' | 'P' | 'x' => {
            let short = text.ceil_char_boundary(if letter == 'x' { 3 } else { 2 });
            let end = if rest.starts_with('{') { text.find('}').map_or(text.len(), |end| end + 1) } else { short };
            out.extend(["\\", &text[..end].replace("p{^", "P{").replace("P{^", "p{")]);
            rest = &text[end..];
        }
        'a' | 'f' | 'n' | 'r' | 't' | 'v' | 'A' | 'z' | '0' => out.extend(['\\', letter]),
        '1'..='7' if rest.starts_with(|next: char| next.is_digit(8)) => out.extend(['\\', letter]),
        _ if letter.is_ascii() && !letter.is_ascii_alphanumeric() => regex_syntax::escape_into(&text[..1], out),
        _ => return Err(refusal("invalid escape sequence", &format!("\\{letter}"))),
    }
    Ok(rest)
}
