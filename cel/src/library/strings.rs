//! Functions on strings, whose indices count characters.

use super::{Context, Row, printf};
use crate::meter::fail;
use crate::price::Price::{Affix, Contain, Convert, Join, Read, ReadTwice, Search, Unit, Walk};
use crate::value::Evaluated;
use crate::{Error, Value};

const TEST: &str = "string.(string) bool";
const PIECES: &str = "string.(string) [string]; string.(string int) [string]";

pub(super) const ROWS: &[Row] = &[
    Row("contains", TEST, Contain, |args, _| Ok(Value::Bool(args[0].text().contains(args[1].text())))),
    Row("startsWith", TEST, Affix, |args, _| Ok(Value::Bool(args[0].text().starts_with(args[1].text())))),
    Row("endsWith", TEST, Affix, |args, _| Ok(Value::Bool(args[0].text().ends_with(args[1].text())))),
    Row("matches", "string.(string) bool; (string string) bool", Search, search),
    Row("find", "string.(string) string", Search, search),
    Row("findAll", PIECES, Search, search),
    Row("charAt", "string.(int) string", Unit, |args, _| {
        let rest = &args[0].text()[offset(args[0].text(), args[1].int())?..];
        Ok(Value::string(&rest[..rest.ceil_char_boundary(1)]))
    }),
    Row("indexOf lastIndexOf", "string.(string) int; string.(string int) int", Walk, index_of),
    Row("lowerAscii", "string.() string", Read, |args, _| Ok(Value::string(args[0].text().to_ascii_lowercase()))),
    Row("upperAscii", "string.() string", Read, |args, _| Ok(Value::string(args[0].text().to_ascii_uppercase()))),
    Row("trim", "string.() string", Read, |args, _| Ok(Value::string(args[0].text().trim()))),
    Row("substring", "string.(int) string; string.(int int) string", Read, substring),
    Row("replace", "string.(string string) string; string.(string string int) string", ReadTwice, replace),
    Row("split", PIECES, ReadTwice, split),
    Row("join", "[string].() string; [string].(string) string", Join, join),
    Row("format", "string.([dyn]) string", Convert, printf::format),
    Row("strings.quote", "(string) string", Convert, |args, _| Ok(Value::string(quoted(args[0].text())))),
    Row("jsonpatch.escapeKey", "(string) string", Read, |args, _| {
        Ok(Value::string(args[0].text().replace('~', "~0").replace('/', "~1")))
    }),
];

/// In bytes, of a character or of the end.
fn offset(text: &str, index: i64) -> Result<usize, Error> {
    let mut starts = text.char_indices().map(|(start, _)| start).chain([text.len()]);
    usize::try_from(index)
        .ok()
        .and_then(|index| starts.nth(index))
        .map_or_else(|| fail(format!("index out of range: {index}")), Ok)
}

/// A count that is negative or left out sets no limit.
fn limit(count: Option<&Value<'_>>) -> usize {
    count.and_then(|count| count.int().try_into().ok()).unwrap_or(usize::MAX)
}

fn search<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let (name, text) = (context.name(), args[0].text());
    let pattern = match context.literal.map_or_else(|| context.patterns.get(args[1].text(), context.meter), Ok) {
        Err(Error::Failed(why)) if name != "matches" => return fail(format!("Illegal regex: {why}")),
        pattern => pattern?,
    };
    let mut search = pattern.ready(text, context.meter)?;
    match name {
        "matches" => Ok(Value::Bool(search.finds_any())),
        "find" => Ok(Value::string(search.next().map_or("", |found| &text[found]))),
        _ => {
            let mut all = Vec::new();
            for found in search.take(limit(args.get(2))) {
                // Each search may read to the end before it settles for an early match.
                context.meter.read(text.len() - found.end)?;
                context.meter.allocate_values(1)?;
                all.push(Value::string(&text[found]));
            }
            Ok(Value::list(all))
        }
    }
}

fn index_of<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let (text, wanted) = (args[0].text(), args[1].text());
    let from = match args.get(2).map(|index| offset(text, index.int())).transpose() {
        Err(_) if args[2].int() > 0 && wanted.is_empty() => Some(text.len()),
        Err(_) if args[2].int() > 0 => return Ok(Value::Int(-1)),
        from => from?,
    };
    let found = match (context.name(), from) {
        ("indexOf", None) => text.find(wanted),
        ("indexOf", Some(from)) => text[from..].find(wanted).map(|start| from + start),
        (_, None) => text.rfind(wanted),
        (_, Some(from)) if from == text.len() => wanted.is_empty().then_some(from),
        (_, Some(from)) => text[..text.floor_char_boundary(from + wanted.len())].rfind(wanted),
    };
    Ok(found.map_or(Value::Int(-1), |start| Value::count(text[..start].chars().count())))
}

fn substring<'a>(args: &[Value<'a>], _: &mut Context<'_>) -> Evaluated<'a> {
    let (text, start) = (args[0].text(), args[1].int());
    match args.get(2).map(Value::int) {
        None => Ok(Value::string(&text[offset(text, start)?..])),
        Some(end) if start > end => fail(format!("invalid substring range. start: {start}, end: {end}")),
        Some(end) => Ok(Value::string(&text[offset(text, start)?..offset(text, end)?])),
    }
}

fn replace<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let (text, old, new) = (args[0].text(), args[1].text(), args[2].text());
    let count = text.matches(old).take(limit(args.get(3))).count();
    context.meter.allocate(count.saturating_mul(new.len()))?;
    Ok(Value::string(text.replacen(old, new, count)))
}

fn split<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let (text, separator, most) = (args[0].text(), args[1].text(), limit(args.get(2)));
    // Rust finds the empty separator before the first character and after the last, too.
    let pieces = text.splitn(most.saturating_add(separator.is_empty().into()), separator);
    let pieces = pieces.filter(|piece| !(separator.is_empty() && piece.is_empty())).take(most);
    let values = pieces.map(|piece| context.meter.allocate_values(1).map(|()| Value::string(piece)));
    values.collect::<Result<_, _>>().map(Value::list)
}

fn join<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let (list, separator, mut joined) = (args[0].as_list()?, args.get(1).map_or("", Value::text), String::new());
    for index in 0..list.len() {
        let item = list.get(index, context.meter)?;
        let Some(text) = item.as_str() else {
            return if index == 0 {
                context.overload.refuse(args)
            } else {
                fail(format!("join: invalid input: {item}"))
            };
        };
        context.meter.allocate(separator.len() + text.len())?;
        joined.extend([if index == 0 { "" } else { separator }, text]);
    }
    Ok(Value::string(joined))
}

fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for letter in text.chars() {
        match "\x07\x08\x0c\n\r\t\x0b\\\"".find(letter) {
            Some(index) => out.extend(['\\', char::from(b"abfnrtv\\\""[index])]),
            None => out.push(letter),
        }
    }
    out + "\""
}
