//! Who wants an event: found by the event's key or by a facet of its record, not by asking every watcher.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use quorate_env::clock::Instant;

use super::interest::{Facet, Interest};
use super::watcher::Queue;
use crate::model::{Event, Revision, WatchRange, key_after, prefix_end};

/// Watchers by the shape of their range. Most watch a prefix or one key; other ranges are asked one after another.
#[derive(Debug, Default)]
pub(crate) struct Index {
    exact: Queues,
    prefixes: Queues,
    /// By the facet's name, then by its value.
    facets: BTreeMap<&'static str, (Facet, Queues)>,
    /// The endings that occur in `prefixes`, with their number.
    endings: BTreeMap<Ending, usize>,
    others: Vec<(WatchRange, Arc<Queue>)>,
    /// Who was offered something since the last wake-up.
    offered: BTreeMap<u64, Arc<Queue>>,
    /// Queues that overflowed and must leave.
    full: BTreeSet<u64>,
}

/// Each list is ordered by id: every node watches the same prefixes, and must leave them without visiting all the others.
type Queues = HashMap<Bytes, Vec<Arc<Queue>>>;

/// The length of a prefix and its last byte, which rule out most prefixes without a hash.
type Ending = (usize, Option<u8>);

fn ending(prefix: &[u8]) -> Ending {
    (prefix.len(), prefix.last().copied())
}

enum Shape {
    Exact,
    Prefix,
    Other,
}

fn shape(range: &WatchRange) -> Shape {
    if range.end == key_after(&range.start) {
        Shape::Exact
    } else if range.end == prefix_end(&range.start) {
        Shape::Prefix
    } else {
        Shape::Other
    }
}

impl Index {
    /// The queue's id must be the highest so far.
    pub(crate) fn insert(&mut self, queue: Arc<Queue>) {
        let Interest { range, only } = &queue.interest.clone();
        if let Some((facet, value)) = only {
            let (_, by_value) = self.facets.entry(facet.name).or_insert_with(|| (*facet, Queues::new()));
            by_value.entry(value.clone()).or_default().push(queue);
            return;
        }
        match shape(range) {
            Shape::Exact => self.exact.entry(range.start.clone()).or_default().push(queue),
            Shape::Prefix => {
                let watchers = self.prefixes.entry(range.start.clone()).or_default();
                if watchers.is_empty() {
                    *self.endings.entry(ending(&range.start)).or_default() += 1;
                }
                watchers.push(queue);
            }
            Shape::Other => self.others.push((range.clone(), queue)),
        }
    }

    pub(crate) fn remove(&mut self, queue: &Queue) {
        let (Interest { range, only }, id) = (&queue.interest, queue.id);
        self.offered.remove(&id);
        self.full.remove(&id);
        if let Some((facet, value)) = only {
            if let Some((_, by_value)) = self.facets.get_mut(facet.name)
                && remove_from(by_value, value, id)
                && by_value.is_empty()
            {
                self.facets.remove(facet.name);
            }
            return;
        }
        match shape(range) {
            Shape::Exact => {
                remove_from(&mut self.exact, &range.start, id);
            }
            Shape::Prefix => {
                if remove_from(&mut self.prefixes, &range.start, id)
                    && let Some(count) = self.endings.get_mut(&ending(&range.start))
                {
                    *count -= 1;
                    if *count == 0 {
                        self.endings.remove(&ending(&range.start));
                    }
                }
            }
            Shape::Other => self.others.retain(|(_, queue)| queue.id != id),
        }
    }

    /// Queue the event with everyone who wants it.
    pub(crate) fn offer(&mut self, event: &Arc<Event>) {
        let key = &event.key;
        let prefixes = self.endings.keys().map_while(|own| Some((own, key.get(..own.0)?)));
        let prefixes = prefixes.filter(|(own, prefix)| **own == ending(prefix));
        let by_prefix = prefixes.filter_map(|(_, prefix)| self.prefixes.get(prefix)).flatten();
        let others = self.others.iter().filter(|(range, _)| range.contains(key)).map(|(_, queue)| queue);
        let wanting = self.exact.get(&key[..]).into_iter().flatten().chain(by_prefix).chain(others);
        let by_facet =
            self.facets.values().flat_map(|(facet, by_value)| facet.of(event).filter_map(|value| by_value.get(value)));
        for queue in wanting.chain(by_facet.flatten().filter(|queue| queue.interest.range.contains(key))) {
            if self.full.contains(&queue.id) {
                continue;
            }
            if !queue.push(event) {
                self.full.insert(queue.id);
            }
            self.offered.entry(queue.id).or_insert_with(|| Arc::clone(queue));
        }
    }

    /// Wake those who were offered something; those with a full queue leave and read on by themselves.
    pub(crate) fn wake_offered(&mut self, through: Revision, since: Option<Instant>) {
        for (id, queue) in std::mem::take(&mut self.offered) {
            if self.full.remove(&id) {
                queue.detach();
                self.remove(&queue);
            } else {
                queue.reached(through, since);
            }
            queue.wake();
        }
    }

    /// Everyone reads on by themselves, from where all events up to `through` were offered to them.
    pub(crate) fn detach_all(&mut self, through: Revision) {
        let index = std::mem::take(self);
        let full = index.full;
        let exact = index.exact.into_values().flatten();
        let prefixes = index.prefixes.into_values().flatten();
        let facets = index.facets.into_values().flat_map(|(_, by_value)| by_value.into_values().flatten());
        for queue in exact.chain(prefixes).chain(facets).chain(index.others.into_iter().map(|(_, queue)| queue)) {
            if !full.contains(&queue.id) {
                queue.reached(through, None);
            }
            queue.detach();
            queue.wake();
        }
    }
}

/// Returns whether the list became empty and went.
fn remove_from(map: &mut Queues, start: &Bytes, id: u64) -> bool {
    let Some(watchers) = map.get_mut(start) else { return false };
    if let Ok(position) = watchers.binary_search_by_key(&id, |queue| queue.id) {
        watchers.remove(position);
    }
    let empty = watchers.is_empty();
    if empty {
        map.remove(start);
    }
    empty
}
