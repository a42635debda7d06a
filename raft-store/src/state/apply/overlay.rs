//! The state as the next entry sees it: a picture of the disk, and the writes of the entries before it in the batch.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::disk::arena::Arena;
use crate::disk::record::{Current, Old, old_key};
use crate::disk::{Batch, Cursor, DiskError, Family, View};
use crate::model::{KeyValue, Revision};
use crate::state::hash::Effects;

pub(crate) struct Overlay<'a> {
    base: &'a dyn View,
    pub(crate) batch: Batch,
    /// What was written since they were taken last.
    effects: Effects,
    pub(crate) history: History,
    /// For what is written.
    pub(crate) arena: Arena,
    /// Head records of the base that compares have read. The operation after a compare reads the same key, and the writes
    /// of a batch compare the same few namespaces.
    compared: BTreeMap<Bytes, Option<Bytes>>,
    compared_bytes: usize,
}

/// What becomes of values that are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum History {
    Kept,
    /// Large ones go at once.
    Frugal,
    /// One has gone: there is no history before the head.
    Lost,
}

/// Where space is short, replaced values of more than this are not kept.
const FRUGAL_VALUE_BYTES: usize = 64 << 10;
/// Once so much is remembered, further records are read from the base each time.
const MAX_COMPARED_BYTES: usize = 1 << 20;

impl<'a> Overlay<'a> {
    pub(crate) fn new(base: &'a dyn View) -> Self {
        Self::of_about(base, 0)
    }

    /// The same where about so many bytes will be written.
    pub(crate) fn of_about(base: &'a dyn View, bytes: usize) -> Self {
        let arena = Arena::new(bytes);
        Self {
            base,
            batch: Batch::default(),
            effects: Effects::default(),
            history: History::Kept,
            arena,
            compared: BTreeMap::new(),
            compared_bytes: 0,
        }
    }

    /// To go back to.
    pub(crate) fn copy(&self) -> Self {
        Self { batch: self.batch.clone(), effects: self.effects, history: self.history, ..Self::new(self.base) }
    }

    pub(crate) fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let (key, value) = (key.into(), value.into());
        self.effects.put(family, &key, &value);
        self.batch.put(family, key, value);
    }

    pub(crate) fn delete(&mut self, family: Family, key: impl Into<Bytes>) {
        let key = key.into();
        self.effects.delete(family, &key);
        self.batch.delete(family, key);
    }

    /// Keep a record that was replaced, unless it is large and space is short.
    pub(crate) fn keep(&mut self, key: &Bytes, modified: Revision, old: &Old) {
        if self.history != History::Kept && old.value.len() > FRUGAL_VALUE_BYTES {
            self.history = History::Lost;
        } else {
            self.put(Family::Old, old_key(key, modified), old.encode());
        }
    }

    pub(crate) fn take_effects(&mut self) -> Effects {
        std::mem::take(&mut self.effects)
    }

    pub(crate) fn current(&self, key: &[u8]) -> Result<Option<Current>, DiskError> {
        self.get(Family::Current, key)?.map(Current::decode).transpose()
    }

    /// The same for a compare, after which the key is likely to be read again.
    pub(crate) fn current_to_compare(&mut self, key: &Bytes) -> Result<Option<Current>, DiskError> {
        if let Some(known) = self.known(Family::Current, key) {
            return known.clone().map(Current::decode).transpose();
        }

        let record = self.base.get(Family::Current, key)?;
        if self.compared_bytes < MAX_COMPARED_BYTES {
            self.compared_bytes += key.len() + record.as_ref().map_or(0, Bytes::len);
            self.compared.insert(key.clone(), record.clone());
        }
        record.map(Current::decode).transpose()
    }

    fn known(&self, family: Family, key: &[u8]) -> Option<&Option<Bytes>> {
        self.batch.get(family, key).or_else(|| (family == Family::Current).then(|| self.compared.get(key))?)
    }

    /// The superseded record of `key` that `modified` wrote, if history still has it.
    pub(crate) fn old(&self, key: &Bytes, modified: Revision) -> Result<Option<KeyValue>, DiskError> {
        let Some(record) = self.get(Family::Old, &old_key(key, modified))? else { return Ok(None) };
        Ok(Some(Old::decode(record)?.into_key_value(key.clone(), modified)))
    }
}

