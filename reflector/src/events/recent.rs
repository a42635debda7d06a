//! The events that a recorder has written, to recognise their repetitions.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use jiff::Timestamp;

use super::{Event, Severity};

/// What two occurrences of the same event have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(Severity, Arc<str>);

impl Key {
    pub(super) fn of(event: &Event, is_series: bool) -> Self {
        let object = &event.regarding;
        let [uid, kind, namespace, name, field, component] =
            [&object.uid, &object.kind, &object.namespace, &object.name, &object.field_path, &event.component]
                .map(|part| part.as_deref().unwrap_or_default());
        let version = object.resource_version.as_deref().unwrap_or_default();
        let part = if is_series { version } else { field };
        let parts = [uid, kind, namespace, name, part, component, &event.reason, event.action, &event.message];
        Self(event.severity, parts.join("\n").into())
    }
}

#[derive(Clone, Debug)]
pub(super) struct Written {
    pub(super) name: String,
    pub(super) count: i32,
    pub(super) last: Timestamp,
    /// The first occurrence of a series, which each patch restates.
    pub(super) first: Option<Box<(Event, Timestamp)>>,
}

#[derive(Debug, Default)]
pub(super) struct Recent {
    written: BTreeMap<Key, Written>,
    /// Oldest first.
    order: VecDeque<Key>,
    stamp: Option<i128>,
}

impl Recent {
    pub(super) fn get(&self, key: &Key) -> Option<Written> {
        self.written.get(key).cloned()
    }

    pub(super) fn count(&mut self, key: &Key, at: Timestamp) {
        if let Some(written) = self.written.get_mut(key) {
            (written.count, written.last) = (written.count.saturating_add(1), at);
        }
    }

    pub(super) fn insert(&mut self, key: Key, written: Written, capacity: usize) {
        if self.written.insert(key.clone(), written).is_none() {
            self.order.push_back(key);
        }
        if self.order.len() > capacity
            && let Some(oldest) = self.order.pop_front()
        {
            self.written.remove(&oldest);
        }
    }

    /// The time in nanoseconds, but never the same twice: a simulated clock stands still between events.
    pub(super) fn stamp(&mut self, at: Timestamp) -> i128 {
        let now = at.as_nanosecond();
        *self.stamp.insert(self.stamp.map_or(now, |last| now.max(last + 1)))
    }
}
