//! What became of many keys since some time, in a size that does not grow with the number of updates.
//!
//! Of a run of updates only the last one is kept. A run ends when the key is deleted or marked for deletion, and when the
//! parent key is marked: what is written during a teardown must not displace the last value from before it.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_raft_store::Revision;
use serde::{Deserialize, Serialize};

use super::Entry;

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
    entry: Entry,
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

    pub(super) fn add(&mut self, entry: Entry, is_marked: bool, is_parent: bool) {
        let changes = self.changes.entry(entry.key.clone()).or_default();
        if is_marked && changes.last().is_some_and(|last| last.is_marked) {
            return;
        }
        if is_marked && is_parent {
            self.parent_marked_at = Some(entry.revision);
        }

        let is_update = |change: &Change| change.entry.value.is_some() && !change.is_marked;
        let change = Change { entry, is_marked };
        changes
            .pop_if(|last| is_update(last) && is_update(&change) && Some(last.entry.revision) > self.parent_marked_at);
        changes.push(change);

        if changes.len() > MAX_CHANGES_PER_KEY {
            changes.remove(MAX_CHANGES_PER_KEY / 2);
        }
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry> {
        self.changes.into_values().flatten().map(|change| change.entry)
    }
}
