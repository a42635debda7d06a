//! The store's history as all that was told of it makes it out: which revision changed which key to what.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Event, History, KeyRange, KeyValue, Op, Outcome, Received, Revision, Time};

use super::{Promise, Report};

/// See the module. A revision that nobody was told of is a hole: what a key was is not known across it.
#[derive(Debug, Default)]
pub(super) struct Log<'a> {
    began_at: Revision,
    /// Each key's changes, by revision.
    keys: BTreeMap<&'a str, BTreeMap<Revision, Change<'a>>>,
    /// All revisions that somebody was told of, in order.
    known: Vec<Revision>,
}

/// One change of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Change<'a> {
    pub(super) revision: Revision,
    /// `None` for a delete.
    pub(super) value: Option<&'a str>,
    /// The create revision and the version, if anybody was told them.
    numbers: Option<(Revision, u64)>,
    /// When somebody knew of it first.
    pub(super) seen: Time,
}

/// What a key was at some revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State<'a> {
    Put(Change<'a>),
    Absent,
    /// There is a hole; the key was at least as new as the change, if there is one.
    Unknown(Option<Revision>),
}

impl<'a> Log<'a> {
    /// Put together what clients and watchers were told; what does not fit together breaks a promise.
    pub(super) fn of(history: &'a History, report: &mut Report) -> Self {
        let mut log = Self { began_at: history.began_at, ..Self::default() };
        for operation in &history.operations {
            let at = operation.returned;
            match &operation.outcome {
                Outcome::Found { items, .. } => items.iter().for_each(|kv| log.show(kv, at, report)),
                Outcome::Committed { results, .. } => {
                    let steps = operation.call.steps().iter().zip(results);
                    for (op, result) in steps {
                        result.previous.iter().for_each(|kv| log.show(kv, at, report));
                        let Some(revision) = result.revision else { continue };
                        let value = match op {
                            Op::Put { value, .. } => Some(value.as_str()),
                            Op::Delete { .. } => None,
                        };
                        log.add(op.key(), Change { revision, value, numbers: None, seen: at }, report);
                    }
                }
                _ => {}
            }
        }
        for (at, event) in events(history) {
            event.previous.iter().for_each(|kv| log.show(kv, at, report));
            match &event.put {
                Some(kv) => log.show(kv, at, report),
                None => {
                    let change = Change { revision: event.revision, value: None, numbers: None, seen: at };
                    log.add(&event.key, change, report);
                }
            }
        }
        let known = log.keys.values().flat_map(|changes| changes.keys().copied());
        let known: BTreeSet<Revision> = known.filter(|revision| *revision > history.began_at).collect();
        log.known = known.into_iter().collect();
        log
    }

    fn show(&mut self, kv: &'a KeyValue, seen: Time, report: &mut Report) {
        let numbers = Some((kv.create_revision, kv.version));
        let change = Change { revision: kv.mod_revision, value: Some(&kv.value), numbers, seen };
        self.add(&kv.key, change, report);
    }

    fn add(&mut self, key: &'a str, change: Change<'a>, report: &mut Report) {
        let known = self.keys.entry(key).or_default().entry(change.revision).or_insert(change);
        known.seen = known.seen.min(change.seen);
        let numbers = known.numbers.or(change.numbers);
        if known.value != change.value || change.numbers.is_some_and(|told| Some(told) != numbers) {
            let told = format!("key {key} at revision {} is reported as {known:?} and {change:?}", change.revision);
            report.add(Promise::Agreement, told);
        }
        known.numbers = numbers;
    }

    /// The newest revision that anybody was told of.
    pub(super) fn head(&self) -> Revision {
        self.known.last().copied().unwrap_or(self.began_at)
    }

    /// How many revisions after `after` and up to `through` nobody was told of.
    pub(super) fn holes(&self, after: Revision, through: Revision) -> u64 {
        let after = after.max(self.began_at);
        let count = |revision| self.known.partition_point(|known| *known <= revision) as u64;
        through.saturating_sub(after) - (count(through) - count(after.min(through)))
    }

    /// What `key` was at `revision`.
    pub(super) fn state(&self, key: &str, revision: Revision) -> State<'a> {
        let changes = self.keys.get(key);
        let last = changes.and_then(|changes| changes.range(..=revision).next_back()).map(|(_, change)| *change);
        let since = last.map_or(self.began_at, |change| change.revision);
        match last {
            _ if self.holes(since, revision) > 0 => State::Unknown(last.map(|change| change.revision)),
            Some(change) if change.value.is_some() => State::Put(change),
            Some(_) | None => State::Absent,
        }
    }

    /// Each known key of the range with its changes.
    pub(super) fn keys(&self, range: &'a KeyRange) -> impl Iterator<Item = (&'a str, &BTreeMap<Revision, Change<'a>>)> {
        self.keys
            .range(range.start.as_str()..)
            .map(|(key, changes)| (*key, changes))
            .take_while(|(key, _)| range.contains(key))
    }

    /// A key's create revision and version follow from its changes.
    pub(super) fn check_numbers(&self, report: &mut Report) {
        for (key, changes) in &self.keys {
            let mut before: Option<&Change<'_>> = None;
            for change in changes.values() {
                let since = before.map_or(self.began_at, |before| before.revision);
                let known = self.holes(since, change.revision) == 0;
                let expected = match before {
                    Some(Change { value: Some(_), numbers, .. }) => {
                        numbers.map(|(create, version)| (create, version + 1))
                    }
                    Some(_) | None => Some((change.revision, 1)),
                };
                if let (true, Some(told), Some(expected)) = (known, change.numbers, expected)
                    && told != expected
                {
                    let text = format!(
                        "key {key} at revision {}: (created, version) is {told:?}, not {expected:?}",
                        change.revision
                    );
                    report.add(Promise::Agreement, text);
                }
                before = Some(change);
            }
        }
    }
}

/// Everything that watchers were told, with the time.
pub(super) fn events(history: &History) -> impl Iterator<Item = (Time, &Event)> {
    let received = history.watches.iter().flat_map(|watch| &watch.streams).flat_map(|stream| &stream.received);
    received.flat_map(|received| match received {
        Received::Events { at, events } => events.iter().map(|event| (*at, event)).collect::<Vec<_>>(),
        Received::Progress { .. } => Vec::new(),
    })
}
