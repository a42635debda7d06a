//! What tells one pod template from another: the hash in the names of ReplicaSets and ControllerRevisions.

use serde_json::Value;

pub(super) const HASH_LABEL: &str = "pod-template-hash";
/// The letters of names that cannot spell anything, as upstream's.
const SAFE_LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const FNV_OFFSET: u32 = 0x811c_9dc5;
const FNV_PRIME: u32 = 0x0100_0193;

/// Equal but for the hash label that the sets carry.
pub(super) fn same(a: &Value, b: &Value) -> bool {
    plain(a) == plain(b)
}

fn plain(template: &Value) -> Value {
    let mut template = template.clone();
    if let Some(metadata) = template.get_mut("metadata").and_then(Value::as_object_mut) {
        if let Some(labels) = metadata.get_mut("labels").and_then(Value::as_object_mut) {
            labels.remove(HASH_LABEL);
        }
        metadata.retain(|_, value| !value.is_null() && value.as_object().is_none_or(|map| !map.is_empty()));
    }
    template
}

/// FNV-1a over the template's canonical text and the collision count, in safe letters.
pub(super) fn hash(template: &Value, collisions: Option<i32>) -> String {
    let mut hash = FNV_OFFSET;
    let mut feed = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u32::from(*byte)).wrapping_mul(FNV_PRIME);
        }
    };
    feed(plain(template).to_string().as_bytes());
    if let Some(collisions) = collisions {
        feed(&collisions.to_le_bytes());
    }
    let safe = |digit: u8| char::from(SAFE_LETTERS[usize::from(digit) % SAFE_LETTERS.len()]);
    hash.to_string().bytes().map(safe).collect()
}
