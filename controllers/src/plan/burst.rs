//! Bounds by size what one pass creates: a template of a megabyte is copied for each pod.

use serde_json::Value;

use super::Create;

/// A pass stops planning creates once it has so much. Their events start the next one.
pub(crate) const BURST_BYTES: usize = 32 << 20;

impl Create {
    /// Roughly the memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        bytes(&self.body)
    }

    /// How many of `wanted` such objects one pass creates.
    pub(crate) fn in_burst(&self, wanted: usize) -> usize {
        if wanted > 1 { wanted.min((BURST_BYTES / self.bytes()).max(1)) } else { wanted }
    }
}

fn bytes(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(bytes).sum(),
            Value::Object(fields) => fields.iter().map(|(key, own)| size_of::<String>() + key.len() + bytes(own)).sum(),
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kind::Kind;

    #[test]
    fn large_objects_come_in_smaller_bursts_but_never_in_none() {
        let burst = |size: usize| {
            Create { resource: Kind::Pod.resource(), namespace: None, body: json!(["x".repeat(size)]) }.in_burst(500)
        };
        assert_eq!([1 << 10, 1 << 20, BURST_BYTES].map(burst), [500, 31, 1]);
    }
}
