//! What is costly to make of a stored version, made once for all who want it in the same form.
//!
//! Events and compressed pieces make room for newer ones: their readers come at about the same time. Objects do not: a list that is longer than
//! the room would push out each of its items before the next list asks for it. All are forgotten after a while, so that a
//! server holds nothing for clients that have gone.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_apiserver_registry::Row;
use quorate_apiserver_storage::Stored;
use quorate_env::{Clock, Scope};
use quorate_raft_store::Revision;
use ring::digest::{SHA256, digest};

use crate::negotiate::Output;
use crate::present::EventKind;

const MAX_EVENT_BYTES: usize = 16 << 20;
const MAX_OBJECT_BYTES: usize = 64 << 20;
const MAX_LIFTED_BYTES: usize = 32 << 20;
const MAX_COMPRESSED_BYTES: usize = 16 << 20;
/// About what an entry costs beside its bytes.
const ENTRY_BYTES: usize = 256;
/// An entry is kept for one to two of these.
const PERIOD: Duration = Duration::from_secs(60);

/// Where in an answer an object stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Place {
    Alone,
    Item,
    /// Among the initial events of a watch.
    Initial,
    Event(EventKind),
}

/// All that the bytes depend on.
#[derive(Clone, Debug)]
pub(super) struct What {
    pub(super) row: Arc<Row>,
    pub(super) key: Bytes,
    pub(super) revision: Revision,
    pub(super) place: Place,
    /// The second from which cells are true; 0 for what tells no ages.
    pub(super) time: i64,
    pub(super) output: Output,
}

impl What {
    fn record(row: &Arc<Row>, stored: &Stored) -> Self {
        let (row, key) = (Arc::clone(row), Bytes::copy_from_slice(&stored.key));
        Self { row, key, revision: stored.revision, place: Place::Alone, time: 0, output: Output::PLAIN_JSON }
    }
}

impl PartialEq for What {
    fn eq(&self, other: &Self) -> bool {
        (self.revision, self.place, self.output, &self.key) == (other.revision, other.place, other.output, &other.key)
            && self.time == other.time
            && Arc::ptr_eq(&self.row, &other.row)
    }
}

impl Eq for What {}

impl Hash for What {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.revision, self.place, self.output).hash(state);
    }
}

#[derive(Debug)]
pub(crate) struct Encodings {
    events: Mutex<Kept<What>>,
    objects: Mutex<Kept<What>>,
    /// Whole records; see [`crate::convert_on_read`].
    lifted: Mutex<Kept<What>>,
    /// By the SHA-256 of the plain bytes.
    compressed: Mutex<Kept<Box<[u8]>>>,
}

#[derive(Debug)]
struct Kept<K> {
    made: HashMap<K, Bytes>,
    /// The oldest first.
    order: VecDeque<K>,
    /// So many of them were there when this period began.
    old: usize,
    /// Bytes that are free.
    room: usize,
}

impl Encodings {
    /// With a task of `scope` that forgets.
    pub(crate) fn start(scope: &Scope, clock: Clock) -> Arc<Self> {
        let encodings = Arc::new(Self::new(MAX_EVENT_BYTES, MAX_OBJECT_BYTES));
        let aging = Arc::clone(&encodings);
        scope.spawn_until_cancelled("encodings", async move {
            loop {
                clock.sleep(PERIOD).await;
                aging.end_period();
            }
        });
        encodings
    }

    fn new(event_bytes: usize, object_bytes: usize) -> Self {
        Self {
            events: Kept::new(event_bytes),
            objects: Kept::new(object_bytes),
            lifted: Kept::new(MAX_LIFTED_BYTES),
            compressed: Kept::new(MAX_COMPRESSED_BYTES),
        }
    }

    /// The bytes of `what`, by `make` if they are not at hand.
    pub(super) fn get<E>(&self, what: What, make: impl FnOnce() -> Result<Vec<u8>, E>) -> Result<Bytes, E> {
        let is_event = matches!(what.place, Place::Event(_));
        Kept::get(if is_event { &self.events } else { &self.objects }, what, is_event, make)
    }

