//! Server-side apply: a configuration laid over the live object, and who owns what then.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use thiserror::Error;

use super::check::{Fault, check};
use super::collect::paths_of;
use super::element::same_fields;
use super::last_applied;
use super::merge::merge_maps;
use super::remove::{remove, with_named_fields};
use super::update::{Change, settle, strip, update};
use super::{Conflicts, FieldSet, Managed, Manager, Owned, Shape, Versions, Write};
use crate::codec::canonicalize;
use crate::object::Operation;

/// Who owns what was there before anybody's fields were tracked.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// What an apply came to.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// `None` when the live object has all of it already; its managers may differ still.
    pub object: Option<Map<String, Value>>,
    pub managed: Managed,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ApplyError {
    #[error("{0}")]
    Conflicts(Conflicts),
    /// The configuration speaks of managers itself.
    #[error("metadata.managedFields must be nil")]
    ManagersGiven,
    /// The configuration does not fit the schema.
    #[error("{0}")]
    Unfit(Fault),
    /// The kind is not served in this version.
    #[error("no corresponding type for {0}")]
    NoSuchVersion(String),
}

/// The object of a kind before it has anything, in canonical form.
pub fn nothing(shape: Shape<'_>) -> Map<String, Value> {
    let mut value = Value::Object(Map::new());
    if let Shape::Message(of) = shape {
        // An object without fields fits every schema.
        let _infallible = canonicalize(of, &mut value);
    }
    match value {
        Value::Object(map) => map,
        _ => Map::new(),
    }
}

/// Lays `config` over `live` ([`nothing`] if there is no such object), which carries no managers itself. What its
/// manager applied the last time and does not any more goes, unless somebody else owns it too.
pub fn apply(
    live: &Map<String, Value>,
    config: &Value,
    managed: Managed,
    write: &Write<'_>,
    force: bool,
    versions: &dyn Versions,
) -> Result<Applied, ApplyError> {
    let shape = versions.shape(write.api_version);
    let shape = shape.ok_or_else(|| ApplyError::NoSuchVersion(write.api_version.to_owned()))?;
    if config.pointer("/metadata/managedFields").is_some_and(Value::is_array) {
        return Err(ApplyError::ManagersGiven);
    }
    check(config, shape).map_err(ApplyError::Unfit)?;
    let managed = if managed.is_empty() {
        let write = Write { manager: BEFORE_FIRST_APPLY, ..*write };
        update(&nothing(shape), live, Managed::default, &write, versions).unwrap_or_default()
    } else {
        managed.reconciled(versions)
    };
    let attempt = Attempt { live, config, shape, write, versions };
    let mut applied = match attempt.run(managed.clone(), force) {
        Err(conflicts) if write.manager == last_applied::KUBECTL => {
            let Some(allowed) = last_applied::allowed(live, shape, write.api_version) else {
                return Err(ApplyError::Conflicts(conflicts));
            };
            let conflicts = conflicts.without(&allowed);
            if !conflicts.is_empty() {
                return Err(ApplyError::Conflicts(conflicts));
            }
            attempt.run(managed, true).map_err(ApplyError::Conflicts)?
        }
        other => other.map_err(ApplyError::Conflicts)?,
    };
    if write.manager == last_applied::KUBECTL {
        last_applied::renew(&mut applied, live, config);
    }
    Ok(applied)
}

struct Attempt<'a> {
    live: &'a Map<String, Value>,
    config: &'a Value,
    shape: Shape<'a>,
    write: &'a Write<'a>,
    versions: &'a dyn Versions,
}

impl Attempt<'_> {
    fn run(&self, mut managed: Managed, force: bool) -> Result<Applied, Conflicts> {
        let version = self.write.api_version;
        let manager = Manager::new(self.write.manager, Operation::Apply, version, self.write.subresource);
        let last = managed.remove(&manager);
        let owned = Owned {
            fields: self.write.door.of(paths_of(self.config, self.shape)),
            api_version: version.to_owned(),
            time: last.as_ref().and_then(|last| last.time),
        };
        // Most applies name all that they named before, and pruning is most of an apply's work.
        let named_more =
            |last: &Owned| last.api_version != version || !last.fields.difference(&owned.fields).is_empty();
        let last = last.filter(|last| !last.fields.is_empty() && named_more(last));
        managed.insert(manager.clone(), owned);
        let Value::Object(config) = self.config else { return Ok(Applied { object: None, managed }) };
        let merged = merge_maps(self.live, config, self.shape);
        let new = match last {
            Some(last) => self.prune(merged, &managed, &last),
            None => merged,
        };
        let change = Change { live: self.live, new: &new, own: None };
        settle(change, &mut managed, Some(&manager), force, self.write, self.versions)?;
        let changed = !same_fields(self.live, &new);
        if let Some(mut owned) = managed.remove(&manager) {
            strip(&mut owned.fields);
            if changed {
                owned.time = Some(self.write.time);
            }
            if !owned.fields.is_empty() {
                managed.insert(manager, owned);
            }
        }
        Ok(Applied { object: changed.then_some(new), managed })
    }

    /// The merged object without what only this manager had, the last time, and does not name any more.
    fn prune(&self, merged: Map<String, Value>, managed: &Managed, last: &Owned) -> Map<String, Value> {
        let version = last.api_version.as_str();
        let here = self.write.api_version;
        let (Some(merged_then), Some(shape)) = (self.convert(&merged, here, version), self.versions.shape(version))
        else {
            return merged;
        };
        let merged_then = Value::Object(merged_then);
        let last_named = with_named_fields(&last.fields, Some(shape));
        let pruned = remove(&merged_then, &last_named, shape);
        let pruned = self.add_back_owned(&merged_then, pruned, version, managed);
        // What others' fields hang on, or nobody owns, was not this manager's to take away.
        let named = |value: &Value| with_named_fields(&paths_of(value, shape), Some(shape));
        let gone = named(&merged_then).difference(&named(&pruned)).intersection(&last_named);
        let pruned = remove(&merged_then, &gone, shape);
        let Value::Object(pruned) = pruned else { return Map::new() };
        self.convert(&pruned, version, here).unwrap_or(merged)
    }

    /// Puts back what somebody else owns, or this manager still names.
    fn add_back_owned(&self, merged: &Value, mut pruned: Value, version: &str, managed: &Managed) -> Value {
        let mut owned_in: BTreeMap<&str, Vec<FieldSet>> = BTreeMap::new();
        for (_, owned) in managed.iter() {
            owned_in.entry(&owned.api_version).or_default().push(owned.fields.clone());
        }
        // The version of the last apply first: an object that lacks a field that it needs may not convert.
        let own = owned_in.remove_entry(version);
        for (other, owned) in own.into_iter().chain(owned_in) {
            let Some(shape) = self.versions.shape(other) else { continue };
            let convert = |object: &Value| self.convert(object.as_object()?, version, other).map(Value::Object);
            let (Some(whole), Some(part)) = (convert(merged), convert(&pruned)) else { continue };
            let named = |set: &FieldSet| with_named_fields(set, Some(shape));
            let kept = named(&paths_of(&part, shape)).union(&named(&owned.into_iter().collect()));
            let kept = remove(&whole, &named(&paths_of(&whole, shape)).difference(&kept), shape);
            if let Some(kept) = kept.as_object().and_then(|kept| self.convert(kept, other, version)) {
                pruned = Value::Object(kept);
            }
        }
        pruned
    }

    fn convert(&self, object: &Map<String, Value>, from: &str, to: &str) -> Option<Map<String, Value>> {
        if from == to { Some(object.clone()) } else { self.versions.convert(object, from, to) }
    }
}
