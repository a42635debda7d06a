//! Lists of completion indexes: ascending numbers and intervals, as in `1,3-5`.

use quorate_api::quote::quote;

use crate::rules::{At, Errors};

#[derive(Clone, Copy)]
struct Interval {
    first: i64,
    last: i64,
}

/// Validates the list in `field` and answers how many indexes it names; none if it is invalid.
pub(super) fn validate(parent: &At<'_>, field: &str, completions: i64, errors: &mut Errors) -> i64 {
    let list = parent.field(field);
    let counted = intervals(list.text(), completions).try_fold((0, -1), |(count, previous), interval| {
        let Interval { first, last } = interval?;
        ascending(previous, first).map(|()| (count + last - first + 1, last))
    });
    match counted {
        Ok((count, _)) => count,
        Err(why) => {
            errors.invalid(&list, format!("error parsing {field}: {why}"));
            0
        }
    }
}

/// The first index that both lists name. What cannot be parsed names none.
pub(super) fn first_common(lists: [&str; 2], completions: i64) -> Option<i64> {
    let [mut left, mut right] = lists.map(|list| intervals(list, completions).flatten().peekable());
    loop {
        let (a, b) = (*left.peek()?, *right.peek()?);
        if a.last < b.first {
            left.next();
        } else if b.last < a.first {
            right.next();
        } else {
            return Some(a.first.max(b.first));
        }
    }
}

fn intervals(list: &str, completions: i64) -> impl Iterator<Item = Result<Interval, String>> {
    list.split(',').filter(move |_| !list.is_empty()).map(move |text| interval(text, completions))
}

fn interval(text: &str, completions: i64) -> Result<Interval, String> {
    let index = |text: &str| match text.parse::<i64>() {
        Ok(index) if index < completions => Ok(index),
        Ok(_) => Err(format!("too large index: {}", quote(text))),
        Err(_no_number) => Err(format!("cannot convert string to integer for index: {}", quote(text))),
    };
    match text.split_once('-') {
        None => index(text).map(|only| Interval { first: only, last: only }),
        Some((_, rest)) if rest.contains('-') => Err(format!(
            "the fragment {} violates the requirement that an index interval can have at most two parts separated by '-'",
            quote(text)
        )),
        Some((first, last)) => {
            let (first, last) = (index(first)?, index(last)?);
            ascending(first, last).map(|()| Interval { first, last })
        }
    }
}

fn ascending(previous: i64, current: i64) -> Result<(), String> {
    if previous < current {
        Ok(())
    } else {
        Err(format!("non-increasing order, previous: {previous}, current: {current}"))
    }
}
