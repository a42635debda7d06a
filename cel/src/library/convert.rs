//! Conversions between the scalar types.

use super::{Context, Row, Run};
use crate::Value;
use crate::meter::fail;
use crate::price::Price::{Convert, Unit};
use crate::value::Evaluated;

pub(super) const SAME: Run = |args, _| Ok(args[0].clone());

pub(super) const ROWS: &[Row] = &[
    Row("dyn", "(A) dyn", Unit, SAME),
    Row("type", "(A) #A", Unit, |args, _| Ok(Value::Type(args[0].type_name().into()))),
    Row("bool", "(bool) bool", Unit, SAME),
    Row("bool", "(string) bool", Unit, parse),
    Row("int", "(string) int", Unit, parse),
    Row("uint", "(string) uint", Unit, parse),
    Row("double", "(string) double", Unit, parse),
    Row("int", "T=int,uint,double,duration,timestamp: (T) int", Unit, |args, _| match &args[0] {
        Value::Duration(nanos) => Ok(Value::Int(*nanos)),
        Value::Timestamp(moment) => Ok(Value::Int(moment.unix_seconds())),
        number => whole(number)
            .and_then(|it| it.try_into().ok())
            .map_or_else(|| fail("integer overflow"), |it| Ok(Value::Int(it))),
    }),
    Row("uint", "T=int,uint,double: (T) uint", Unit, |args, _| {
        let number = whole(&args[0]).filter(|_| real(&args[0]) >= Some(0.0)).and_then(|it| it.try_into().ok());
        number.map_or_else(|| fail("unsigned integer overflow"), |it| Ok(Value::Uint(it)))
    }),
    Row("double", "T=int,uint,double: (T) double", Unit, |args, _| {
        Ok(Value::Double(real(&args[0]).unwrap_or(f64::NAN)))
    }),
    Row("string", "T=string,bool,int,uint,double,duration,timestamp,IP,CIDR: (T) string", Unit, |args, _| {
        Ok(Value::string(args[0].to_string()))
    }),
    Row("string", "(bytes) string", Convert, |args, _| {
        str::from_utf8(args[0].bytes())
            .map(Value::string)
            .or_else(|_bad| fail("invalid UTF-8 in bytes, cannot convert to string"))
    }),
    Row("bytes", "(bytes) bytes", Unit, SAME),
    Row("bytes", "(string) bytes", Convert, |args, _| Ok(Value::Bytes(args[0].bytes().into()))),
];

fn parse<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let value = match (context.name(), args[0].text()) {
        ("int", text) => text.parse().ok().map(Value::Int),
        ("uint", text) if !text.starts_with('+') => text.parse().ok().map(Value::Uint),
        ("double", text) => text.parse().ok().map(Value::Double),
        ("bool", "1" | "t" | "T" | "true" | "True" | "TRUE") => Some(Value::Bool(true)),
        ("bool", "0" | "f" | "F" | "false" | "False" | "FALSE") => Some(Value::Bool(false)),
        _ => None,
    };
    value.map_or_else(|| unreadable(context.name()), Ok)
}

pub(super) fn unreadable(ty: &str) -> Evaluated<'static> {
    fail(format!("type conversion error from 'string' to '{ty}'"))
}

/// A number without its fraction.
#[expect(clippy::cast_possible_truncation, reason = "it saturates far beyond what callers accept")]
pub(crate) fn whole(value: &Value<'_>) -> Option<i128> {
    match *value {
        Value::Int(number) => Some(number.into()),
        Value::Uint(number) => Some(number.into()),
        Value::Double(number) if number.is_finite() => Some(number as i128),
        _ => None,
    }
}

#[expect(clippy::cast_precision_loss, reason = "the language rounds so")]
pub(crate) fn real(value: &Value<'_>) -> Option<f64> {
    match *value {
        Value::Int(number) => Some(number as f64),
        Value::Uint(number) => Some(number as f64),
        Value::Double(number) => Some(number),
        _ => None,
    }
}

/// Go's `%g`.
pub(crate) fn shortest(number: f64) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent @ (..-4 | 6..)))) => format!("{digits}e{exponent:+03}"),
        _ if number.is_infinite() => format!("{number:+}").replace('i', "I"),
        _ => number.to_string(),
    }
}
