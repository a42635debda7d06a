//! Which events a watcher wants.

use bytes::Bytes;

use crate::model::{Change, Event, WatchRange};

/// A property of records that watchers are found by. The store knows nothing of values: the caller says how to read it.
#[derive(Clone, Copy, Debug)]
pub struct Facet {
    /// Facets of one name are the same.
    pub name: &'static str,
    /// From key and value. It is asked once for each version of any key, however many watch: it must be quick, and bear
    /// values of any form.
    pub read: for<'a> fn(&'a [u8], &'a [u8]) -> Option<&'a [u8]>,
}

impl Facet {
    /// What the record had before and has after the event, each once.
    pub(super) fn of(self, event: &Event) -> impl Iterator<Item = &[u8]> {
        let before = event.previous.as_ref().and_then(|kv| (self.read)(&event.key, &kv.value));
        let after = match &event.change {
            Change::Put(kv) => (self.read)(&event.key, &kv.value),
            Change::Delete => None,
        };
        before.into_iter().chain(after.filter(|_| after != before))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Interest {
    pub(crate) range: WatchRange,
    /// Only records that had or have this value of the facet.
    pub(crate) only: Option<(Facet, Bytes)>,
}

impl Interest {
    pub(super) fn covers(&self, event: &Event) -> bool {
        self.range.contains(&event.key)
            && self.only.as_ref().is_none_or(|(facet, wanted)| facet.of(event).any(|value| value == wanted))
    }
}
