//! From text to the `cel` crate's syntax tree, and from faults to the report that points at them.

use cel::common::ast::{IdedExpr, SourceInfo};

const CHARACTERS_MAX: usize = 100_000;
/// Of the tree, which every later step walks by recursion.
pub(crate) const DEPTH_MAX: usize = NESTING_MAX as usize;
/// Half of upstream's, which an unoptimised build would not fit into a thread's stack.
const NESTING_MAX: u16 = 125;
const FAULTS_SHOWN_MAX: usize = 100;
const LINE_SHOWN_BYTES_MAX: usize = 16_384;

#[derive(Debug)]
pub(crate) struct Fault {
    /// In bytes from the start of the text.
    pub(crate) at: Option<usize>,
    pub(crate) message: String,
}

/// Macros stay calls: the checker turns them into loops.
pub(crate) fn parse(source: &str) -> Result<(IdedExpr, SourceInfo), Vec<Fault>> {
    let whole = |message: String| vec![Fault { at: None, message }];
    let size = source.chars().count();
    if size > CHARACTERS_MAX {
        return Err(whole(format!("expression code point size exceeds limit: size: {size}, limit {CHARACTERS_MAX}")));
    }
    let parser = cel::Env::default().parser().enable_ident_escape_syntax(true).max_recursion_depth(NESTING_MAX);
    parser.parse_with_source_info(source).map_err(|failure| {
        if failure.errors.iter().any(|error| error.msg.contains("Recursion limit")) {
            return whole("max recursion depth exceeded".to_owned());
        }
        // After a syntax error the crate also complains of the gaps in its own tree.
        let is_broken = failure.errors.iter().any(|error| error.msg.starts_with("Syntax error"));
        let errors = failure
            .errors
            .into_iter()
            .filter(|error| !(is_broken && error.msg.contains("Context`")))
            .take(FAULTS_SHOWN_MAX);
        errors.map(|error| Fault { at: offset(source, error.pos), message: narrowed(error.msg) }).collect()
    })
}

/// After a whole operand the crate lists all that may follow; upstream names only the token that would end the expression.
fn narrowed(message: String) -> String {
    let parts = message
        .rsplit_once(" expecting {")
        .filter(|(head, tokens)| head.contains("mismatched") && tokens.contains("'=='"));
    let ends = ["<EOF>", "')'", "']'", "'}'", "':'"];
    let narrow = parts.and_then(|(head, tokens)| {
        Some(format!("{head} expecting {}", ends.iter().find(|end| tokens.contains(**end))?))
    });
    narrow.unwrap_or(message)
}

fn offset(source: &str, (line, column): (isize, isize)) -> Option<usize> {
    let start: usize = source.split_inclusive('\n').take(usize::try_from(line - 1).ok()?).map(str::len).sum();
    Some(start + source[start..].chars().take(usize::try_from(column - 1).ok()?).map(char::len_utf8).sum::<usize>())
}

pub(crate) fn report(source: &str, mut faults: Vec<Fault>) -> String {
    let hidden = faults.len().saturating_sub(FAULTS_SHOWN_MAX);
    faults.truncate(FAULTS_SHOWN_MAX);
    faults.sort_by_key(|fault| fault.at);
    let mut lines: Vec<_> = faults.iter().map(|fault| pointed(source, fault)).collect();
    lines.extend((hidden > 0).then(|| format!("{hidden} more errors were truncated")));
    lines.join("\n")
}

fn pointed(source: &str, fault: &Fault) -> String {
    let Some(at) = fault.at else { return format!("ERROR: <input>:-1:0: {}", fault.message) };
    let (before, after) = source.split_at(source.floor_char_boundary(at));
    let (left, right) = (before.rsplit('\n').next().unwrap_or_default(), after.split('\n').next().unwrap_or_default());
    let column = left.chars().count() + usize::from(!source.is_empty());
    let head = format!("ERROR: <input>:{}:{column}: {}", before.split('\n').count(), fault.message);
    if source.is_empty() || left.len() + right.len() > LINE_SHOWN_BYTES_MAX {
        return head;
    }
    let dots: String = left.chars().map(|letter| if letter.is_ascii() { '.' } else { '\u{ff0e}' }).collect();
    let caret = if right.starts_with(|letter: char| !letter.is_ascii()) { '\u{ff3e}' } else { '^' };
    format!("{head}\n | {}\n | {dots}{caret}", [left, right].concat().replace('\t', " "))
}
