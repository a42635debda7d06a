//! `'%s has %d'.format([…])`, checked against the types where both are literals, and against the values always.

use quorate_api::quote::quote;

use super::Context;
use super::convert::{real, whole};
use crate::meter::{Meter, fail};
use crate::tree::Item;
use crate::value::Evaluated;
use crate::{Error, Type, Value};

const PRECISION_MAX: usize = 100;
const PRECISION_DEFAULT: usize = 6;

struct Clause {
    verb: char,
    precision: usize,
}

/// Moves the text before the next clause from `rest` to `out`.
fn next_clause(rest: &mut &str, out: &mut String) -> Result<Option<Clause>, String> {
    let unreadable = |why: String| Err(format!("could not parse formatting clause: {why}"));
    while let Some((before, mut after)) = rest.split_once('%') {
        out.push_str(before);
        if let Some(after) = after.strip_prefix('%') {
            out.push('%');
            *rest = after;
            continue;
        }
        let mut precision = PRECISION_DEFAULT;
        if let Some(number) = after.strip_prefix('.') {
            let digits;
            (digits, after) = number.split_at(number.bytes().take_while(u8::is_ascii_digit).count());
            precision = digits.parse().unwrap_or(usize::MAX);
            if precision > PRECISION_MAX {
                return unreadable(format!(
                    "error while parsing precision: precision {digits} exceeds maximum allowed precision {PRECISION_MAX}"
                ));
            }
        }
        let verb = after.chars().next().ok_or("unexpected end of string")?;
        if !"sdfebxXo".contains(verb) {
            return unreadable(format!("unrecognized formatting clause \"{verb}\""));
        }
        *rest = &after[1..];
        return Ok(Some(Clause { verb, precision }));
    }
    out.push_str(rest);
    Ok(None)
}

impl Clause {
    fn accepts(&self, ty: &str) -> Result<(), String> {
        let (types, rule) = match self.verb {
            'd' => ("int uint", "decimal clause can only be used on integers"),
            'f' => ("double", "fixed-point clause can only be used on doubles"),
            'e' => ("double", "scientific clause can only be used on doubles"),
            'b' => ("int uint bool", "only integers and bools can be formatted as binary"),
            'o' => ("int uint", "octal clause can only be used on integers"),
            'x' | 'X' => ("int uint string bytes", "only integers, byte buffers, and strings can be formatted as hex"),
            _ => (
                "string bool bytes int uint double map list type null_type google.protobuf.Duration google.protobuf.Timestamp",
                "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps",
            ),
        };
        if types.split(' ').any(|accepted| accepted == ty) {
            Ok(())
        } else {
            Err(format!("error during formatting: {rule}, was given {ty}"))
        }
    }

    fn print(&self, value: &Value<'_>, meter: &mut Meter) -> Result<String, Error> {
        self.accepts(value.type_name()).or_else(fail)?;
        let number = whole(value).or(value.as_bool().map(i128::from)).unwrap_or(0);
        let (sign, magnitude) = (if number < 0 { "-" } else { "" }, number.unsigned_abs());
        let text = match (self.verb, value) {
            ('f' | 'e', _) => self.real(real(value).unwrap_or(f64::NAN)),
            ('b', _) => format!("{sign}{magnitude:b}"),
            ('o', _) => format!("{sign}{magnitude:o}"),
            ('x' | 'X', Value::String(_) | Value::Bytes(_)) => {
                let halves = value.bytes().iter().flat_map(|byte| [byte >> 4, byte & 15]);
                halves.filter_map(|half| char::from_digit(half.into(), 16)).collect()
            }
            ('x' | 'X', _) => format!("{sign}{magnitude:x}"),
            (_, Value::List(_) | Value::Map(_)) => literal(value, meter)?,
            _ => value.to_string(),
        };
        meter.allocate(text.len())?;
        Ok(if self.verb == 'X' { text.to_ascii_uppercase() } else { text })
    }

    /// Upstream prints these for readers of American English.
    fn real(&self, number: f64) -> String {
        if !number.is_finite() {
            return number.to_string().replace("inf", "∞");
        }
        if self.verb == 'e' {
            let text = format!("{number:.PRECISION_DEFAULT$e}");
            let (digits, exponent) = text.split_once('e').unwrap_or_default();
            let places = format!("{:0>2}", exponent.trim_start_matches('-'));
            let raised: String =
                places.bytes().filter_map(|digit| "⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth((digit - b'0').into())).collect();
            return format!("{digits}×10{}{raised}", if exponent.starts_with('-') { "⁻" } else { "" });
        }
        let mut text = format!("{number:.*}", self.precision);
        let mut end = text.find('.').unwrap_or(text.len());
        while end > 3 + usize::from(text.starts_with('-')) {
            end -= 3;
            text.insert(end, ',');
        }
        text
    }
}

/// Within a container, values look as they are written in an expression.
fn literal(value: &Value<'_>, meter: &mut Meter) -> Result<String, Error> {
    let mut parts = Vec::new();
    let text = match value {
        Value::String(_) => quote(value.text()),
        Value::Bytes(_) => format!("b{}", quote(&value.to_string())),
        Value::Double(number) => format!("{number:.PRECISION_DEFAULT$}"),
        Value::Duration(_) => format!("duration(\"{value}\")"),
        Value::Timestamp(_) => format!("timestamp(\"{value}\")"),
        Value::List(_) => {
            for item in value.items(meter)? {
                parts.push(literal(&item, meter)?);
            }
            format!("[{}]", parts.join(", "))
        }
        Value::Map(map) => {
            for (key, value) in map.entries(meter)? {
                parts.push(format!("{}:{}", literal(&key, meter)?, literal(&value, meter)?));
            }
            parts.sort();
            format!("{{{}}}", parts.join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Type(_) => value.to_string(),
        _ => return fail(format!("error during formatting: no formatting function for {}", value.type_name())),
    };
    meter.allocate(text.len()).map(|()| text)
}

pub(super) fn format<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let (mut rest, values, mut out, mut used) = (args[0].text(), args[1].as_list()?, String::new(), 0);
    while let Some(clause) = next_clause(&mut rest, &mut out).or_else(fail)? {
        if used == values.len() {
            return fail(format!("index {used} out of range"));
        }
        out += &clause.print(&values.get(used, context.meter)?, context.meter)?;
        used += 1;
    }
    Ok(Value::string(out))
}

/// A fault comes with the offset of the argument, if it lies in one.
pub(crate) fn check(mut template: &str, arguments: &[Item]) -> Result<(), (Option<usize>, String)> {
    let mut used = 0;
    while let Some(clause) = next_clause(&mut template, &mut String::new()).map_err(|why| (None, why))? {
        let argument = &arguments.get(used).ok_or_else(|| (None, format!("index {used} out of range")))?.value;
        used += 1;
        let ty = match &argument.ty {
            Type::Dyn | Type::Unknown(_) => continue,
            Type::Null => "null_type".to_owned(),
            Type::Duration => "google.protobuf.Duration".to_owned(),
            Type::Timestamp => "google.protobuf.Timestamp".to_owned(),
            ty => ty.to_string(),
        };
        clause.accepts(ty.split('(').next().unwrap_or_default()).map_err(|why| (Some(argument.at), why))?;
    }
    match arguments.len() {
        given if given > used => {
            Err((None, format!("too many arguments supplied to string.format (expected {used}, got {given})")))
        }
        _ => Ok(()),
    }
}
