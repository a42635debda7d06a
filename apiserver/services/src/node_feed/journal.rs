//! A feed's content, and its frames. Pure.
//!
//! A frame is a [`Header`] as one line of JSON, followed by `bytes` bytes: a line for each changed object, gzipped
//! if the header says so. A line is `+SOURCE JSON`, or `-SOURCE JSON` for a deletion. A frame with `reset` holds every object.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write;
use std::num::Wrapping;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;

/// Shorter payloads are sent as they are.
const COMPRESSED_FROM: usize = 1 << 10;
/// A new snapshot is taken when the frames since the last one are this many, or longer than it and than [`REPLAYED_BYTES`].
const REPLAYED_FRAMES: u64 = 256;
const REPLAYED_BYTES: usize = 64 << 10;

/// The content that a node has: the sum of its lines' hashes. It names no member and no frame, so a node resumes from it
/// after a restart or a failover. Snapshots for all nodes would cost the square of their number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor(Wrapping<u128>);

impl Cursor {
    /// Two decimal numbers: the upper and the lower half.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_once('.')?;
        let half = |digits: &str| digits.parse::<u64>().ok().map(u128::from);

        Some(Self(Wrapping(half(high)? << 64 | half(low)?)))
    }

    fn text(self) -> String {
        let Self(Wrapping(sum)) = self;
        format!("{}.{}", sum >> 64, sum & u128::from(u64::MAX))
    }
}

fn hash(line: &[u8]) -> u128 {
    let digest = ring::digest::digest(&ring::digest::SHA256, line);
    digest.as_ref().first_chunk().copied().map_or(0, u128::from_be_bytes)
}

/// By source: the store's revision up to which a frame reflects it.
pub(super) type Revisions = BTreeMap<&'static str, u64>;

#[derive(Serialize)]
struct Header<'a> {
    cursor: String,
    reset: bool,
    gzip: bool,
    bytes: usize,
    revisions: &'a Revisions,
}

/// The line of each object, by its key in the store.
#[derive(Debug, Default)]
pub(super) struct Content {
    lines: BTreeMap<Bytes, Bytes>,
    unsent: BTreeMap<Bytes, Bytes>,
    cursor: Cursor,
    /// The content before each of the unsent changes.
    passed: Vec<Cursor>,
    /// A frame is due even if no line has changed.
    pub(super) is_due: bool,
    /// Something other than a joining node has changed.
    pub(super) is_urgent: bool,
}

impl Content {
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.lines.contains_key(key)
    }

    pub(super) fn line(&self, key: &[u8]) -> Option<&[u8]> {
        self.lines.get(key).map(|line| &line[..])
    }

    pub(super) fn put(&mut self, source: &str, key: &[u8], object: &[u8]) {
        let line = [b"+", source.as_bytes(), b" ", object, b"\n"].concat();
        if self.lines.get(key).is_none_or(|known| *known != line) {
            // A slice of the store's key would keep its whole log entry alive.
            let (key, line) = (Bytes::copy_from_slice(key), Bytes::from(line));
            self.unsent.insert(key.clone(), line.clone());
            self.passed.push(self.cursor);
            self.cursor.0 += hash(&line);
            self.cursor.0 -= self.lines.insert(key, line).map_or(0, |replaced| hash(&replaced));
            (self.is_due, self.is_urgent) = (true, true);
        }
    }

    /// `name` is `NAMESPACE/NAME` or `NAME`.
    pub(super) fn delete(&mut self, source: &str, key: &[u8], name: &str) {
        let Some((key, line)) = self.lines.remove_entry(key) else { return };
        self.passed.push(self.cursor);
        self.cursor.0 -= hash(&line);

        let (namespace, name) = name.split_once('/').unwrap_or(("", name));
        let object = serde_json::json!({"metadata": {"namespace": namespace, "name": name}});
        self.unsent.insert(key, format!("-{source} {object}\n").into());
        (self.is_due, self.is_urgent) = (true, true);
    }

    pub(super) fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// The changed lines, and every earlier content that they bring up to date.
    pub(super) fn take_changes(&mut self) -> (Vec<Bytes>, Vec<Cursor>) {
        (self.is_due, self.is_urgent) = (false, false);
        (std::mem::take(&mut self.unsent).into_values().collect(), std::mem::take(&mut self.passed))
    }

    pub(super) fn all(&self) -> Vec<Bytes> {
        self.lines.values().cloned().collect()
    }
}

pub(super) fn encode(cursor: Cursor, reset: bool, lines: &[Bytes], revisions: &Revisions) -> std::io::Result<Bytes> {
    let gzip = lines.iter().map(Bytes::len).sum::<usize>() >= COMPRESSED_FROM;
    let payload = if gzip {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
        lines.iter().try_for_each(|line| encoder.write_all(line))?;
        encoder.finish()?
    } else {
        lines.concat()
    };
    let cursor = cursor.text();
    let header = serde_json::to_vec(&Header { cursor, reset, gzip, bytes: payload.len(), revisions })?;
    Ok([&header[..], b"\n", &payload].concat().into())
}

#[derive(Debug)]
pub(super) struct Frame {
    /// The content before each of its changes. Members cut their frames at different moments, so a node may come with
    /// any of these. A line holds a whole object, so it does no harm to a node that has that change already.
    pub(super) from: Vec<Cursor>,
    pub(super) to: Cursor,
    pub(super) encoded: Bytes,
}

