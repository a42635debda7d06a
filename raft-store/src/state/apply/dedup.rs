//! The replicated memory of applied requests, so that a resend gets the first result and is never applied twice.

use std::collections::{HashMap, VecDeque};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::overlay::Overlay;
use crate::disk::{DiskError, Family, View};
use crate::model::Revision;
use crate::state::entry::RequestId;

/// So many requests are remembered; a resend of an older one is answered "unknown". All members must agree on it:
/// changing it needs a feature level.
const REMEMBERED: usize = 32_768;
/// Forget in steps, so that the disk sees one range removal for many.
const FORGET_STEP: usize = 1024;

/// Stands for the length of a reply that is not remembered.
const UNTOLD: u64 = u64::MAX;
/// Stands for the answer of a request that did nothing.
const NOTHING: u64 = u64::MAX - 1;

/// From this feature level on, requests that did nothing are remembered, too: else a first copy that comes after its resend
/// does what the resend, and so its sender, was refused.
pub(super) const NOTHING_FROM_LEVEL: u32 = 6;

/// What a committed transaction answered, as far as it cannot be told from the transaction itself: its revision, then
/// for each operation the revision of the record that it replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remembered(Box<[u64]>);

impl Remembered {
    pub(super) fn new(revision: Revision, previous: impl Iterator<Item = u64>) -> Self {
        Self(std::iter::once(revision.0).chain(previous).collect())
    }

    /// The same for a reply that is told from its bytes only; without them it cannot be told again.
    pub(super) fn of_bytes(revision: Revision, bytes: Option<&[u8]>) -> Self {
        let length = bytes.map_or(UNTOLD, |bytes| bytes.len() as u64);
        let chunks = bytes.unwrap_or_default().chunks(8).map(|chunk| {
            let mut padded = [0; 8];
            padded[..chunk.len()].copy_from_slice(chunk);
            u64::from_be_bytes(padded)
        });
        Self([revision.0, length].into_iter().chain(chunks).collect())
    }

    /// It did nothing, and may be judged again as long as that is still so.
    pub(super) fn of_nothing(revision: Revision) -> Self {
        Self([revision.0, NOTHING].into())
    }

    pub(super) fn did_nothing(&self) -> bool {
        self.0.get(1) == Some(&NOTHING)
    }

    /// What [`Remembered::of_bytes`] was given.
    pub(super) fn bytes(&self) -> Option<Bytes> {
        let (length, chunks) = self.0.get(1..)?.split_first()?;
        let length = usize::try_from(*length).ok()?;
        let bytes: Vec<u8> = chunks.iter().flat_map(|chunk| chunk.to_be_bytes()).collect();
        (length <= bytes.len()).then(|| Bytes::from(bytes).slice(..length))
    }

    pub(super) fn revision(&self) -> Revision {
        Revision(self.0.first().copied().unwrap_or_default())
    }

    pub(super) fn previous(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.iter().skip(1).copied()
    }
}

/// Bytes of long replies that are kept, the latest ones. No state depends on them: each member keeps what it has applied itself.
const LONG_REPLIES_BYTES: usize = 8 << 20;

/// Replies that are too long to be remembered by all.
#[derive(Debug, Default)]
struct LongReplies {
    latest: VecDeque<(RequestId, Bytes)>,
    bytes: usize,
}

/// See the module. Lookups only: the map is never iterated.
#[derive(Debug, Default)]
pub(crate) struct Dedup {
    by_id: HashMap<RequestId, Remembered>,
    /// Oldest first; indexes ascend.
    order: VecDeque<(u64, RequestId)>,
    forgotten_through: u64,
    long: LongReplies,
    /// Records of the entry that is being applied.
    new: Vec<Bytes>,
}

impl Dedup {
    pub(super) fn get(&self, id: RequestId) -> Option<Remembered> {
        self.by_id.get(&id).cloned()
    }

    /// Requests at or below this log index may have been forgotten.
    pub(super) fn forgotten_through(&self) -> u64 {
        self.forgotten_through
    }

    pub(super) fn remember(&mut self, index: u64, id: RequestId, remembered: Remembered) {
        self.new.push(encode(id, &remembered));
        self.insert(index, id, remembered);
    }

    pub(super) fn keep_long(&mut self, id: RequestId, reply: Bytes) {
        self.long.bytes += reply.len();
        self.long.latest.push_back((id, reply));
        while self.long.bytes > LONG_REPLIES_BYTES
            && let Some((_, oldest)) = self.long.latest.pop_front()
        {
            self.long.bytes -= oldest.len();
        }
    }

    pub(super) fn long(&self, id: RequestId) -> Option<Bytes> {
        self.long.latest.iter().rev().find(|(own, _)| *own == id).map(|(_, reply)| reply.clone())
    }

    fn insert(&mut self, index: u64, id: RequestId, remembered: Remembered) {
        self.by_id.insert(id, remembered);
        self.order.push_back((index, id));
    }

    /// All of an entry has been applied: write what it added.
    pub(super) fn complete(&mut self, state: &mut Overlay<'_>, index: u64) {
        match &self.new[..] {
            [] => return,
            [record] => state.batch.put(Family::Dedup, index.to_be_bytes().to_vec(), record.clone()),
            several => state.batch.put(Family::Dedup, several_key(index), join(several)),
        }
        self.new.clear();
        if self.order.len() >= REMEMBERED + FORGET_STEP {
            self.forget(state);
        }
    }