    /// The same for the compressed form of a piece of an answer.
    pub(crate) fn compressed<E>(&self, plain: &[u8], make: impl FnOnce() -> Result<Vec<u8>, E>) -> Result<Bytes, E> {
        Kept::get(&self.compressed, digest(&SHA256, plain).as_ref().into(), true, make)
    }

    pub(crate) fn lifted(&self, row: &Arc<Row>, stored: &Stored) -> Option<Bytes> {
        self.lifted.lock().made.get(&What::record(row, stored)).cloned()
    }

    pub(crate) fn keep_lifted(&self, row: &Arc<Row>, stored: &Stored, record: &[u8]) -> Bytes {
        let Ok(kept) =
            Kept::get(&self.lifted, What::record(row, stored), true, || Ok::<_, Infallible>(record.to_vec()));
        kept
    }

    fn end_period(&self) {
        self.events.lock().end_period();
        self.objects.lock().end_period();
        self.lifted.lock().end_period();
        self.compressed.lock().end_period();
    }
}

impl<K: Clone + Eq + Hash> Kept<K> {
    fn new(room: usize) -> Mutex<Self> {
        Mutex::new(Self { made: HashMap::new(), order: VecDeque::new(), old: 0, room })
    }

    fn get<E>(
        kept: &Mutex<Self>,
        what: K,
        makes_room: bool,
        make: impl FnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Bytes, E> {
        if let Some(made) = kept.lock().made.get(&what) {
            return Ok(made.clone());
        }
        // Not under the lock: whoever wants something else need not wait. Copied, to hold no spare capacity.
        let made = Bytes::copy_from_slice(&make()?);
        let mut kept = kept.lock();
        if let Some(made) = kept.made.get(&what) {
            return Ok(made.clone());
        }
        let weight = made.len() + ENTRY_BYTES;
        while makes_room && kept.room < weight && kept.forget_oldest() {}
        if kept.room >= weight {
            kept.room -= weight;
            kept.made.insert(what.clone(), made.clone());
            kept.order.push_back(what);
        }
        Ok(made)
    }

    fn end_period(&mut self) {
        while self.old > 0 && self.forget_oldest() {}
        self.old = self.order.len();
        self.made.shrink_to_fit();
        self.order.shrink_to_fit();
    }

    /// Returns whether there was any.
    fn forget_oldest(&mut self) -> bool {
        let Some(oldest) = self.order.pop_front() else { return false };
        self.room += self.made.remove(&oldest).map_or(0, |made| made.len() + ENTRY_BYTES);
        self.old = self.old.saturating_sub(1);
        true
    }
}

#[cfg(test)]
mod tests {
    use quorate_apiserver_registry::Registry;

    use super::*;

    #[test]
    fn bytes_are_made_once_and_kept_within_room_and_time() {
        let registry = Registry::built_in(quorate_api::resource::table(), true);
        let two = 2 * (ENTRY_BYTES + 1);
        let encodings = Encodings::new(two, two);
        let of = |plural, place, revision, text: &str| {
            let row = Arc::clone(registry.row("v1", plural).unwrap());
            let what =
                What { row, key: "k".into(), revision: Revision(revision), place, time: 0, output: Output::PLAIN_JSON };
            encodings.get(what, || Ok::<_, Infallible>(text.into())).unwrap()
        };
        let event = |revision, text| of("pods", Place::Event(EventKind::Added), revision, text);
        let item = |revision, text| of("pods", Place::Item, revision, text);
        assert_eq!([1, 2, 3].map(|revision| event(revision, "a")), ["a"; 3]);
        assert_eq!([3, 2, 1].map(|revision| event(revision, "b")), ["a", "a", "b"], "the oldest event had to go");
        assert_eq!(of("pods", Place::Event(EventKind::Deleted), 1, "c"), "c");
        assert_eq!([1, 2, 3].map(|revision| item(revision, "d")), ["d"; 3]);
        assert_eq!([1, 2, 3].map(|revision| item(revision, "e")), ["d", "d", "e"], "the last item found no room");
        assert_eq!(of("nodes", Place::Item, 1, "f"), "f");
        encodings.end_period();
        assert_eq!(item(1, "g"), "d");
        encodings.end_period();
        assert_eq!((encodings.objects.lock().room, encodings.events.lock().room), (two, two));
        assert_eq!(item(1, "g"), "g");
    }
}
