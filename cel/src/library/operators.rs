//! Operators and optionals.

use super::convert::real;
use super::{Context, Row, Run};
use crate::Value;
use crate::meter::{fail, no_overload};
use crate::price::Price::{Compare, Concatenate, Member, Unit};
use crate::value::{Evaluated, equal, order};

/// For rows that only give types to what the evaluator does itself.
const TYPED_ONLY: Run = |_, _| no_overload();
const CALCULATE: Run = |args, context| calculate(context.name(), &args[0], &args[1]);
const RELATIONS: &str = "_<_ _<=_ _>_ _>=_";

pub(super) const ROWS: &[Row] = &[
    Row("_?_:_", "(bool A A) A", Unit, TYPED_ONLY),
    Row("_[_]", "([A] int) A; ({A B} A) B; (?[A] int) ?A; (?{A B} A) ?B", Unit, TYPED_ONLY),
    Row("_[?_]", "([A] int) ?A; (?[A] int) ?A; ({A B} A) ?B; (?{A B} A) ?B", Unit, TYPED_ONLY),
    Row("or", "?A.(?A) ?A", Unit, TYPED_ONLY),
    Row("orValue", "?A.(A) A", Unit, TYPED_ONLY),
    Row("cel.@mapInsert", "({A B} {A B}) {A B}", Unit, TYPED_ONLY),
    Row("!_", "(bool) bool", Unit, |args, _| Ok(Value::Bool(args[0].as_bool() == Some(false)))),
    Row("-_", "(double) double", Unit, |args, _| calculate("_*_", &Value::Double(-1.0), &args[0])),
    Row("-_", "(int) int", Unit, |args, _| calculate("_-_", &Value::Int(0), &args[0])),
    Row("_==_ _!=_", "(A A) bool", Compare, |args, context| {
        Ok(Value::Bool(equal(&args[0], &args[1], context.meter)? == (context.name() == "_==_")))
    }),
    Row(RELATIONS, "T=int,uint,double: (T int) bool; T=int,uint,double: (T uint) bool", Unit, relate),
    Row(RELATIONS, "T=int,uint,double: (T double) bool; T=bool,duration,timestamp: (T T) bool", Unit, relate),
    Row(RELATIONS, "T=string,bytes: (T T) bool", Compare, relate),
    Row("_+_ _-_ _*_ _/_", "T=int,uint,double: (T T) T", Unit, CALCULATE),
    Row("_%_", "T=int,uint: (T T) T", Unit, CALCULATE),
    Row("_+_ _-_", "T=duration,timestamp: (T duration) T", Unit, CALCULATE),
    Row("_+_", "(duration timestamp) timestamp", Unit, |args, _| calculate("_+_", &args[1], &args[0])),
    Row("_-_", "(timestamp timestamp) duration", Unit, CALCULATE),
    Row("_+_", "(string string) string", Concatenate, |args, _| {
        Ok(Value::string([args[0].text(), args[1].text()].concat()))
    }),
    Row("_+_", "(bytes bytes) bytes", Concatenate, |args, _| {
        Ok(Value::Bytes([args[0].bytes(), args[1].bytes()].concat().into()))
    }),
    Row("_+_", "([A] [A]) [A]", Unit, |args, context| args[0].as_list()?.plus(args[1].as_list()?, context.meter)),
    Row("@in", "(A [A]) bool", Member, is_in),
    Row("@in", "(A {A B}) bool", Unit, is_in),
    Row("size", "T=string,bytes,[A],{A B}: (T) int; T=string,bytes,[A],{A B}: T.() int", Unit, |args, _| {
        Ok(Value::count(args[0].size()))
    }),
    Row("optional.none", "() ?A", Unit, |_, _| Ok(Value::Optional(None))),
    Row("optional.of", "(A) ?A", Unit, |args, _| Ok(Value::optional(Some(args[0].clone())))),
    Row("optional.ofNonZeroValue", "(A) ?A", Unit, |args, _| {
        Ok(Value::optional((!is_zero(&args[0])).then(|| args[0].clone())))
    }),
    Row("hasValue", "?A.() bool", Unit, |args, _| Ok(Value::Bool(matches!(args[0], Value::Optional(Some(_)))))),
    Row("value", "?A.() A", Unit, |args, _| match &args[0] {
        Value::Optional(Some(inner)) => Ok(Value::clone(inner)),
        _ => fail("optional.none() dereference"),
    }),
    Row("optional.unwrap", "([?A]) [A]", Unit, present),
    Row("unwrapOpt", "[?A].() [A]", Unit, present),
];

fn relate<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let order = order(&args[0], &args[1])?;
    Ok(Value::Bool(match context.name() {
        "_<_" => order.is_lt(),
        "_<=_" => order.is_le(),
        "_>_" => order.is_gt(),
        _ => order.is_ge(),
    }))
}

fn is_in<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    Ok(Value::Bool(match &args[1] {
        Value::Map(map) => map.get(&args[0], context.meter)?.is_some(),
        list => list.as_list()?.find(&args[0], false, context.meter)?.is_some(),
    }))
}

pub(super) fn calculate(operator: &str, left: &Value<'_>, right: &Value<'_>) -> Evaluated<'static> {
    let exact = |left: i128, right: i128| match operator {
        "_+_" => Ok(left + right),
        "_-_" => Ok(left - right),
        "_*_" => Ok(left.saturating_mul(right)),
        "_/_" => left.checked_div(right).map_or_else(|| fail("division by zero"), Ok),
        _ if (left, right) == (i64::MIN.into(), -1) => fail("integer overflow"),
        _ => left.checked_rem(right).map_or_else(|| fail("modulus by zero"), Ok),
    };
    let signed = |number: i128| i64::try_from(number).or_else(|_large| fail("integer overflow"));
    match (left, right) {
        (&Value::Int(left), &Value::Int(right)) => signed(exact(left.into(), right.into())?).map(Value::Int),
        (&Value::Duration(left), &Value::Duration(right)) => {
            signed(exact(left.into(), right.into())?).map(Value::Duration)
        }
        (&Value::Uint(left), &Value::Uint(right)) => exact(left.into(), right.into())?
            .try_into()
            .map(Value::Uint)
            .or_else(|_large| fail("unsigned integer overflow")),
        (Value::Double(left), Value::Double(right)) => Ok(Value::Double(match operator {
            "_+_" => left + right,
            "_-_" => left - right,
            "_*_" => left * right,
            _ => left / right,
        })),
        (Value::Timestamp(moment), &Value::Duration(nanos)) => {
            moment.plus(jiff::SignedDuration::from_nanos(signed(exact(0, nanos.into())?)?))
        }
        (Value::Timestamp(left), Value::Timestamp(right)) => {
            signed(left.utc.duration_since(right.utc).as_nanos()).map(Value::Duration)
        }
        _ => no_overload(),
    }
}

fn is_zero(value: &Value<'_>) -> bool {
    match value {
        Value::Null | Value::Bool(false) | Value::Duration(0) => true,
        Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_) => value.size() == 0,
        Value::Timestamp(moment) => moment.utc == jiff::civil::date(1, 1, 1).at(0, 0, 0, 0),
        _ => real(value) == Some(0.0),
    }
}

fn present<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let mut values = Vec::new();
    for item in args[0].items(context.meter)? {
        let Value::Optional(inner) = item else { return fail(format!("value {item} is not optional")) };
        values.extend(inner.as_deref().cloned());
    }
    Ok(Value::list(values))
}
