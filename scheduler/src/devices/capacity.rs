//! Consumable capacity: how much of a device a request consumes, under the device's request policy.

use std::collections::BTreeMap;

use quorate_api::quantity::Quantity;
use quorate_reflector::client::items;
use serde_json::Value;

pub(super) type Quantities = BTreeMap<String, Quantity>;

#[derive(Debug)]
pub(super) struct Capacity {
    pub(super) whole: Quantity,
    default: Option<Quantity>,
    /// Ascending.
    valid_values: Vec<Quantity>,
    min: Option<Quantity>,
    max: Option<Quantity>,
    step: Option<Quantity>,
}

/// A map of quantities, each bare or in a field `value`.
pub(super) fn quantities(map: &Value) -> Quantities {
    let read = |(name, own): (&String, &Value)| {
        Some((name.clone(), Quantity::from_value(own.get("value").unwrap_or(own)).ok()?))
    };
    map.as_object().into_iter().flatten().filter_map(read).collect()
}

/// What a request consumes of each capacity. None if it names one that the device lacks, or breaks a policy.
pub(super) fn consumed(capacities: &BTreeMap<String, Capacity>, requested: &Quantities) -> Option<Quantities> {
    if requested.keys().any(|name| !capacities.contains_key(name)) {
        return None;
    }
    capacities.iter().map(|(name, own)| Some((name.clone(), own.consumed(requested.get(name))?))).collect()
}

impl Capacity {
    pub(super) fn read(capacity: &Value) -> Self {
        let at = |pointer: &str| Quantity::from_value(capacity.pointer(pointer)?).ok();
        let valid_values = items(capacity, "/requestPolicy/validValues").iter();
        Self {
            whole: at("/value").unwrap_or_default(),
            default: at("/requestPolicy/default"),
            valid_values: valid_values.filter_map(|value| Quantity::from_value(value).ok()).collect(),
            min: at("/requestPolicy/validRange/min"),
            max: at("/requestPolicy/validRange/max"),
            step: at("/requestPolicy/validRange/step"),
        }
    }

    fn consumed(&self, requested: Option<&Quantity>) -> Option<Quantity> {
        let Some(requested) = requested else { return Some(self.default.as_ref().unwrap_or(&self.whole).clone()) };
        let rounded = match (&self.min, &self.step) {
            (Some(min), _) if requested <= min => min.clone(),
            (Some(min), Some(step)) => round_up(requested, min, step)?,
            _ if self.valid_values.is_empty() => requested.clone(),
            _ => self.valid_values.iter().find(|valid| requested <= *valid)?.clone(),
        };
        let is_valid =
            !rounded.is_negative() && rounded <= self.whole && self.max.as_ref().is_none_or(|max| rounded <= *max);
        is_valid.then_some(rounded)
    }
}

/// The least `min + n × step` that covers `requested`.
fn round_up(requested: &Quantity, min: &Quantity, step: &Quantity) -> Option<Quantity> {
    let above = requested.checked_sub(min)?;
    // Thousandths overflow beyond 8 PiB, where whole units are exact enough.
    let fits = [&above, step].iter().all(|own| own.value() < i64::MAX / 1000);
    let [above, unit] = [&above, step].map(|own| if fits { own.milli_value() } else { own.value() });
    let steps = above.checked_add(unit - 1)?.checked_div(unit)?;
    step.checked_mul(steps)?.checked_add(min)
}
