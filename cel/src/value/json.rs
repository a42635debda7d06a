//! From JSON and back.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use quorate_api::quote::quote;
use serde_json::Value as Json;

use super::{Evaluated, List, Map, Value};
use crate::library::time::{self, Moment};
use crate::meter::{Meter, fail};
use crate::{Error, Shape, Type};

impl<'a> Value<'a> {
    pub fn json(json: &'a Json) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(truth) => Self::Bool(*truth),
            Json::Number(number) => {
                number.as_i64().map_or(Self::Double(number.as_f64().unwrap_or(f64::NAN)), Self::Int)
            }
            Json::String(text) => Self::lent(text),
            Json::Array(items) => Self::List(List::View(items, None)),
            Json::Object(map) => Self::object(map),
        }
    }

    pub fn object(map: &'a serde_json::Map<String, Json>) -> Self {
        Self::Map(Map::View(map, None))
    }

    /// With the formats, the escaped names and the kinds of list that `shape` declares.
    pub fn typed(json: &'a Json, shape: &'a Shape) -> Self {
        let invalid = |what: &str, text: &str| Self::Invalid(format!("Invalid {what} {text}").into());
        match (shape.present(), json) {
            (Type::Dyn, _) | (_, Json::Null) | (Type::Bool, Json::Bool(_)) | (Type::String, Json::String(_)) => {
                Self::json(json)
            }
            (Type::Int, _) if json.is_i64() => Self::json(json),
            (Type::Double, Json::Number(number)) => Self::Double(number.as_f64().unwrap_or(f64::NAN)),
            (Type::List(_), Json::Array(items)) => Self::List(List::View(items, Some(shape))),
            (Type::Map(..) | Type::Object(_), Json::Object(map)) => Self::Map(Map::View(map, Some(shape))),
            (Type::Bytes, Json::String(text)) => match URL_SAFE.decode(text).or_else(|_other| STANDARD.decode(text)) {
                Ok(bytes) => Self::Bytes(bytes.into()),
                Err(_) => invalid("byte formatted string", text),
            },
            (Type::Duration, Json::String(text)) => {
                time::schema_duration(text).map_or_else(|| invalid("duration", text), Self::Duration)
            }
            (Type::Timestamp, Json::String(text)) => {
                Moment::of_schema(text).map_or_else(|| invalid("date-time formatted string", text), Self::Timestamp)
            }
            (ty, _) => Self::Invalid(format!("invalid data, expected {}", expectation(ty, json)).into()),
        }
    }

    pub(super) fn view(json: &'a Json, shape: Option<&'a Shape>, meter: &mut Meter) -> Evaluated<'a> {
        let value = shape.map_or_else(|| Self::json(json), |shape| Self::typed(json, shape));
        let decoded = json.as_str().filter(|_| value.as_str().is_none());
        meter.allocate(decoded.map_or(0, str::len))?;
        meter.work(1).map(|()| value)
    }

    pub fn to_json(&self) -> Result<Json, Error> {
        self.export(&mut Meter::default())
    }

    pub(super) fn export(&self, meter: &mut Meter) -> Result<Json, Error> {
        meter.allocate(self.bulk())?;
        Ok(match self {
            Self::Null => Json::Null,
            Self::Bool(truth) => (*truth).into(),
            Self::Int(number) => (*number).into(),
            Self::Uint(number) => (*number).into(),
            Self::Double(number) => (*number).into(),
            Self::String(_) | Self::Duration(_) | Self::Timestamp(_) => self.to_string().into(),
            Self::Bytes(bytes) => STANDARD.encode(bytes).into(),
            Self::Optional(Some(inner)) => inner.export(meter)?,
            Self::List(_) => self.items(meter)?.iter().map(|item| item.export(meter)).collect::<Result<_, _>>()?,
            Self::Map(map) => {
                let mut object = serde_json::Map::new();
                for (key, value) in map.entries(meter)? {
                    let Some(key) = key.as_str() else { return fail(format!("map key {key} is not a string")) };
                    // The first entry brings a whole node of the tree.
                    meter.allocate(key.len() + size_of::<(String, Json)>() * if object.is_empty() { 11 } else { 2 })?;
                    object.insert(key.to_owned(), value.export(meter)?);
                }
                object.into()
            }
            Self::Optional(None) => return fail("optional.none() dereference"),
            Self::Invalid(why) => return fail(&**why),
            Self::Type(_) | Self::Opaque(_) | Self::Variables => {
                return fail(format!("type conversion error from '{}' to JSON", self.type_name()));
            }
        })
    }

    /// Complaints about objects within objects that are not named after their place, as `Object.spec` is.
    pub fn misnamed_objects(&self) -> Result<Vec<String>, Error> {
        let mut found = Vec::new();
        self.find_misnamed(None, &mut found, &mut Meter::default())?;
        Ok(found)
    }

    fn find_misnamed(&self, place: Option<&str>, found: &mut Vec<String>, meter: &mut Meter) -> Result<(), Error> {
        match self {
            Self::List(List::Built(_)) => {
                self.items(meter)?.iter().try_for_each(|item| item.find_misnamed(place, found, meter))
            }
            Self::Map(map @ Map::Built(_)) => {
                let name = map.name().filter(|name| *name != "JSONPatch");
                if let Some((name, place)) = name.zip(place).filter(|(name, place)| name != place) {
                    let why = "which matches field name path from root Object type";
                    let complaint = format!("unexpected type name {}, expected {}, {why}", quote(name), quote(place));
                    meter.allocate(complaint.len())?;
                    found.push(complaint);
                }
                map.entries(meter)?.iter().try_for_each(|(key, value)| {
                    let below = place.or(name).map(|place| format!("{place}.{key}"));
                    meter.allocate(below.as_ref().map_or(0, String::len))?;
                    value.find_misnamed(below.as_deref(), found, meter)
                })
            }
            _ => Ok(()),
        }
    }
}

fn expectation(ty: &Type, json: &Json) -> String {
    let got = match json {
        Json::Null => "<nil>",
        Json::Bool(_) => "bool",
        Json::Number(number) if number.is_i64() => "int64",
        Json::Number(_) => "float64",
        Json::String(_) => "string",
        Json::Array(_) => "[]interface {}",
        Json::Object(_) => "map[string]interface {}",
    };
    match ty {
        Type::List(_) => "an array for the provided schema with type=array".to_owned(),
        Type::Map(..) | Type::Object(_) => "a map for the provided schema with type=object".to_owned(),
        Type::Bool | Type::Int => format!("{ty}, got {got}"),
        Type::Double => format!("float, got {got}"),
        _ => format!("string, got {got}"),
    }
}