/// The latest snapshot, and the frames since the one before it.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// Of the newest frame.
    sequence: u64,
    frames: VecDeque<Frame>,
    bookmark: Bytes,
    snapshot: Bytes,
    snapshot_sequence: u64,
    bytes_since_snapshot: usize,
}

impl Journal {
    pub(super) fn push(&mut self, frame: Frame, revisions: &Revisions) {
        self.sequence += 1;
        self.bytes_since_snapshot += frame.encoded.len();
        self.frames.push_back(frame);
        self.bookmark = format!("{}\n", serde_json::json!({"current": true, "revisions": revisions})).into();
    }

    /// Says that the frames before it were the newest. It repeats their revisions, for a node that has needed none of them.
    pub(super) fn bookmark(&self) -> Bytes {
        self.bookmark.clone()
    }

    pub(super) fn needs_snapshot(&self) -> bool {
        self.sequence - self.snapshot_sequence >= REPLAYED_FRAMES
            || self.bytes_since_snapshot > self.snapshot.len().max(REPLAYED_BYTES)
    }

    /// `snapshot` is of the newest frame.
    pub(super) fn replace_snapshot(&mut self, snapshot: Bytes) {
        let kept = usize::try_from(self.sequence - self.snapshot_sequence).unwrap_or(usize::MAX);
        self.frames.drain(..self.frames.len().saturating_sub(kept));
        (self.snapshot, self.snapshot_sequence, self.bytes_since_snapshot) = (snapshot, self.sequence, 0);
    }

    /// The number of the latest frame that a node with this content does not need.
    pub(super) fn find(&self, cursor: Cursor) -> Option<u64> {
        let mut numbered = self.frames.iter().rev().zip((1..=self.sequence).rev());
        numbered.find_map(|(frame, sequence)| {
            if frame.to == cursor { Some(sequence) } else { frame.from.contains(&cursor).then_some(sequence - 1) }
        })
    }

    /// What brings a node from the frame `sent` to the newest one, to which `sent` is moved.
    pub(super) fn after(&self, sent: &mut Option<u64>) -> Vec<Bytes> {
        let since = |sequence: u64| {
            let missed = usize::try_from(self.sequence.checked_sub(sequence)?).ok()?;
            Some(self.frames.range(self.frames.len().checked_sub(missed)?..).map(|frame| frame.encoded.clone()))
        };

        match sent.replace(self.sequence).and_then(since) {
            Some(missed) => missed.collect(),
            None => {
                [self.snapshot.clone()].into_iter().chain(since(self.snapshot_sequence).into_iter().flatten()).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_content_is_sent() {
        let mut content = Content::default();
        content.put("nodes", b"k", b"1");
        assert_eq!(content.take_changes().0, ["+nodes 1\n"]);
        content.put("nodes", b"k", b"1");
        content.delete("nodes", b"other", "other");
        assert!(!content.is_due);
        content.put("nodes", b"k", b"2");
        content.delete("nodes", b"k", "a/b");
        let gone = r#"-nodes {"metadata":{"name":"b","namespace":"a"}}"#;
        assert_eq!((content.take_changes().0, content.all()), (vec![format!("{gone}\n").into()], vec![]));
    }

    #[test]
    fn the_cursor_follows_the_content_and_not_its_history() {
        let mut direct = Content::default();
        direct.put("nodes", b"a", b"2");

        let mut devious = Content::default();
        for (key, object) in [(b"b", b"3"), (b"a", b"1"), (b"a", b"2")] {
            devious.put("nodes", key, object);
            assert_ne!(devious.cursor(), direct.cursor());
        }
        devious.delete("nodes", b"b", "b");

        assert_eq!(Cursor::parse(&devious.cursor().text()), Some(direct.cursor()));
    }

    #[test]
    fn a_node_resumes_within_the_journal_and_starts_over_outside_it() {
        let mut journal = Journal::default();
        for step in ["1", "2", "S2", "3", "4", "5", "S5", "4", "6"] {
            match Cursor::parse(&format!("7.{step}")) {
                Some(to) => journal.push(Frame { from: Vec::new(), to, encoded: step.into() }, &Revisions::new()),
                None => journal.replace_snapshot(step.into()),
            }
        }

        let after = |text: &str| {
            let mut sent = Cursor::parse(text).and_then(|cursor| journal.find(cursor));
            let frames = journal.after(&mut sent).concat();
            assert!(journal.after(&mut sent).is_empty());
            String::from_utf8(frames).unwrap()
        };
        assert_eq!(["7.6", "7.4", "7.5", "7.3"].map(after), ["", "6", "46", "4546"]);
        assert_eq!(["7.2", "7.7", "8.4", ""].map(after), ["S546"; 4]);
    }

    #[test]
    fn a_node_resumes_from_any_content_that_a_frame_has_passed() {
        let mut content = Content::default();
        let mut cursors = Vec::new();
        for key in [b"a", b"b", b"c"] {
            content.put("nodes", key, key);
            cursors.push(content.cursor());
        }

        let mut journal = Journal::default();
        let (_, from) = content.take_changes();
        journal.push(Frame { from, to: content.cursor(), encoded: "frame".into() }, &Revisions::new());
        journal.replace_snapshot("snapshot".into());

        let needed = |cursor| journal.after(&mut journal.find(cursor)).concat();
        assert_eq!(cursors.into_iter().map(needed).collect::<Vec<_>>(), [&b"frame"[..], b"frame", b""]);
    }
}
