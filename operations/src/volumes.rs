//! The volumes of the built-in class: their trash, and giving them to another node.

pub mod trash;

use quorate_local_volumes::{annotations, node, volume};
use quorate_reflector::client::{items, text};
use serde_json::Value;

/// The node that has the data. `None` for a volume of another provisioner.
pub(crate) fn owner(volume: &Value) -> Option<&str> {
    volume::owner(&annotations(volume))?;
    volume["metadata"]["annotations"][volume::NODE].as_str()
}

/// Whether the node has a trash and can fill a volume.
pub(crate) fn is_supported_by(node: &Value) -> bool {
    let features = items(node, "/status/declaredFeatures").iter().filter_map(Value::as_str);
    node::answers_requests(&annotations(node), features)
}

fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}
