//! Functions on lists, and on lists taken as sets.

use std::cmp::Ordering;

use super::operators::calculate;
use super::{Context, Row};
use crate::meter::{Meter, fail};
use crate::price::Price::{Flatten, Pairs, Produce, Sort, Unit, Walk};
use crate::value::{Evaluated, Key, equal, order};
use crate::{Error, Type, Value};

const RANGE_MAX: usize = 1_000_000;

pub(super) const ROWS: &[Row] = &[
    Row("isSorted", "T=ordered: [T].() bool", Walk, |args, context| {
        let items = args[0].items(context.meter)?;
        items
            .windows(2)
            .try_fold(true, |sorted, pair| Ok(sorted && order(&pair[0], &pair[1])?.is_le()))
            .map(Value::Bool)
    }),
    Row("sum", "T=int,uint,double,duration: [T].() T", Walk, sum),
    Row("min max", "T=ordered: [T].() T", Walk, extreme),
    Row("indexOf lastIndexOf", "[A].(A) int", Walk, |args, context| {
        let found = args[0].as_list()?.find(&args[1], context.name() == "lastIndexOf", context.meter)?;
        Ok(found.map_or(Value::Int(-1), Value::count))
    }),
    Row("includes", "dyn.(dyn) bool", Walk, |args, context| match &args[0] {
        Value::List(list) => Ok(Value::Bool(list.find(&args[1], false, context.meter)?.is_some())),
        single => equal(single, &args[1], context.meter).map(Value::Bool),
    }),
    Row("first last", "[A].() ?A", Unit, |args, context| {
        let index = if context.name() == "first" { 0 } else { args[0].size().saturating_sub(1) };
        args[0].as_list()?.at(&Value::count(index), context.meter).map(Value::optional)
    }),
    Row("slice", "[A].(int int) [A]", Produce, slice),
    Row("reverse", "[A].() [A]", Produce, |args, context| {
        Ok(Value::list(args[0].items(context.meter)?.into_iter().rev().collect()))
    }),
    Row("lists.range", "(int) [int]", Produce, |args, context| match usize::try_from(args[0].int()) {
        Ok(size @ ..=RANGE_MAX) => {
            context.meter.allocate_values(size).map(|()| Value::list((0..size).map(Value::count).collect()))
        }
        Ok(size) => fail(format!("lists.range: size {size} exceeds maximum allowed ({RANGE_MAX})")),
        Err(_) => fail(format!("lists.range: size must be non-negative, got {}", args[0])),
    }),
    Row("flatten", "[[A]].() [A]; [dyn].(int) [dyn]", Flatten, |args, context| {
        let mut flat = Vec::new();
        flatten(&args[0], args.get(1).map_or(1, Value::int), &mut flat, context.meter)?;
        Ok(Value::list(flat))
    }),
    Row("sort", "T=ordered: [T].() [T]", Sort, |args, context| sort(&args[0], &args[0], context.meter)),
    Row("@sortByAssociatedKeys", "T=ordered: [A].([T]) [A]", Sort, |args, context| {
        sort(&args[0], &args[1], context.meter)
    }),
    Row("distinct", "[A].() [A]", Sort, distinct),
    Row("sets.contains", "([A] [A]) bool", Pairs(1), |args, context| {
        Ok(Value::Bool(shared(&args[1], &args[0], context.meter)? == args[1].size()))
    }),
    Row("sets.intersects", "([A] [A]) bool", Pairs(1), |args, context| {
        Ok(Value::Bool(shared(&args[0], &args[1], context.meter)? > 0))
    }),
    Row("sets.equivalent", "([A] [A]) bool", Pairs(2), |args, context| {
        let both = shared(&args[0], &args[1], context.meter)? + shared(&args[1], &args[0], context.meter)?;
        Ok(Value::Bool(both == args[0].size() + args[1].size()))
    }),
];

fn sum<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let mut items = args[0].items(context.meter)?.into_iter();
    let first = match (items.next(), &context.overload.result) {
        (Some(first @ (Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Duration(_))), _) => first,
        (Some(_), _) => return context.overload.refuse(args),
        (None, Type::Uint) => Value::Uint(0),
        (None, Type::Double) => Value::Double(0.0),
        (None, Type::Duration) => Value::Duration(0),
        (None, _) => Value::Int(0),
    };
    items.try_fold(first, |sum, item| calculate("_+_", &sum, &item))
}

fn extreme<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let better = if context.name() == "min" { Ordering::Less } else { Ordering::Greater };
    let mut items = args[0].items(context.meter)?.into_iter();
    let Some(first) = items.next() else { return fail(format!("{} called on empty list", context.name())) };
    items.try_fold(first, |best, item| Ok(if order(&item, &best)? == better { item } else { best }))
}

fn slice<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let list = args[0].as_list()?;
    let why = match (usize::try_from(args[1].int()), usize::try_from(args[2].int())) {
        (Ok(start), Ok(end)) if start > end => "start index must be less than or equal to end index".to_owned(),
        (Ok(_), Ok(end)) if end > list.len() => format!("list is length {}", list.len()),
        (Ok(start), Ok(end)) => return list.slice(start..end, context.meter).map(Value::list),
        _ => "negative indexes not supported".to_owned(),
    };
    fail(format!("cannot slice({}, {}), {why}", args[1], args[2]))
}

fn flatten<'a>(list: &Value<'a>, depth: i64, flat: &mut Vec<Value<'a>>, meter: &mut Meter) -> Result<(), Error> {
    if depth < 0 {
        return fail("level must be non-negative");
    }
    for item in list.items(meter)? {
        match item {
            Value::List(_) if depth > 0 => flatten(&item, depth - 1, flat, meter)?,
            _ => flat.push(item),
        }
    }
    Ok(())
}

fn sort<'a>(list: &Value<'a>, keys: &Value<'a>, meter: &mut Meter) -> Evaluated<'a> {
    let (keys, mut pairs) = (keys.items(meter)?, Vec::new());
    for (key, item) in keys.iter().zip(list.items(meter)?) {
        if key.type_name() != keys[0].type_name() {
            return fail("list elements must have the same type");
        }
        order(key, key).or_else(|_unordered| fail("list elements must be comparable"))?;
        pairs.push((Key::new(key.clone(), meter)?, item));
    }
    pairs.sort_by(|left, right| left.0.cmp(&right.0));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item).collect()))
}

fn distinct<'a>(args: &[Value<'a>], context: &mut Context<'_>) -> Evaluated<'a> {
    let mut firsts = Vec::new();
    for (index, item) in args[0].items(context.meter)?.into_iter().enumerate() {
        if args[0].as_list()?.find(&item, false, context.meter)?.is_none_or(|first| first == index) {
            firsts.push(item);
        }
    }
    Ok(Value::list(firsts))
}

/// How many items of `list` are in `other`.
fn shared(list: &Value<'_>, other: &Value<'_>, meter: &mut Meter) -> Result<usize, Error> {
    list.items(meter)?.iter().map(|item| Ok(usize::from(other.as_list()?.find(item, false, meter)?.is_some()))).sum()
}
