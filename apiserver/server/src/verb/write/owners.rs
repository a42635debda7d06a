//! Who owns which field after a write: `metadata.managedFields`.

use quorate_api::object::{MANAGED_FIELDS, Object, managers_of};
use quorate_api::ownership::{self, Given, Managed, Shape, Versions, Write};
use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_api::{codec, schema};
use quorate_apiserver_registry::convert::{to_served, to_stored};
use quorate_apiserver_registry::{Registry, Row, owned};
use serde_json::{Map, Value};

use super::Writer;
use crate::verb::write::conversion_replay::Conversions;

/// How a write comes by its managers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owners {
    /// The writer comes to own what it changes.
    Writer,
    /// As the object made for the write says: an apply has settled it, or the server itself changes something.
    AsGiven,
}

/// The versions of one kind that are served.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Served<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) row: &'a Row,
    pub(crate) conversions: &'a Conversions,
}

impl Writer<'_> {
    /// The canonical form of `new` with its managers, before admission and strategy have their say: what these change is
    /// nobody's.
    pub(crate) fn with_managers(&self, mut new: Object, old: Option<&Object>) -> Result<Object, Status> {
        if let Some(warning) = super::metadata::merge_repeated_owners(&mut new, self.is_patch()) {
            self.call.warnings.add(warning);
        }
        if self.owners == Owners::AsGiven {
            return self.canonical(new);
        }
        // The canonical form knows no empty list, which here says something.
        let given = new.metadata_mut().remove(MANAGED_FIELDS);
        let mut new = self.canonical(new)?;
        let before = old.and_then(managers_of);
        let given = match given {
            // What a subresource's writer says of managers does not count; who sends them back as they were says nothing.
            given if !self.subresource.is_empty() || given.as_ref() == before => Given::Nothing,
            given => match Given::read(given.as_ref()) {
                Given::Managers(managed) => {
                    let registry = self.call.server.registry();
                    let versions = Served { registry: &registry, row: self.row, conversions: &self.call.conversions };
                    Given::Managers(managed.reconciled(&versions))
                }
                given => given,
            },
        };
        let field = after(&given, before, old.is_none(), |managed| self.changed_managers(&new, old, managed));
        if let Some(field) = field {
            new.put_managers(field);
        }
        Ok(new)
    }

    fn changed_managers(&self, new: &Object, old: Option<&Object>, managed: &dyn Fn() -> Managed) -> Option<Managed> {
        let manager = self.call.manager();
        let registry = self.call.server.registry();
        let versions = Served { registry: &registry, row: self.row, conversions: &self.call.conversions };
        let write = Write {
            manager: &manager,
            api_version: &self.row.api_version,
            subresource: self.subresource,
            time: Time::from_timestamp(self.call.now()),
            door: owned::door(self.row, self.subresource),
        };
        let nothing;
        if self.row.serves_stored_form() {
            let old = match old {
                Some(old) => old.as_map(),
                None => {
                    nothing = ownership::nothing(versions.shape(write.api_version)?);
                    &nothing
                }
            };
            return ownership::update(old, new.as_map(), managed, &write, &versions);
        }
        let old = match old {
            Some(old) => served(self.row, old),
            None => ownership::nothing(versions.shape(write.api_version)?),
        };
        ownership::update(&old, &served(self.row, new), managed, &write, &versions)
    }

    /// A later time is no change of its own: managers who own what they owned keep their times if nothing else differs.
    pub(super) fn keep_times(new: &mut Object, old: &Object) {
        let (Some(now), Some(before)) = (managers_of(new), managers_of(old)) else { return };
        if now != before && same_but_for_times(now, before) && same_but_for_managers(new, old) {
            let before = before.clone();
            new.put_managers(before);
        }
    }
}

