//! Request policies: which parts of a shared device's capacity may be asked for.

use quorate_api::quantity::Quantity;

use crate::lists::{bounded, repeated};
use crate::rules::{At, Errors, NEGATIVE, NOT_POSITIVE};

const MAX_VALUES: usize = 10;
const TWO_POLICIES: &str =
    "exactly one policy can be specified, cannot specify \"validValues\" and \"validRange\" at the same time";

/// Decoding has refused what is no quantity, so only an absent one reads as zero.
fn amount(at: &At<'_>) -> Quantity {
    Quantity::parse(at.text()).unwrap_or_else(|_absent| Quantity::zero())
}

fn exceeds(one: &At<'_>, other: &At<'_>) -> bool {
    one.is_set() && other.is_set() && amount(one) > amount(other)
}

pub(super) fn validate(capacity: &At<'_>, shared: bool, errors: &mut Errors) {
    let (policy, total) = (capacity.field("requestPolicy"), capacity.field("value"));
    let [default, values, range] = ["default", "validValues", "validRange"].map(|name| policy.field(name));
    match (values.is_set(), range.is_set(), default.is_set()) {
        _ if policy.is_set() && !shared => errors.forbidden(&policy, "allowMultipleAllocations must be true"),
        (true, true, _) => errors.forbidden(&policy, TWO_POLICIES),
        (true, false, false) => errors.required(&default, "required when validValues is defined"),
        (false, true, false) => errors.required(&default, "required when validRange is defined"),
        (true, false, true) => valid_values(&values, &default, &total, errors),
        (false, true, true) => valid_range(&range, &default.filed_under(&range.field("default")), &total, errors),
        (false, false, _) => {}
    }
}

fn valid_values(values: &At<'_>, default: &At<'_>, total: &At<'_>, errors: &mut Errors) {
    for (_, next) in values.items().zip(values.items().skip(1)).filter(|(one, next)| exceeds(one, next)) {
        errors.invalid(&next, "values must be sorted in ascending order");
    }
    let options: Vec<At<'_>> = bounded(values, MAX_VALUES, errors).collect();
    for option in options.iter().filter(|option| exceeds(option, total)) {
        errors.invalid(option, format!("option is larger than capacity value: {}", total.text()));
    }
    if !options.is_empty() {
        repeated(values, units).for_each(|option| errors.duplicate_value(&option, units(&option).to_string()));
    }
    if !options.iter().any(|option| amount(option) == amount(default)) {
        errors.invalid(&default.filed_under(values), "default value is not valid according to the requestPolicy");
    }
}

/// Fractions are rounded up.
fn units(at: &At<'_>) -> i64 {
    amount(at).value()
}

fn valid_range(range: &At<'_>, default: &At<'_>, total: &At<'_>, errors: &mut Errors) {
    let [min, max, step] = ["min", "max", "step"].map(|name| range.field(name));
    if !min.is_set() {
        return errors.required(&min, "required when validRange is defined");
    }
    for (wrong, at, why, bound) in [
        (exceeds(&min, total), &min, "min is larger than capacity value", total),
        (exceeds(&min, default), default, "default is less than min", &min),
        (exceeds(&min, &max), &min.filed_under(&max), "min is larger than max", &max),
        (exceeds(&max, total), &max, "max is larger than capacity value", total),
        (exceeds(default, &max), default, "default is more than max", &max),
    ] {
        if wrong {
            errors.invalid(at, format!("{why}: {}", bound.text()));
        }
    }
    if !step.is_set() {
        return;
    }
    if amount(&step) <= Quantity::zero() {
        return errors.invalid(&step, NOT_POSITIVE);
    }
    let second = amount(&min).saturating_add(&amount(&step));
    if second > amount(total) {
        errors.invalid(&step, format!("one step {second} is larger than capacity value: {}", total.text()));
    }
    let before = errors.len();
    for at in [default, &min, &max, &step] {
        errors.invalid_each(at, beyond_integers(&amount(at)).map(str::to_owned));
    }
    if errors.len() > before {
        return;
    }
    for end in [default, &max] {
        if end.is_set() && units(end).saturating_sub(units(&min)).checked_rem(units(&step)) != Some(0) {
            let detail = format!("value is not a multiple of a given step ({}) from ({})", step.text(), min.text());
            errors.invalid(&end.filed_under(&step), detail);
        }
    }
}

fn beyond_integers(amount: &Quantity) -> Option<&'static str> {
    if amount.is_negative() {
        return Some(NEGATIVE);
    }
    (*amount > Quantity::new(i64::MAX, amount.format())).then_some("must not be larger than 9223372036854775807")
}
