//! Pending pods: those to be tried now (by priority, then age of entry), those that wait for a time, and those that
//! wait for a change. Pure: time comes in.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_env::clock::Instant;

use crate::filter::{FilterSet, NodeChoice};
use crate::pod::PodKey;

/// Upstream's `podInitialBackoffSeconds` and `podMaxBackoffSeconds`.
pub(crate) const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// A pod is tried again after this even if nothing changed (`podMaxInUnschedulablePodsDuration`).
pub(crate) const MAX_UNSCHEDULABLE: Duration = Duration::from_secs(300);
/// While so few pods are queued, trying them all is cheap, and a change ends a long back-off.
const FEW: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Active(Order),
    Backoff { until: Instant },
    Unschedulable { since: Instant, kept_by: FilterSet, choice: NodeChoice },
}

/// Highest priority first, then first come.
type Order = (std::cmp::Reverse<i64>, u64, PodKey);

#[derive(Clone, Debug)]
struct Entry {
    priority: i64,
    attempts: u32,
    place: Place,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    entries: BTreeMap<PodKey, Entry>,
    active: BTreeSet<Order>,
    /// Those that wait, by when they are tried again whatever happens.
    due: BTreeSet<(Instant, PodKey)>,
    /// Those that wait for a change, by the rules that kept them and by the nodes that concern them.
    unschedulable: BTreeMap<FilterSet, BTreeMap<NodeChoice, BTreeSet<PodKey>>>,
    backing_off: usize,
    arrivals: u64,
}

impl Place {
    fn due(&self) -> Option<Instant> {
        match self {
            Self::Active(_) => None,
            Self::Backoff { until } => Some(*until),
            Self::Unschedulable { since, .. } => Some(*since + MAX_UNSCHEDULABLE),
        }
    }
}

impl Queue {
    /// A pending pod has appeared or changed: it is tried at once, unless it is backing off.
    pub(crate) fn put(&mut self, key: PodKey, priority: i64) {
        match self.entries.get_mut(&key) {
            Some(entry) if matches!(entry.place, Place::Backoff { .. }) => entry.priority = priority,
            Some(_) | None => {
                let attempts = self.remove(&key).map_or(0, |entry| entry.attempts);
                self.activate(key, priority, attempts);
            }
        }
    }

    fn activate(&mut self, key: PodKey, priority: i64, attempts: u32) {
        self.arrivals += 1;
        let order = (std::cmp::Reverse(priority), self.arrivals, key.clone());
        self.enter(key, Entry { priority, attempts, place: Place::Active(order) });
    }

    fn enter(&mut self, key: PodKey, entry: Entry) {
        if let Some(due) = entry.place.due() {
            self.due.insert((due, key.clone()));
        }
        match &entry.place {
            Place::Active(order) => {
                self.active.insert(order.clone());
            }
            Place::Backoff { .. } => self.backing_off += 1,
            Place::Unschedulable { kept_by, choice, .. } => {
                self.unschedulable.entry(*kept_by).or_default().entry(choice.clone()).or_default().insert(key.clone());
            }
        }
        self.entries.insert(key, entry);
    }

    /// The pod is bound, gone or no longer ours.
    pub(crate) fn forget(&mut self, key: &PodKey) {
        self.remove(key);
    }

    fn remove(&mut self, key: &PodKey) -> Option<Entry> {
        let entry = self.entries.remove(key)?;
        if let Some(due) = entry.place.due() {
            self.due.remove(&(due, key.clone()));
        }
        match &entry.place {
            Place::Active(order) => {
                self.active.remove(order);
            }
            Place::Backoff { .. } => self.backing_off -= 1,
            Place::Unschedulable { kept_by, choice, .. } => {
                if let Some(groups) = self.unschedulable.get_mut(kept_by)
                    && groups.get_mut(choice).is_some_and(|keys| keys.remove(key) && keys.is_empty())
                {
                    groups.remove(choice);
                }
            }
        }
        Some(entry)
    }