/// Ranges that the batch removes are not seen: only what nobody reads here is removed so.
impl View for Overlay<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        match self.known(family, key) {
            Some(known) => Ok(known.clone()),
            None => self.base.get(family, key),
        }
    }

    fn cursor<'a>(&'a self, family: Family, from: &[u8], to: &[u8]) -> Result<Box<dyn Cursor + 'a>, DiskError> {
        let base = self.base.cursor(family, from, to)?;
        let written = &self.batch.changes[family as usize];
        if written.is_empty() {
            return Ok(base);
        }
        let to = if to.is_empty() { Bound::Unbounded } else { Bound::Excluded(Bytes::copy_from_slice(to)) };
        let mut merged = Merged { base, written, to, next: None };
        merged.next = merged.first(Bound::Included(from));
        merged.settle()?;
        Ok(Box::new(merged))
    }
}

/// A walk over what was there and what was written since.
struct Merged<'a> {
    base: Box<dyn Cursor + 'a>,
    written: &'a BTreeMap<Bytes, Option<Bytes>>,
    to: Bound<Bytes>,
    /// The first written key that is not behind.
    next: Option<(&'a Bytes, &'a Option<Bytes>)>,
}

impl<'a> Merged<'a> {
    fn first(&self, from: Bound<&[u8]>) -> Option<(&'a Bytes, &'a Option<Bytes>)> {
        let to = self.to.as_ref().map(|key| &key[..]);
        if let (Bound::Included(from) | Bound::Excluded(from), Bound::Excluded(to)) = (from, to)
            && from >= to
        {
            return None;
        }
        self.written.range::<[u8], _>((from, to)).next()
    }

    /// The written entry, if it is the next one.
    fn written_entry(&self) -> Option<(&'a Bytes, &'a Option<Bytes>)> {
        let base = self.base.entry().map(|(key, _)| key);
        self.next.filter(|(key, _)| base.is_none_or(|base| key[..] <= *base))
    }

    /// Leave a written entry, and what it replaces.
    fn pass(&mut self, key: &'a Bytes) -> Result<(), DiskError> {
        if self.base.entry().is_some_and(|(base, _)| base == &key[..]) {
            self.base.advance()?;
        }
        self.next = self.first(Bound::Excluded(key));
        Ok(())
    }

    /// Do not stand on a removal.
    fn settle(&mut self) -> Result<(), DiskError> {
        while let Some((key, None)) = self.written_entry() {
            self.pass(key)?;
        }
        Ok(())
    }
}

impl Cursor for Merged<'_> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        match self.written_entry() {
            Some((key, Some(value))) => Some((key, value)),
            Some((_, None)) | None => self.base.entry(),
        }
    }

    fn advance(&mut self) -> Result<(), DiskError> {
        match self.written_entry() {
            Some((key, _)) => self.pass(key)?,
            None => self.base.advance()?,
        }
        self.settle()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), DiskError> {
        self.base.seek(key)?;
        if self.next.is_some_and(|(next, _)| &next[..] < key) {
            self.next = self.first(Bound::Included(key));
        }
        self.settle()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::disk::StateDisk;
    use crate::disk::memory_state::MemoryState;

    type Entries = Vec<(Vec<u8>, Vec<u8>)>;

    fn collect(view: &dyn View, from: &[u8], to: &[u8], seek: Option<&[u8]>) -> Entries {
        let mut cursor = view.cursor(Family::Meta, from, to).unwrap();
        if let Some(key) = seek {
            cursor.seek(key).unwrap();
        }
        let mut found = Vec::new();
        while let Some((key, value)) = cursor.entry() {
            found.push((key.to_vec(), value.to_vec()));
            cursor.advance().unwrap();
        }
        found
    }

    fn key() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(0u8..3, 0..3)
    }

    proptest! {
        #[test]
        fn what_is_walked_over_is_what_will_be_there(
            before in proptest::collection::vec((key(), any::<u8>()), 0..12),
            changes in proptest::collection::vec((key(), proptest::option::of(any::<u8>())), 0..12),
            from in key(), to in key(), seek in proptest::option::of(key()),
        ) {
            let disk = MemoryState::default();
            let mut batch = Batch::default();
            for (key, value) in before {
                batch.put(Family::Meta, key, vec![value]);
            }
            disk.write(&batch).unwrap();
            let mut batch = Batch::default();
            for (key, value) in changes {
                match value {
                    Some(value) => batch.put(Family::Meta, key, vec![value]),
                    None => batch.delete(Family::Meta, key),
                }
            }
            let seek = seek.as_deref();
            let mut seen = Entries::new();
            disk.view(&mut |view| {
                let overlay = Overlay { batch: batch.clone(), ..Overlay::new(view) };
                seen = collect(&overlay, &from, &to, seek);
            });
            disk.write(&batch).unwrap();
            disk.view(&mut |view| assert_eq!(seen, collect(view, &from, &to, seek)));
        }
    }
}
