//! The documents of aggregated servers, as part of the one of v2.

use bytes::Bytes;
use serde_json::Value;

#[derive(Clone, Debug)]
pub(crate) struct Foreign {
    /// Changes with the content.
    pub(crate) tag: String,
    /// As JSON.
    pub(crate) document: Bytes,
}

impl Foreign {
    /// What is there already stays.
    pub(super) fn merge_into(&self, ours: &mut Value) {
        let theirs: Value = match serde_json::from_slice(&self.document) {
            Ok(theirs) => theirs,
            Err(error) => return tracing::warn!(%error, "the OpenAPI document of an aggregated server is no JSON"),
        };
        for part in ["paths", "definitions", "parameters"] {
            for (name, item) in theirs[part].as_object().into_iter().flatten() {
                if ours[part].get(name).is_none() && (part != "paths" || name.starts_with("/apis/")) {
                    ours[part][name] = item.clone();
                }
            }
        }
    }
}