    /// The next pod to try; it is out of the queue until it is put back.
    pub(crate) fn pop(&mut self) -> Option<(PodKey, u32)> {
        let (_, _, key) = self.active.first()?.clone();
        let entry = self.remove(&key)?;
        Some((key, entry.attempts + 1))
    }

    /// Nothing fits: wait for a change that may turn one of the rules.
    pub(crate) fn put_unschedulable(
        &mut self,
        key: PodKey,
        priority: i64,
        attempts: u32,
        (kept_by, choice): (FilterSet, NodeChoice),
        now: Instant,
    ) {
        self.remove(&key);
        self.enter(key, Entry { priority, attempts, place: Place::Unschedulable { since: now, kept_by, choice } });
    }

    /// An attempt failed for a passing reason (a lost race, an error): wait for a time.
    pub(crate) fn put_backoff(&mut self, key: PodKey, priority: i64, attempts: u32, now: Instant) {
        self.remove(&key);
        let until = now + backoff(attempts);
        self.enter(key, Entry { priority, attempts, place: Place::Backoff { until } });
    }

    /// Something has changed that may turn these rules: whom they kept is tried again, each pod after its back-off.
    pub(crate) fn wake(&mut self, rules: FilterSet, now: Instant) {
        self.wake_if(rules, now, |_| true);
    }

    /// As [`Self::wake`], for a change that concerns only some pods. One pod answers for all of its [`NodeChoice`].
    pub(crate) fn wake_if(&mut self, rules: FilterSet, now: Instant, is_concerned: impl Fn(&PodKey) -> bool) {
        let kept = self.unschedulable.iter().filter(|(kept_by, _)| kept_by.intersects(rules));
        let groups = kept.flat_map(|(_, groups)| groups.values());
        let woken: Vec<PodKey> =
            groups.filter(|keys| keys.first().is_some_and(&is_concerned)).flatten().cloned().collect();

        let longest = if self.entries.len() <= FEW { INITIAL_BACKOFF } else { MAX_BACKOFF };
        for key in woken {
            let Some(entry) = self.remove(&key) else { continue };
            let Place::Unschedulable { since, .. } = entry.place else { continue };
            let until = since + backoff(entry.attempts).min(longest);
            if until <= now {
                self.activate(key, entry.priority, entry.attempts);
            } else {
                self.enter(key, Entry { place: Place::Backoff { until }, ..entry });
            }
        }
    }

    /// Moves what has waited long enough to the front; returns when to ask again.
    pub(crate) fn release(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let (at, key) = self.due.first()?.clone();
            if at > now {
                return Some(at);
            }
            if let Some(entry) = self.remove(&key) {
                self.activate(key, entry.priority, entry.attempts);
            }
        }
    }

    pub(crate) fn has_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Pods in the queue: to be tried, backing off, waiting for a change.
    pub(crate) fn lengths(&self) -> (usize, usize, usize) {
        (self.active.len(), self.backing_off, self.entries.len() - self.active.len() - self.backing_off)
    }
}

