//! What every watcher is promised: each event of its range, once, in order, a revision never in parts, also across
//! reconnects; and that a bookmark tells the truth.

use crate::history::{Event, History, KeyRange, Received, Revision, Stream, StreamEnd, Watch};

use super::log::Log;
use super::{Promise, Report};

pub(super) fn check(history: &History, log: &Log<'_>, report: &mut Report) {
    for watch in &history.watches {
        for stream in &watch.streams {
            let mut reader = Reader { watch, stream, log, complete: stream.after, marked: stream.after, last: None };
            for received in &stream.received {
                match received {
                    Received::Events { events, .. } => reader.events(events, report),
                    Received::Progress { revision, .. } => reader.progress(*revision, report),
                }
            }
            reader.all_came(report);
            reader.compacted_rightly(report);
        }
        to_the_end(history, watch, log, report);
    }
}

/// Follows one stream.
struct Reader<'a> {
    watch: &'a Watch,
    stream: &'a Stream,
    log: &'a Log<'a>,
    /// All events up to here should have come.
    complete: Revision,
    /// A bookmark said so, or the watcher did when it asked.
    marked: Revision,
    /// The last event's place.
    last: Option<(Revision, &'a str)>,
}

impl<'a> Reader<'a> {
    fn told(&self) -> String {
        let Stream { member, opened, after, .. } = self.stream;
        format!("watcher {} at {member}, after {after}, opened {opened:?}", self.watch.watcher)
    }

    fn events(&mut self, events: &'a [Event], report: &mut Report) {
        let before = self.last;
        for event in events {
            let place = (event.revision, event.key.as_str());
            if !self.watch.range.contains(&event.key) {
                report.add(Promise::WatchFilter, format!("{place:?} is not in the range of {}", self.told()));
            }
            if event.revision <= self.marked {
                let promise =
                    if self.stream.after == self.marked { Promise::WatchResumable } else { Promise::WatchBookmarks };
                report.add(
                    promise,
                    format!("{place:?} came after all up to {} was said to have: {}", self.marked, self.told()),
                );
            }
            if let Some(last) = self.last {
                if last == place
                    || events.iter().filter(|other| (other.revision, other.key.as_str()) == place).count() > 1
                {
                    report.add(Promise::WatchUnique, format!("{place:?} came twice to {}", self.told()));
                } else if event.revision < last.0 {
                    report.add(Promise::WatchOrder, format!("{place:?} came after {last:?} to {}", self.told()));
                } else if before.is_some_and(|(revision, _)| revision == event.revision) {
                    report.add(
                        Promise::WatchAtomic,
                        format!("revision {} came in parts to {}", event.revision, self.told()),
                    );
                }
            }
            self.last = Some(place);
            self.complete = self.complete.max(event.revision);
        }
    }

    fn progress(&mut self, revision: Revision, _report: &mut Report) {
        self.marked = self.marked.max(revision);
        self.complete = self.complete.max(revision);
    }

    /// Up to where the stream came, nothing of its range is left out.
    fn all_came(&self, report: &mut Report) {
        let (after, complete) = (self.stream.after, self.complete);
        let events = self.stream.received.iter().flat_map(|received| match received {
            Received::Events { events, .. } => events.as_slice(),
            Received::Progress { .. } => &[],
        });
        let came: std::collections::BTreeSet<(Revision, &str)> =
            events.map(|event| (event.revision, event.key.as_str())).collect();
        for (key, changes) in self.log.keys(&self.watch.range) {
            for revision in changes.range(after + 1..complete.saturating_add(1)).map(|(revision, _)| *revision) {
                if !came.contains(&(revision, key)) {
                    let text = format!(
                        "the event of {key} at {revision} did not come to {}, which is at {complete}",
                        self.told()
                    );
                    report.add(Promise::WatchReliable, text);
                }
            }
        }
        // Who watches everything misses also what nobody else knows of.
        let holes = self.log.holes(after, complete.min(self.log.head()));
        if self.watch.range == KeyRange::all() && holes > 0 {
            report.add(
                Promise::WatchReliable,
                format!("{holes} revisions up to {complete} did not come to {}", self.told()),
            );
        }
    }

    fn compacted_rightly(&self, report: &mut Report) {
        if let Some(StreamEnd::Compacted { oldest }) = self.stream.end
            && oldest <= self.complete + 1
        {
            report.add(
                Promise::WatchResumable,
                format!("refused as compacted, though {oldest} is kept: {}", self.told()),
            );
        }
    }
}

/// The last stream has brought everything that happened.
fn to_the_end(history: &History, watch: &Watch, log: &Log<'_>, report: &mut Report) {
    let Some(stream) = watch.streams.last() else { return };
    let reached = stream.reached();
    let end = history.endings.iter().map(|ending| ending.revision).max().unwrap_or_default();
    let missed = log.keys(&watch.range).flat_map(|(key, changes)| changes.keys().map(move |revision| (*revision, key)));
    if let Some((revision, key)) = missed.filter(|(revision, _)| *revision > reached && *revision <= end).min() {
        let text = format!("watcher {} is at {reached} in the end and never saw {key} at {revision}", watch.watcher);
        report.add(Promise::WatchReliable, text);
    }
}