/// The managers after a write, from what its author says of them, what they were before, and what the change makes of
/// them (`None`: nothing).
pub(crate) fn after(
    given: &Given,
    before: Option<&Value>,
    is_new: bool,
    change: impl FnOnce(&dyn Fn() -> Managed) -> Option<Managed>,
) -> Option<Value> {
    let nobody = match given {
        Given::Nothing => before.and_then(Value::as_array).is_none_or(Vec::is_empty),
        Given::Reset => true,
        Given::Managers(_) => false,
    };
    // An object whose managers are not known stays so until it is applied.
    if nobody && !is_new {
        return None;
    }
    let managed = || match given {
        // What is stored was written here, or checked when it came.
        Given::Nothing => Managed::read(before).unwrap_or_default(),
        Given::Reset => Managed::default(),
        Given::Managers(managed) => managed.clone(),
    };
    match (change(&managed), given) {
        (Some(managed), _) => managed.write(),
        (None, Given::Nothing) => before.cloned(),
        (None, Given::Managers(managed)) => managed.write(),
        (None, Given::Reset) => None,
    }
}

fn same_but_for_times(now: &Value, before: &Value) -> bool {
    let (Value::Array(now), Value::Array(before)) = (now, before) else { return false };
    let same = |(now, before): (&Value, &Value)| same_beside(now.as_object(), before.as_object(), &["time"]);
    now.len() == before.len() && now.iter().zip(before).all(same)
}

/// What is stored of both is the same, managers aside.
fn same_but_for_managers(new: &Object, old: &Object) -> bool {
    same_beside(Some(new.as_map()), Some(old.as_map()), &["metadata"])
        && same_beside(new.metadata(), old.metadata(), &[MANAGED_FIELDS, "resourceVersion"])
}

fn same_beside(one: Option<&Map<String, Value>>, other: Option<&Map<String, Value>>, left_out: &[&str]) -> bool {
    beside(one, left_out).eq(beside(other, left_out))
}

fn beside<'a>(
    map: Option<&'a Map<String, Value>>,
    left_out: &'a [&str],
) -> impl Iterator<Item = (&'a String, &'a Value)> {
    map.into_iter().flatten().filter(|(name, _)| !left_out.contains(&name.as_str()))
}

/// The object without its managers in the served version's canonical form.
pub(crate) fn served(row: &Row, object: &Object) -> Map<String, Value> {
    let mut object = object.clone();
    object.metadata_mut().remove(MANAGED_FIELDS);
    to_served(row, &mut object);
    canonical(row, object.into_map())
}

/// What cannot be brought into form is compared as it is.
fn canonical(row: &Row, object: Map<String, Value>) -> Map<String, Value> {
    let mut value = Value::Object(object);
    if let Some(schema) = schema::for_gvk(&row.gvk())
        && row.custom.is_none()
        && let Err(error) = codec::canonicalize(schema, &mut value)
    {
        tracing::warn!(%error, kind = row.resource.kind, "a converted object has no canonical form");
    }
    match value {
        Value::Object(map) => map,
        _ => Map::new(),
    }
}

impl Versions for Served<'_> {
    fn shape(&self, api_version: &str) -> Option<Shape<'_>> {
        match &self.row.custom {
            // Also of a version that is no longer served.
            Some(custom) => Some(Shape::of_custom(custom.definition.version(api_version)?.schema())),
            None => self.row_of(api_version).map(Row::shape),
        }
    }

    fn convert(&self, object: &Map<String, Value>, from: &str, to: &str) -> Option<Map<String, Value>> {
        if let Some(custom) = &self.row.custom {
            return self.conversions.get(custom, object, to);
        }
        let (from, to) = (self.row_of(from)?, self.row_of(to)?);
        let mut object = Object::from_map(object.clone()).ok()?;
        to_stored(from, &mut object);
        Some(served(to, &object))
    }
}

impl<'a> Served<'a> {
    fn row_of(&self, api_version: &str) -> Option<&'a Row> {
        if api_version == self.row.api_version {
            return Some(self.row);
        }
        let other = self.registry.by_kind(api_version, &self.row.resource.kind)?;
        // Upstream converts managers within a group only, so the two groups of events drop each other's.
        let converts =
            other.resource.group == self.row.resource.group || other.resource.legacy || self.row.resource.legacy;
        (converts && other.home == self.row.home).then_some(other)
    }
}
