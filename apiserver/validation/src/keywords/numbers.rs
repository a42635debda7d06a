//! Ranges and multiples. A schema's numbers are doubles; beside an integer they are taken as integers, so that large ones
//! compare exactly.

use std::cmp::Ordering::{Equal, Greater, Less};

use quorate_api::field::FieldError;
use quorate_api::structural::{Kind, Limits};
use serde_json::Value;

use super::Walk;
use crate::place::Place;
use crate::printed;

/// Above it a double has gaps between integers.
const MAX_EXACT: f64 = 9_007_199_254_740_991.0;
/// 2⁶³.
const INT64_END: f64 = 9_223_372_036_854_775_808.0;
/// So that 0.3 is a multiple of 0.1.
const TOLERANCE: f64 = 1e-9;

pub(super) fn is_whole(number: f64) -> bool {
    number.abs() <= MAX_EXACT && (number - number.round()).abs() <= TOLERANCE * number.round().abs()
}

fn is_representable(kind: Kind, format: Option<&str>, value: &Value) -> bool {
    let number = value.as_f64().unwrap_or_default();
    match (kind, format) {
        (_, Some("int32")) => number.fract() == 0.0 && (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&number),
        (Kind::Integer, _) => value.is_i64() || (number.fract() == 0.0 && number.abs() < INT64_END),
        (_, Some("float")) => number.abs() <= f64::from(f32::MAX),
        _ => true,
    }
}

impl Walk<'_> {
    pub(super) fn number(
        &mut self,
        kind: Kind,
        format: Option<&str>,
        limits: Option<&Limits>,
        value: &Value,
        place: &Place<'_>,
    ) {
        let fits = |walk: &mut Self, what: &str, number: &Value| {
            let fits = is_representable(kind, format, number);
            if !fits {
                walk.report_at_top(place, &|name| {
                    let format = format.map_or("(default format)".to_owned(), |format| format!("with format {format}"));
                    format!("{what} value must be of type {} {format} in {name}", kind.as_str())
                });
            }
            fits
        };
        fits(self, "Checked", value);
        let Some(limits) = limits else { return };
        let operand = |walk: &mut Self, what: &str, limit: f64| {
            if fits(walk, what, &Value::from(limit)) && value.is_i64() { truncated(limit) } else { Value::from(limit) }
        };
        if let Some(factor) = limits.multiple_of {
            let factor = operand(self, "MultipleOf", factor);
            self.multiple(value, &factor, place);
        }
        for (what, limit, exclusive, side, word) in [
            ("Minimum boundary", limits.minimum, limits.exclusive_minimum, Greater, "greater"),
            ("Maximum boundary", limits.maximum, limits.exclusive_maximum, Less, "less"),
        ] {
            let Some(limit) = limit.map(|limit| operand(self, what, limit)) else { continue };
            let order = match value.as_i64().zip(limit.as_i64()) {
                Some((value, limit)) => Some(value.cmp(&limit)),
                None => value.as_f64().partial_cmp(&limit.as_f64()),
            };
            if order != Some(side) && (exclusive || order != Some(Equal)) {
                let or_equal = if exclusive { "" } else { " or equal to" };
                self.should(place, value, format_args!("be {word} than{or_equal} {}", printed(&limit)));
            }
        }
    }

    fn multiple(&mut self, value: &Value, factor: &Value, place: &Place<'_>) {
        let [number, divisor] = [value, factor].map(|it| it.as_f64().unwrap_or_default());
        let integers = value.as_i64().zip(factor.as_i64());
        if divisor <= 0.0 {
            self.report(place, &|path, name| {
                let why = format!("factor MultipleOf declared for {name} must be positive: {}", printed(factor));
                FieldError::invalid(path, factor.clone(), why)
            });
        } else if !integers.map_or(is_whole(number / divisor), |(value, factor)| value % factor == 0) {
            self.should(place, value, format_args!("be a multiple of {}", printed(factor)));
        }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "upstream drops the fraction, too")]
fn truncated(limit: f64) -> Value {
    Value::from(limit as i64)
}
