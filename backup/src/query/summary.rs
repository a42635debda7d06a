//! What became of many keys since some time, in a size that does not grow with the number of updates.
//!
//! Of a run of updates only the last one is kept. A run ends when the key is deleted or marked for deletion, and when the
//! parent key is marked: what is written during a teardown must not displace the last value from before it.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_raft_store::Revision;
use quorate_raft_store::backup::Version;
use serde::{Deserialize, Serialize};

use super::size;

/// A key that is created and deleted again and again keeps its first and its latest changes.
const MAX_CHANGES_PER_KEY: usize = 16;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Rules {
    /// A value that contains this text is marked for deletion.
    pub(super) marker: String,
    /// Patterns of keys that are left out.
    pub(super) except: Vec<String>,
}

struct Change {
    version: Version,
    is_marked: bool,
}

#[derive(Default)]
pub(super) struct Summary {
    changes: BTreeMap<Bytes, Vec<Change>>,
    parent_marked_at: Option<Revision>,
}

impl Summary {
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the size of what it has dropped.
    pub(super) fn add(&mut self, version: Version, marker: &str, is_parent: bool) -> usize {
        let is_marked = version.value.as_ref().is_some_and(|value| String::from_utf8_lossy(value).contains(marker));
        let changes = self.changes.entry(version.key.clone()).or_default();
        if is_marked && changes.last().is_some_and(|last| last.is_marked) {
            return size(&version);
        }
        if is_marked && is_parent {
            self.parent_marked_at = Some(version.revision);
        }

        let is_update = |change: &Change| change.version.value.is_some() && !change.is_marked;
        let change = Change { version, is_marked };
        let replaced = changes.pop_if(|last| {
            is_update(last) && is_update(&change) && Some(last.version.revision) > self.parent_marked_at
        });
        changes.push(change);

        let excess = (changes.len() > MAX_CHANGES_PER_KEY).then(|| changes.remove(MAX_CHANGES_PER_KEY / 2));
        replaced.iter().chain(&excess).map(|dropped| size(&dropped.version)).sum()
    }

    pub(super) fn into_versions(self) -> impl Iterator<Item = Version> {
        self.changes.into_values().flatten().map(|change| change.version)
    }
}
