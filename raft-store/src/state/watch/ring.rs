//! Recent events, bounded by bytes.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_env::clock::Instant;

use crate::model::{Event, Revision};
use crate::state::mvcc::weight;

#[derive(Debug)]
pub(crate) struct Ring {
    /// By revision; never begins or ends within a transaction.
    groups: VecDeque<Group>,
    /// Everything after this is here.
    after: Revision,
    head: Revision,
    bytes: usize,
    max_bytes: usize,
}

/// The events of one apply step, visible at once.
#[derive(Debug)]
struct Group {
    events: Vec<Arc<Event>>,
    through: Revision,
    bytes: usize,
    at: Instant,
}

/// Some events of the ring, in whole groups.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) events: Vec<Arc<Event>>,
    /// The revision that they reach.
    pub(crate) through: Revision,
    /// When the oldest of them was applied.
    pub(crate) since: Option<Instant>,
}

impl Ring {
    pub(crate) fn new(head: Revision, max_bytes: usize) -> Self {
        Self { groups: VecDeque::new(), after: head, head, bytes: 0, max_bytes }
    }

    pub(crate) fn head(&self) -> Revision {
        self.head
    }

    pub(crate) fn append(&mut self, events: Vec<Arc<Event>>, head: Revision, at: Instant) {
        let bytes = events.iter().map(|event| weight(event)).sum();
        self.groups.push_back(Group { events, through: head, bytes, at });
        self.bytes += bytes;
        self.head = head;
        self.cut_to(self.max_bytes, head);
    }

    /// Whether [`Ring::cut_to`] so many bytes may find something to drop.
    fn exceeds(&self, bytes: usize) -> bool {
        // One group always stays, so that a big transaction is not lost at once.
        self.bytes > bytes && self.groups.len() > 1
    }

    /// Drop the oldest events, but none after `through`.
    pub(crate) fn cut_to(&mut self, bytes: usize, through: Revision) {
        while self.exceeds(bytes) && self.groups.front().is_some_and(|oldest| oldest.through <= through) {
            if let Some(dropped) = self.groups.pop_front() {
                self.bytes -= dropped.bytes;
                self.after = dropped.through;
            }
        }
    }

    pub(crate) fn reset(&mut self, head: Revision) {
        *self = Self::new(head, self.max_bytes);
    }

    /// About `max` events after `after`; `None` if some are gone.
    pub(crate) fn after(&self, after: Revision, max: usize) -> Option<Step> {
        if after < self.after || after > self.head {
            return None;
        }
        let first = self.groups.partition_point(|group| group.through <= after);
        let mut events = Vec::new();
        let mut through = after;
        for group in self.groups.range(first..) {
            // A watch may begin within a group.
            events.extend(group.events.iter().filter(|event| event.revision > after).cloned());
            through = group.through;
            if events.len() >= max {
                break;
            }
        }
        Some(Step { events, through, since: self.groups.get(first).map(|group| group.at) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Change;

    fn event(revision: u64) -> Arc<Event> {
        let revision = Revision(revision);
        Arc::new(Event { revision, key: "k".into(), change: Change::Delete, previous: None })
    }

    #[test]
    fn keeps_the_newest_groups_and_tells_what_is_gone() {
        let now = quorate_env::Clock::real().now();
        let mut ring = Ring::new(Revision(10), weight(&event(0)) * 3);
        let after = |ring: &Ring, after, max| ring.after(Revision(after), max).map(|step| (step.events, step.through));
        ring.append(vec![event(11), event(12)], Revision(12), now);
        assert_eq!(after(&ring, 11, 9).unwrap(), (vec![event(12)], Revision(12)));
        ring.append(vec![event(13), event(14)], Revision(14), now);
        assert!(after(&ring, 11, 9).is_none());
        assert_eq!(after(&ring, 12, 1).unwrap().1, Revision(14));
        assert_eq!(after(&ring, 14, 9).unwrap(), (vec![], Revision(14)));
        assert!(after(&ring, 15, 9).is_none());
        ring.append(vec![event(15)], Revision(15), now);
        ring.cut_to(0, Revision(13));
        assert!(after(&ring, 12, 9).is_some());
        ring.cut_to(0, Revision(15));
        assert_eq!((after(&ring, 12, 9), after(&ring, 14, 9)), (None, Some((vec![event(15)], Revision(15)))));
    }
}
