//! Equality and order, and what the identity of items means for lists.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::{Evaluated, List, Map, Value};
use crate::Error;
use crate::library::convert::{real, whole};
use crate::meter::{Meter, fail, no_overload};
use crate::shape::Identity;

pub(crate) fn order(left: &Value<'_>, right: &Value<'_>) -> Result<Ordering, Error> {
    match (left, right) {
        (Value::Int(left), Value::Int(right)) | (Value::Duration(left), Value::Duration(right)) => Ok(left.cmp(right)),
        (Value::Int(_) | Value::Uint(_), Value::Int(_) | Value::Uint(_)) => Ok(whole(left).cmp(&whole(right))),
        (Value::String(_), Value::String(_)) | (Value::Bytes(_), Value::Bytes(_)) => {
            Ok(left.bytes().cmp(right.bytes()))
        }
        (Value::Bool(left), Value::Bool(right)) => Ok(left.cmp(right)),
        (Value::Timestamp(left), Value::Timestamp(right)) => Ok(left.utc.cmp(&right.utc)),
        _ => match real(left).zip(real(right)) {
            Some((left, right)) => left.partial_cmp(&right).map_or_else(|| fail("NaN values cannot be ordered"), Ok),
            None => no_overload(),
        },
    }
}

pub(crate) fn equal(left: &Value<'_>, right: &Value<'_>, meter: &mut Meter) -> Result<bool, Error> {
    meter.read(left.bulk().min(right.bulk()))?;
    match (left, right) {
        (Value::Invalid(why), _) | (_, Value::Invalid(why)) => fail(&**why),
        (Value::Null, Value::Null) | (Value::Optional(None), Value::Optional(None)) => Ok(true),
        (Value::Optional(Some(left)), Value::Optional(Some(right))) => equal(left, right, meter),
        (Value::Type(left), Value::Type(right)) => Ok(left == right),
        (Value::Opaque(left), Value::Opaque(right)) => Ok(left == right),
        (Value::List(left), Value::List(right)) if left.len() == right.len() => equal_lists(left, right, meter),
        (Value::Map(left), Value::Map(right)) if left.len() == right.len() => equal_maps(left, right, meter),
        _ => Ok(order(left, right) == Ok(Ordering::Equal)),
    }
}

fn equal_maps(left: &Map<'_>, right: &Map<'_>, meter: &mut Meter) -> Result<bool, Error> {
    for (key, value) in left.entries(meter)? {
        if !right.stored(&key, meter)?.map_or(Ok(false), |other| equal(&value, &other, meter))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The left one says whether order matters.
fn equal_lists(left: &List<'_>, right: &List<'_>, meter: &mut Meter) -> Result<bool, Error> {
    let places = left.places(meter)?;
    for index in 0..right.len() {
        let item = right.get(index, meter)?;
        let place = identify(&item, left.identity(), meter)?.map_or(Some(index), |name| places.get(&name).copied());
        if !place.map_or(Ok(false), |place| equal(&left.get(place, meter)?, &item, meter))? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn identify(item: &Value<'_>, identity: &Identity, meter: &mut Meter) -> Result<Option<String>, Error> {
    let telling = match (identity, item) {
        (Identity::Position, _) => return Ok(None),
        (Identity::Keys(keys), Value::Map(map)) => {
            let parts = keys.iter().map(|key| Ok(map.stored(&Value::lent(key), meter)?.unwrap_or(Value::Null)));
            Value::list(parts.collect::<Result<_, Error>>()?)
        }
        _ => item.clone(),
    };
    Ok(Some(telling.export(meter)?.to_string()))
}

impl<'a> List<'a> {
    fn places(&self, meter: &mut Meter) -> Result<BTreeMap<String, usize>, Error> {
        let mut places = BTreeMap::new();
        for index in 0..self.len() {
            let Some(name) = identify(&self.get(index, meter)?, self.identity(), meter)? else { break };
            places.insert(name, index);
        }
        Ok(places)
    }

    /// An item of `other` takes the place of the one with its identity, or goes to the end.
    pub(crate) fn plus(&self, other: &Self, meter: &mut Meter) -> Evaluated<'a> {
        let (mut items, mut places) = (self.slice(0..self.len(), meter)?, self.places(meter)?);
        for item in other.slice(0..other.len(), meter)? {
            let place = identify(&item, self.identity(), meter)?.map(|name| *places.entry(name).or_insert(items.len()));
            match place.and_then(|place| items.get_mut(place)) {
                Some(same) => *same = item,
                None => items.push(item),
            }
        }
        Ok(Value::list_by(self.identity(), items))
    }

    pub(crate) fn find(&self, wanted: &Value<'_>, backwards: bool, meter: &mut Meter) -> Result<Option<usize>, Error> {
        for step in 0..self.len() {
            let index = if backwards { self.len() - 1 - step } else { step };
            if equal(&self.get(index, meter)?, wanted, meter)? {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }
}
