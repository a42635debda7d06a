//! The variable `device` of a device selector: its type for the API server, its value for the scheduler.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::library::{quantity, semver};
use crate::meter::Meter;
use crate::value::{Evaluated, Key, Opaque};
use crate::{Environment, Shape, Type, Value};

impl Environment {
    /// With `device`, as large as a ResourceSlice may describe one.
    pub fn device_selectors(self) -> Self {
        let (entries, domain_bytes, name_bytes, value_bytes) = (32, 63, 32, 64);
        let map = |key_bytes, values| Shape::map(values).at_most(entries).keys_at_most(key_bytes);
        let fields = [
            ("driver", Shape::string().at_most(domain_bytes)),
            ("allowMultipleAllocations", Shape::bool()),
            ("attributes", map(domain_bytes, map(name_bytes, Shape::any().at_most(value_bytes)))),
            ("capacity", map(domain_bytes, map(name_bytes, Shape::of(Type::named("kubernetes.Quantity"))))),
        ];
        self.for_devices().variable("device", Shape::object("kubernetes.DRADevice", &fields))
    }
}

impl<'a> Value<'a> {
    /// An item of a ResourceSlice's `spec.devices`.
    pub fn device(driver: &'a str, device: &'a Json) -> Evaluated<'a> {
        let capacity = |own: &'a Json| Ok(Opaque::Quantity(quantity::amount(&Self::json(&own["value"]))?).value());
        record([
            ("driver", Self::lent(driver)),
            ("allowMultipleAllocations", Self::Bool(device["allowMultipleAllocations"] == true)),
            ("attributes", by_domain(driver, &device["attributes"], attribute)?),
            ("capacity", by_domain(driver, &device["capacity"], capacity)?),
        ])
    }
}

fn attribute(attribute: &Json) -> Evaluated<'_> {
    if let Some(version) = attribute.get("version") {
        return Ok(Opaque::Semver(semver::parse(&[Value::json(version)])?).value());
    }
    Ok(["int", "bool", "string"].iter().find_map(|kind| attribute.get(kind)).map_or(Value::Null, Value::json))
}

/// A name without a domain is in the driver's. A domain that the device lacks reads as empty.
fn by_domain<'a>(driver: &'a str, named: &'a Json, read: impl Fn(&'a Json) -> Evaluated<'a>) -> Evaluated<'a> {
    let mut domains: BTreeMap<&str, Vec<(&str, Value<'a>)>> = BTreeMap::new();
    for (name, value) in named.as_object().into_iter().flatten() {
        let (domain, name) = name.split_once('/').unwrap_or((driver, name));
        domains.entry(domain).or_default().push((name, read(value)?));
    }
    let mut entries = BTreeMap::new();
    for (domain, values) in domains {
        entries.insert(Key::new(Value::lent(domain), &mut Meter::default())?, record(values)?);
    }
    Ok(Value::map_of_maps(entries))
}

fn record<'a>(fields: impl IntoIterator<Item = (&'a str, Value<'a>)>) -> Evaluated<'a> {
    let mut entries = BTreeMap::new();
    for (name, value) in fields {
        entries.insert(Key::new(Value::lent(name), &mut Meter::default())?, value);
    }
    Ok(Value::map(None, entries))
}
