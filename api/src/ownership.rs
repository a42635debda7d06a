//! Who owns which field: server-side apply and `metadata.managedFields`.
//!
//! A [`FieldSet`] is a set of paths into an object. [`Managed`] is the list of managers with what each owns. [`update`]
//! says who owns what after a write of any other kind, [`apply`] merges an applied configuration into the live object and
//! says the same. Both are functions of what they are given: the time is an argument, and other versions of the object
//! come from [`Versions`].
//!
//! Objects are given in canonical form ([`crate::codec::canonicalize`]), in which equal things are spelled alike; an
//! applied configuration is given as its author wrote it. Start at [`update`], the smaller of the two.

mod apply;
mod check;
mod collect;
mod compare;
mod conflict;
mod custom;
mod element;
mod encoded;
mod extract;
mod filter;
mod last_applied;
mod managers;
mod merge;
mod overlay;
mod remove;
mod scale;
mod set;
mod shape;
#[cfg(test)]
mod tests;
mod update;

pub use apply::{Applied, ApplyError, apply, nothing};
pub use check::Fault;
pub use conflict::{Conflict, Conflicts};
pub use element::{PathElement, Steps};
pub use encoded::update_encoded;
pub use extract::extract;
pub use filter::Filter;
pub use managers::{BadEntry, Given, MAX_UPDATE_MANAGERS, Managed, Manager, Owned};
pub use overlay::{OverlayError, overlay};
pub use scale::{SCALE_VERSION, usual_replicas};
pub use set::{BadFields, FieldSet, Path};
pub use shape::Shape;
pub use update::update;

use serde_json::{Map, Value};

use crate::time::Time;

/// The other versions in which an object is served. Managers remember the version that they wrote.
pub trait Versions {
    /// What objects of the kind look like in a version; `None` when there is no such version (any more), whose managers
    /// then lose what they had.
    fn shape(&self, api_version: &str) -> Option<Shape<'_>>;
    /// `object`, given in the version `from`, in canonical form of the version `to`.
    fn convert(&self, object: &Map<String, Value>, from: &str, to: &str) -> Option<Map<String, Value>>;
}

/// Who writes, in which version, by which door, when.
#[derive(Clone, Copy, Debug)]
pub struct Write<'a> {
    pub manager: &'a str,
    pub api_version: &'a str,
    /// Empty for the object itself.
    pub subresource: &'a str,
    pub time: Time,
    /// What comes to be owned through this door.
    pub door: Filter<'a>,
}