fn backoff(attempts: u32) -> Duration {
    INITIAL_BACKOFF.saturating_mul(1 << attempts.saturating_sub(1).min(16)).min(MAX_BACKOFF)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filter::Filter;

    fn key(name: &str) -> PodKey {
        ("default".to_owned(), name.to_owned())
    }

    fn now() -> Instant {
        quorate_env::Clock::real().now()
    }

    #[test]
    fn priority_first_then_arrival() {
        let mut queue = Queue::default();
        for (name, priority) in [("a", 0), ("b", 5), ("c", 0)] {
            queue.put(key(name), priority);
        }
        let order: Vec<String> = std::iter::from_fn(|| queue.pop()).map(|(key, _)| key.1).collect();
        assert_eq!(order, ["b", "a", "c"]);
    }

    #[test]
    fn a_change_wakes_after_the_backoff() {
        for (pods, wait) in [(1, INITIAL_BACKOFF), (FEW + 1, Duration::from_secs(4))] {
            let (mut queue, start) = (Queue::default(), now());
            for number in 0..pods {
                queue.put_unschedulable(key(&number.to_string()), 0, 3, (FilterSet::ALL, None), start);
            }
            queue.wake(FilterSet::ALL, start);
            assert_eq!(queue.pop(), None);
            assert_eq!(queue.release(start), Some(start + wait));
            assert_eq!(queue.release(start + wait), None);
            assert_eq!(queue.pop(), Some((key("0"), 4)));
        }
    }

    #[test]
    fn waiting_ends_by_itself() {
        let (mut queue, start) = (Queue::default(), now());
        queue.put_unschedulable(key("a"), 0, 1, (FilterSet::ALL, None), start);
        assert_eq!(queue.release(start), Some(start + MAX_UNSCHEDULABLE));
        queue.release(start + MAX_UNSCHEDULABLE);
        assert_eq!(queue.lengths(), (1, 0, 0));
    }

    #[test]
    fn a_pod_is_in_one_place() {
        let (mut queue, start) = (Queue::default(), now());
        queue.put(key("a"), 0);
        queue.put(key("a"), 7);
        queue.put_backoff(key("a"), 7, 1, start);
        queue.put(key("a"), 8);
        assert_eq!(queue.lengths(), (0, 1, 0));
        queue.forget(&key("a"));
        assert_eq!(queue.lengths(), (0, 0, 0));
    }

    #[test]
    fn only_what_a_change_may_help_is_woken() {
        let (mut queue, start) = (Queue::default(), now());
        let later = start + MAX_BACKOFF;
        queue.put_unschedulable(key("ports"), 0, 1, (FilterSet::new(&[Filter::NodePorts]), None), start);
        queue.put_unschedulable(
            key("affinity"),
            0,
            1,
            (FilterSet::new(&[Filter::InterPod, Filter::Taints]), None),
            start,
        );
        queue.wake(FilterSet::NEIGHBOURS, later);
        assert_eq!(queue.pop(), Some((key("affinity"), 2)));
        assert_eq!((queue.pop(), queue.lengths()), (None, (0, 0, 1)));
        queue.wake(FilterSet::FREED, later);
        assert_eq!(queue.pop(), Some((key("ports"), 2)));
        assert_eq!(queue.lengths(), (0, 0, 0));
    }

    #[test]
    fn a_node_is_compared_with_one_of_the_pods_that_choose_alike() {
        let mut queue = Queue::default();
        let start = now();
        for (disk, number) in ["ssd", "tape"].into_iter().flat_map(|disk| (0..50).map(move |number| (disk, number))) {
            queue.put_unschedulable(key(&format!("{disk}-{number}")), 0, 1, (FilterSet::ALL, Some(disk.into())), start);
        }

        let asked = std::cell::Cell::new(0);
        queue.wake_if(FilterSet::ALL, start + MAX_BACKOFF, |key| {
            asked.update(|count| count + 1);
            key.1.starts_with("ssd")
        });
        assert_eq!((asked.get(), queue.lengths()), (2, (50, 0, 50)));
    }

    #[test]
    fn every_place_is_counted() {
        let (mut queue, start) = (Queue::default(), now());
        queue.put(key("a"), 0);
        queue.put_backoff(key("b"), 0, 1, start);
        queue.put_unschedulable(key("c"), 0, 1, (FilterSet::ALL, None), start);
        queue.put_unschedulable(key("d"), 0, 1, (FilterSet::new(&[Filter::NodePorts]), None), start);
        assert_eq!(queue.lengths(), (1, 1, 2));
        queue.wake(FilterSet::new(&[Filter::Taints]), start);
        assert_eq!(queue.lengths(), (1, 2, 1));
        for name in ["a", "b", "c", "d"] {
            queue.forget(&key(name));
        }
        assert_eq!((queue.lengths(), queue.release(start + MAX_UNSCHEDULABLE)), ((0, 0, 0), None));
    }
}
