//! The merge of server-side apply without its owners, as admission policies use it.

use serde_json::{Map, Value};

use super::check::check;
use super::merge::merge_maps;
use super::shape::Leaf;
use super::{Fault, Shape};

#[derive(Debug, thiserror::Error)]
pub enum OverlayError {
    #[error("failed to convert patch object to typed object: {0}")]
    Unfit(Fault),
    /// They would be replaced whole, and lose what the configuration does not know of.
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", .0.join(", "))]
    Atomic(Vec<String>),
}

pub fn overlay(live: &Map<String, Value>, config: &Value, shape: Shape<'_>) -> Result<Value, OverlayError> {
    check(config, shape).map_err(OverlayError::Unfit)?;
    let mut atomic = Vec::new();
    find_atomic(config, shape, "", &mut atomic);
    if !atomic.is_empty() {
        return Err(OverlayError::Atomic(atomic));
    }
    Ok(merge_maps(live, config.as_object().unwrap_or(&Map::new()), shape).into())
}

fn find_atomic(value: &Value, shape: Shape<'_>, path: &str, found: &mut Vec<String>) {
    match (shape, value) {
        (Shape::Leaf(Leaf::Many(_) | Leaf::Struct(_) | Leaf::Custom(_)), Value::Array(_) | Value::Object(_)) => {
            found.push(path.to_owned());
        }
        (Shape::List(list), Value::Array(items)) => {
            for (index, item) in items.iter().enumerate() {
                find_atomic(item, list.shape(), &format!("{path}[{index}]"), found);
            }
        }
        (_, Value::Object(fields)) => {
            for (name, field) in fields {
                if let Some(child) = shape.child(name).filter(|_| shape.names(name)) {
                    find_atomic(field, child, &format!("{path}.{name}"), found);
                }
            }
        }
        _ => {}
    }
}