    /// Whole entries, as they stand on the disk.
    fn forget(&mut self, state: &mut Overlay<'_>) {
        let mut forgotten = 0;
        while let Some((index, id)) =
            self.order.pop_front_if(|(index, _)| forgotten < FORGET_STEP || *index == self.forgotten_through)
        {
            self.by_id.remove(&id);
            self.forgotten_through = index;
            forgotten += 1;
        }
        let to = (self.forgotten_through + 1).to_be_bytes();
        state.batch.changes[Family::Dedup as usize].retain(|key, _| key[..] >= to[..]);
        state.batch.removed_ranges.push((Family::Dedup, Bytes::new(), Bytes::copy_from_slice(&to)));
        state.put(Family::Meta, FORGOTTEN_KEY, self.forgotten_through.to_be_bytes().to_vec());
    }

    /// Rebuild from the disk.
    pub(crate) fn load(view: &dyn View) -> Result<Self, DiskError> {
        let mut dedup = Self::default();
        if let Some(value) = view.get(Family::Meta, FORGOTTEN_KEY)? {
            dedup.forgotten_through = index(&value)?;
        }
        let mut cursor = view.cursor(Family::Dedup, &[], &[])?;
        while let Some((key, value)) = cursor.entry() {
            let (number, several) = key.split_at_checked(INDEX_BYTES).ok_or_else(damaged)?;
            let number = index(number)?;
            let records = if several.is_empty() { vec![value] } else { split(value)? };
            for record in records {
                let (id, remembered) = decode(record)?;
                dedup.insert(number, id, remembered);
            }
            cursor.advance()?;
        }
        Ok(dedup)
    }
}

const FORGOTTEN_KEY: &[u8] = b"dedup_forgotten";

fn index(bytes: &[u8]) -> Result<u64, DiskError> {
    <[u8; 8]>::try_from(bytes).map(u64::from_be_bytes).map_err(|_length| damaged())
}

const INDEX_BYTES: usize = 8;

/// Where the records of an entry stand that has several.
fn several_key(index: u64) -> Vec<u8> {
    let mut key = index.to_be_bytes().to_vec();
    key.push(0);
    key
}

/// Each record after its length.
fn join(records: &[Bytes]) -> Bytes {
    let mut joined = BytesMut::with_capacity(records.iter().map(|record| INDEX_BYTES + record.len()).sum());
    for record in records {
        joined.put_u64(record.len() as u64);
        joined.put_slice(record);
    }
    joined.freeze()
}

fn split(mut joined: &[u8]) -> Result<Vec<&[u8]>, DiskError> {
    let mut records = Vec::new();
    while !joined.is_empty() {
        let (length, rest) = joined.split_first_chunk::<INDEX_BYTES>().ok_or_else(damaged)?;
        let length = usize::try_from(u64::from_be_bytes(*length)).map_err(|_range| damaged())?;
        let (record, rest) = rest.split_at_checked(length).ok_or_else(damaged)?;
        records.push(record);
        joined = rest;
    }
    Ok(records)
}

fn damaged() -> DiskError {
    DiskError::Corrupt("a record of family dedup".to_owned())
}

fn encode(id: RequestId, remembered: &Remembered) -> Bytes {
    let mut out = BytesMut::with_capacity(16 + 8 * remembered.0.len());
    out.put_u64(id.origin);
    out.put_u64(id.sequence);
    for number in &remembered.0 {
        out.put_u64(*number);
    }
    out.freeze()
}

fn decode(mut record: &[u8]) -> Result<(RequestId, Remembered), DiskError> {
    if record.len() < 24 || !record.len().is_multiple_of(8) {
        return Err(damaged());
    }
    let id = RequestId { origin: record.get_u64(), sequence: record.get_u64() };
    let mut numbers = Vec::with_capacity(record.len() / 8);
    while record.has_remaining() {
        numbers.push(record.get_u64());
    }
    Ok((id, Remembered(numbers.into())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory_state::MemoryState;
    use crate::disk::{Batch, StateDisk};

    #[test]
    fn replies_of_any_length_are_told_again() {
        for length in [0, 1, 7, 8, 9, 256] {
            let bytes: Vec<u8> = (0..length).map(|number| u8::try_from(number % 251).unwrap()).collect();
            let remembered = Remembered::of_bytes(Revision(7), Some(&bytes));
            let id = RequestId { origin: 1, sequence: 2 };
            let (read_id, read) = decode(&encode(id, &remembered)).unwrap();
            assert_eq!((read_id, read.revision(), read.bytes()), (id, Revision(7), Some(bytes.into())));
        }
        assert_eq!(Remembered::of_bytes(Revision(7), None).bytes(), None);
        assert_eq!(Remembered::new(Revision(7), [3].into_iter()).bytes(), None);
        let nothing = Remembered::of_nothing(Revision(7));
        assert!(nothing.did_nothing() && nothing.bytes().is_none());
        assert!(!Remembered::of_bytes(Revision(7), None).did_nothing());
    }

    #[test]
    fn what_is_remembered_is_the_same_after_a_restart() {
        let disk = MemoryState::default();
        let mut dedup = Dedup::default();
        let mut sequence = 0;
        // Entries of one and of several requests, until some were forgotten twice.
        for index in 1..=4000 {
            for _ in 0..=(index % 20) {
                sequence += 1;
                dedup.remember(
                    index,
                    RequestId { origin: 1, sequence },
                    Remembered::new(Revision(sequence), [7].into_iter()),
                );
            }
            let mut batch = Batch::default();
            disk.view(&mut |view| {
                let mut state = Overlay::new(view);
                dedup.complete(&mut state, index);
                batch = std::mem::take(&mut state.batch);
            });
            disk.write(&batch).unwrap();
        }
        disk.view(&mut |view| {
            let loaded = Dedup::load(view).unwrap();
            assert!(loaded.forgotten_through > 0);
            assert_eq!((&loaded.order, loaded.forgotten_through), (&dedup.order, dedup.forgotten_through));
            assert_eq!(loaded.by_id, dedup.by_id);
        });
    }
}
