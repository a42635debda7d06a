//! Quantities of resources.

use quorate_api::quantity::{Format, Quantity};

use super::{Context, Row, Run, compared};
use crate::meter::fail;
use crate::price::Price::{Read, Unit};
use crate::value::{Evaluated, Opaque};
use crate::{Error, Value};

const COMPARE: Run =
    |args, context| Ok(compared(context.name(), amount(&args[0])?.value.cmp(&amount(&args[1])?.value)));

pub(super) const ROWS: &[Row] = &[
    Row("quantity", "(string) Quantity", Read, |args, _| Ok(Opaque::Quantity(amount(&args[0])?).value())),
    Row("isQuantity", "(string) bool", Read, |args, _| Ok(Value::Bool(amount(&args[0]).is_ok()))),
    Row("sign", "(Quantity) int", Unit, |args, _| {
        Ok(Value::Int(amount(&args[0])?.value.cmp(&Quantity::zero()) as i64))
    }),
    Row("isLessThan isGreaterThan", "Quantity.(Quantity) bool", Unit, COMPARE),
    Row("compareTo", "Quantity.(Quantity) int", Unit, COMPARE),
    Row("asApproximateFloat", "Quantity.() double", Unit, |args, _| {
        Ok(Value::Double(amount(&args[0])?.value.as_f64()))
    }),
    Row("asInteger", "Quantity.() int", Unit, |args, _| amount(&args[0])?.integer()),
    Row("isInteger", "Quantity.() bool", Unit, |args, _| Ok(Value::Bool(amount(&args[0])?.integer().is_ok()))),
    Row("add sub", "T=Quantity,int: Quantity.(T) Quantity", Unit, add),
];

#[derive(Clone, Debug)]
pub struct Amount {
    value: Quantity,
    /// Upstream takes neither `1000m` nor `1.5Gi` for an integer.
    is_written_whole: bool,
}

impl PartialEq for Amount {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Amount {
    fn integer(&self) -> Evaluated<'static> {
        let whole = self.value.value();
        if self.is_written_whole && Quantity::new(whole, Format::DecimalSi) == self.value {
            Ok(Value::Int(whole))
        } else {
            fail("cannot convert value to integer")
        }
    }
}

pub(crate) fn amount(value: &Value<'_>) -> Result<Amount, Error> {
    match (value.opaque(), value.as_str()) {
        (Some(Opaque::Quantity(amount)), _) => Ok(amount.clone()),
        (_, None) => Ok(Amount { value: Quantity::new(value.int(), Format::DecimalSi), is_written_whole: true }),
        (_, Some(text)) => {
            let value = Quantity::parse(text).or_else(|why| fail(why.to_string()))?;
            let (number, suffix) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
            let decimals = number.split_once('.').map_or(0, |(_, fraction)| fraction.len());
            let zeros = match ["", "k", "M", "G", "T", "P", "E"].iter().position(|known| *known == suffix) {
                Some(thousands) => Some(3 * thousands),
                None if suffix.ends_with('i') => Some(0),
                None => suffix.get(1..).and_then(|exponent| exponent.parse().ok()),
            };
            Ok(Amount { value, is_written_whole: Some(decimals) <= zeros })
        }
    }
}

fn add<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let (left, right) = (amount(&args[0])?, amount(&args[1])?);
    let sum = if context.name() == "add" {
        left.value.checked_add(&right.value)
    } else {
        left.value.checked_sub(&right.value)
    };
    let Some(value) = sum else { return fail("quantity overflow") };
    Ok(Opaque::Quantity(Amount { value, is_written_whole: left.is_written_whole && right.is_written_whole }).value())
}
