//! Audit: who asked for what, and what came of it.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// What is gathered about one request.
#[derive(Debug, Default)]
pub(crate) struct Trail(Option<Mutex<BTreeMap<String, String>>>);

impl Trail {
    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// The first value of a key stays.
    pub(crate) fn annotate(&self, key: &str, value: &str) {
        if let Some(annotations) = &self.0 {
            annotations.lock().entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
    }
}
