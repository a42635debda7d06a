//! Reading and writing one place in an object by JSON pointer: `/spec/template/metadata/labels`.

use std::borrow::Cow;

use serde_json::{Map, Value};

use super::{Object, ObjectError, json_type};
use crate::lookup::{entry, member};

impl Object {
    /// The value at the pointer; `null` counts as absent.
    pub fn get(&self, pointer: &str) -> Option<&Value> {
        let mut steps = Steps::of(pointer)?;
        let first = entry(&self.map, &steps.next()?)?;
        // `Value::pointer` allocates twice for each step, and a write looks up hundreds of places.
        let found = steps.try_fold(first, |place, step| match place.as_array() {
            Some(items) => items.get(step.parse::<usize>().ok()?),
            None => member(place, &step),
        });
        found.filter(|value| !value.is_null())
    }

    pub fn get_mut(&mut self, pointer: &str) -> Option<&mut Value> {
        let mut steps = Steps::of(pointer)?;
        let first = self.as_map_mut().get_mut(&*steps.next()?)?;
        steps.try_fold(first, |place, step| match place {
            Value::Array(items) => items.get_mut(step.parse::<usize>().ok()?),
            place => place.get_mut(&*step),
        })
    }

    pub fn get_str(&self, pointer: &str) -> Result<Option<&str>, ObjectError> {
        self.typed(pointer, "string", Value::as_str)
    }

    pub fn get_i64(&self, pointer: &str) -> Result<Option<i64>, ObjectError> {
        self.typed(pointer, "integer", Value::as_i64)
    }

    /// The place read as a Rust type of the caller's.
    pub fn get_as<T: serde::de::DeserializeOwned>(&self, pointer: &str) -> Result<Option<T>, ObjectError> {
        self.get(pointer)
            .map(|value| {
                serde_json::from_value(value.clone())
                    .map_err(|error| ObjectError::BadValue { path: pointer.to_owned(), message: error.to_string() })
            })
            .transpose()
    }

    /// Writes a place, making the objects on the way where they are absent. Inside a list the index must exist, or be
    /// `-` as the last step to append.
    pub fn set(&mut self, pointer: &str, value: impl Into<Value>) -> Result<(), ObjectError> {
        let no_such_place = || ObjectError::NoSuchPlace { path: pointer.to_owned() };
        let steps = steps(pointer).ok_or_else(no_such_place)?;
        let (last, way) = steps.split_last().ok_or_else(no_such_place)?;
        let Some((first, way)) = way.split_first() else {
            self.as_map_mut().insert(last.to_string(), value.into());
            return Ok(());
        };
        let mut place = self.as_map_mut().entry(first.to_string()).or_insert(Value::Null);
        for step in way {
            place = enter(place, step).ok_or_else(no_such_place)?;
        }
        if let (Value::Array(items), "-") = (&mut *place, &**last) {
            items.push(value.into());
        } else {
            *enter(place, last).ok_or_else(no_such_place)? = value.into();
        }
        Ok(())
    }

    /// Takes a field out of its object, or an item out of its list.
    pub fn remove(&mut self, pointer: &str) -> Option<Value> {
        let steps = steps(pointer)?;
        let (last, way) = steps.split_last()?;
        let Some((first, way)) = way.split_first() else {
            return self.as_map_mut().remove(&**last);
        };
        let mut place = self.as_map_mut().get_mut(&**first)?;
        for step in way {
            place = match place {
                Value::Object(map) => map.get_mut(&**step)?,
                Value::Array(items) => items.get_mut(step.parse::<usize>().ok()?)?,
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => return None,
            };
        }
        match place {
            Value::Object(map) => map.remove(&**last),
            Value::Array(items) => {
                let index = last.parse::<usize>().ok().filter(|index| *index < items.len())?;
                Some(items.remove(index))
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
        }
    }

    fn typed<'a, T>(
        &'a self,
        pointer: &str,
        expected: &'static str,
        read: impl Fn(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, ObjectError> {
        let Some(value) = self.get(pointer) else { return Ok(None) };
        match read(value) {
            Some(read) => Ok(Some(read)),
            None => Err(ObjectError::WrongType { path: pointer.to_owned(), expected, found: json_type(value) }),
        }
    }
}

/// `null` on the way becomes an object.
fn enter<'a>(place: &'a mut Value, step: &str) -> Option<&'a mut Value> {
    if place.is_null() {
        *place = Value::Object(Map::new());
    }
    match place {
        Value::Object(map) => Some(map.entry(step).or_insert(Value::Null)),
        Value::Array(items) => items.get_mut(step.parse::<usize>().ok()?),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}

/// `None` for a pointer that does not begin with `/`; the whole object is no place of its own.
fn steps(pointer: &str) -> Option<Vec<Cow<'_, str>>> {
    Some(Steps::of(pointer)?.collect())
}

/// Steps are short, so one loop over their bytes is cheaper than `split` and `contains`.
struct Steps<'a>(Option<&'a str>);

impl<'a> Steps<'a> {
    fn of(pointer: &'a str) -> Option<Self> {
        Some(Self(Some(pointer.strip_prefix('/')?)))
    }
}

impl<'a> Iterator for Steps<'a> {
    type Item = Cow<'a, str>;

    fn next(&mut self) -> Option<Cow<'a, str>> {
        let rest = self.0?;
        let mut is_escaped = false;
        let end = rest.bytes().position(|byte| {
            is_escaped |= byte == b'~';
            byte == b'/'
        });

        let step = &rest[..end.unwrap_or(rest.len())];
        self.0 = end.map(|end| &rest[end + 1..]);
        Some(if is_escaped { step.replace("~1", "/").replace("~0", "~").into() } else { step.into() })
    }
}
