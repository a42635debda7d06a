//! What a scalar without quotes stands for.

use serde_json::Number;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Plain {
    Null,
    Bool(bool),
    Integer(Number),
    /// May be infinite, or no number.
    Float(f64),
    Text,
}

impl Plain {
    pub(super) fn of(text: &str) -> Self {
        match text {
            "" | "~" | "null" | "Null" | "NULL" => Self::Null,
            "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => Self::Bool(true),
            "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => Self::Bool(false),
            ".nan" | ".NaN" | ".NAN" => Self::Float(f64::NAN),
            ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Self::Float(f64::INFINITY),
            "-.inf" | "-.Inf" | "-.INF" => Self::Float(f64::NEG_INFINITY),
            _ if text.starts_with('.') => float(text),
            _ if text.starts_with(|first| matches!(first, '0'..='9' | '+' | '-')) => {
                let digits = text.replace('_', "");
                integer(&digits).map_or_else(|| float(&digits), Self::Integer)
            }
            _ => Self::Text,
        }
    }

    /// The name of its tag, without the `!!`.
    pub(super) fn tag(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "bool",
            Self::Integer(_) => "int",
            Self::Float(_) => "float",
            Self::Text => "str",
        }
    }
}

fn integer(text: &str) -> Option<Number> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };
    let magnitude = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    if text.starts_with('-') { 0i64.checked_sub_unsigned(magnitude).map(Number::from) } else { Some(magnitude.into()) }
}

fn float(text: &str) -> Plain {
    text.parse().ok().filter(|value: &f64| value.is_finite()).map_or(Plain::Text, Plain::Float)
}

/// Whether some reader of YAML 1.1 would take the text for anything but a string.
pub(super) fn is_ambiguous(text: &str) -> bool {
    Plain::of(text) != Plain::Text || is_timestamp(text) || is_sexagesimal(text)
}

fn digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// One or two digits.
fn small(text: &str) -> Option<i8> {
    text.parse().ok().filter(|_| text.len() <= 2 && digits(text))
}

/// Numbers between colons, each below its bound.
fn is_clock(text: &str, bounds: &[i8]) -> bool {
    let mut parts = text.split(':');
    bounds.iter().all(|bound| parts.next().and_then(small).is_some_and(|part| part < *bound)) && parts.next().is_none()
}

fn date(text: &str) -> Option<jiff::civil::Date> {
    let (year, rest) = text.split_once('-').filter(|(year, _)| year.len() == 4 && digits(year))?;
    let (month, day) = rest.split_once('-')?;
    jiff::civil::Date::new(year.parse().ok()?, small(month)?, small(day)?).ok()
}

/// A date; then nothing, or a blank and a time, or `T`, a time and a zone.
fn is_timestamp(text: &str) -> bool {
    let is_time = |time: &str| {
        let (whole, fraction) = time.split_once(['.', ',']).unwrap_or((time, "0"));
        is_clock(whole, &[24, 60, 60]) && digits(fraction)
    };
    let is_zoned = |time: &str| match time.split_once(['+', '-']) {
        Some((time, zone)) => is_time(time) && zone.len() == "00:00".len() && is_clock(zone, &[25, 61]),
        None => time.strip_suffix('Z').is_some_and(is_time),
    };
    let (day, rest) = text.split_at(text.find(['T', 't', ' ']).unwrap_or(text.len()));
    date(day).is_some() && (rest.is_empty() || rest.strip_prefix(' ').map_or_else(|| is_zoned(&rest[1..]), is_time))
}

/// `190:20:30.15`
fn is_sexagesimal(text: &str) -> bool {
    let grouped = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let Some((first, rest)) = whole.split_once(':') else { return false };
    first.starts_with(|letter: char| letter.is_ascii_digit())
        && grouped(first)
        && grouped(fraction)
        && rest.split(':').all(|part| is_clock(part, &[60]))
}
