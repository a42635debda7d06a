//! The annotations through which the controllers, the nodes and `quorate volume` manage the built-in class's volumes.
//!
//! Start at [`volume`], which says where a volume's data belongs. [`node`] has the requests that bring it there, and
//! [`holdings`] what the nodes really have.
//!
//! Flow: a command or the provisioner writes the PersistentVolume. A node may read only the volumes of its own pods, so a
//! controller copies each request to the Node object, where the node answers it.
//!
//! Invariants: only the PersistentVolume says which node owns the data, and no node can write it.
//!
//! Bounds: a Node has one request, one check, one holding and one deletion for each volume.

pub mod holdings;
pub mod node;
#[cfg(test)]
mod tests;
pub mod volume;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

pub type Annotations = BTreeMap<String, String>;

/// The annotations of an API object.
pub fn annotations(object: &Value) -> Annotations {
    Annotations::deserialize(&object["metadata"]["annotations"]).unwrap_or_default()
}
