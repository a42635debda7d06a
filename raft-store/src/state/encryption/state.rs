//! The state's disk, as seen through [`Seals`]: records go in and come out clear.

use std::sync::Arc;

use bytes::Bytes;

use super::{OVERHEAD, Seals, id_of};
use crate::disk::record::{Current, Old};
use crate::disk::space_guard::Space;
use crate::disk::walk::Walk;
use crate::disk::{Batch, Checkpoint, Cursor, DiskError, Family, StateDisk, View};
use crate::state::etcd::access;
use crate::state::mvcc;

/// The first byte of a record whose value is sealed; what follows up to the value is as in a clear one.
const SEALED: u8 = 2;
/// Records of family `dedup` are made of whole numbers of this size. Sealed, they are not.
const DEDUP_UNIT: usize = 8;
/// One write covers about so much where a checkpoint is sealed anew.
const INSTALL_STEP_BYTES: usize = 4 << 20;

impl Seals {
    /// A record as it is to be stored, if that is not as it is.
    fn close_record(&self, family: Family, key: &[u8], record: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let Some(sealer) = self.sealer_for(family, key) else { return Ok(None) };
        let Some((header, value)) = record.split_at_checked(header(family, key)) else { return Ok(None) };
        let mut out = Vec::with_capacity(record.len() + OVERHEAD);
        out.extend_from_slice(header);
        if let Some(format) = out.first_mut() {
            *format = SEALED;
        }
        let place = place(family, key, &out);
        self.seal(&*sealer, &place, value, &mut out)?;
        Ok(Some(out.into()))
    }

    /// A stored record as it was before, if it is sealed.
    fn open_record(&self, family: Family, key: &[u8], record: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let Some((header, sealed)) = split_sealed(family, key, record) else { return Ok(None) };
        let mut out = Vec::with_capacity(record.len());
        out.extend_from_slice(header);
        self.open(&place(family, key, header), sealed, &mut out)?;
        if family != Family::Dedup
            && let Some(format) = out.first_mut()
        {
            *format = crate::disk::record::FORMAT;
        }
        Ok(Some(out))
    }

    /// Whether a stored record is not sealed as it should be.
    fn is_stale(&self, family: Family, key: &[u8], record: &[u8]) -> bool {
        let found = split_sealed(family, key, record).and_then(|(_, sealed)| id_of(sealed));
        found != self.sealer_for(family, key).map(|sealer| sealer.id())
    }
}

/// How much of a record stands before its value.
fn header(family: Family, key: &[u8]) -> usize {
    match family {
        Family::Current => Current::HEADER,
        Family::Old => Old::HEADER,
        // Its format.
        Family::Meta if access::is_secret(key) => 1,
        Family::Revisions | Family::Meta | Family::Counters | Family::Dedup | Family::Expiry => 0,
    }
}

fn split_sealed<'a>(family: Family, key: &[u8], record: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let is_sealed = match family {
        Family::Current | Family::Old => record.first() == Some(&SEALED),
        Family::Meta if access::is_secret(key) => record.first() == Some(&SEALED),
        Family::Dedup => !record.len().is_multiple_of(DEDUP_UNIT),
        Family::Revisions | Family::Meta | Family::Counters | Family::Expiry => false,
    };
    record.split_at_checked(header(family, key)).filter(|_| is_sealed)
}

/// What a sealed value is bound to: no other key, and no other version of its own.
fn place(family: Family, key: &[u8], header: &[u8]) -> Vec<u8> {
    [family.name().as_bytes(), b"/", header, key].concat()
}

/// See the module.
pub(crate) struct SealedState {
    inner: Arc<dyn StateDisk>,
    seals: Arc<Seals>,
}

impl SealedState {
    pub(crate) fn new(inner: Arc<dyn StateDisk>, seals: Arc<Seals>) -> Self {
        Self { inner, seals }
    }

    /// Seal anew what is not as it should be in the next `bytes` of a walk. Nothing else may write meanwhile. Returns how
    /// many records that were; `None` after the last step.
    pub(crate) fn reseal(&self, walk: &mut Walk, bytes: usize) -> Result<Option<u64>, DiskError> {
        let mut batch = Batch::default();
        let mut stale = 0;
        let mut step = Ok(None);
        self.inner.view(&mut |view| {
            step = mvcc::scalars(view).and_then(|scalars| {
                walk.step(view, bytes, &mut |family, key, record| {
                    if self.seals.is_stale(family, key, record) {
                        stale += 1;
                        let record = self.opened(family, key, Bytes::copy_from_slice(record))?;
                        // What is about to be removed must not be written after that.
                        if family != Family::Old || Old::peek_end(&record)?.0 > scalars.compacted {
                            batch.put(family, Bytes::copy_from_slice(key), record);
                        }
                    }
                    Ok(())
                })
            });
        });
        if step?.is_none() {
            return Ok(None);
        }
        if stale > 0 {
            self.write(&batch)?;
        }
        Ok(Some(stale))
    }

    fn opened(&self, family: Family, key: &[u8], record: Bytes) -> Result<Bytes, DiskError> {
        Ok(self.seals.open_record(family, key, &record)?.map_or(record, Bytes::from))
    }
}

struct SealedView<'a> {
    inner: &'a dyn View,
    seals: &'a Seals,
}

impl View for SealedView<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let Some(record) = self.inner.get(family, key)? else { return Ok(None) };
        Ok(Some(self.seals.open_record(family, key, &record)?.map_or(record, Bytes::from)))
    }

    fn cursor<'a>(&'a self, family: Family, from: &[u8], to: &[u8]) -> Result<Box<dyn Cursor + 'a>, DiskError> {
        self.opening(family, self.inner.cursor(family, from, to)?)
    }

    fn sweep<'a>(&'a self, family: Family, from: &[u8], to: &[u8]) -> Result<Box<dyn Cursor + 'a>, DiskError> {
        self.opening(family, self.inner.sweep(family, from, to)?)
    }
}

impl SealedView<'_> {
    fn opening<'a>(&'a self, family: Family, inner: Box<dyn Cursor + 'a>) -> Result<Box<dyn Cursor + 'a>, DiskError> {
        let mut cursor = SealedCursor { inner, seals: self.seals, family, opened: None };
        cursor.settle()?;
        Ok(Box::new(cursor))
    }
}

struct SealedCursor<'a> {
    inner: Box<dyn Cursor + 'a>,
    seals: &'a Seals,
    family: Family,
    /// The record that the cursor stands at, if it is sealed.
    opened: Option<Vec<u8>>,
}

impl SealedCursor<'_> {
    fn settle(&mut self) -> Result<(), DiskError> {
        self.opened = match self.inner.entry() {
            Some((key, record)) => self.seals.open_record(self.family, key, record)?,
            None => None,
        };
        Ok(())
    }
}

impl Cursor for SealedCursor<'_> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.inner.entry().map(|(key, record)| (key, self.opened.as_deref().unwrap_or(record)))
    }

    fn advance(&mut self) -> Result<(), DiskError> {
        self.inner.advance()?;
        self.settle()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), DiskError> {
        self.inner.seek(key)?;
        self.settle()
    }
}

impl StateDisk for SealedState {
    fn view(&self, read: &mut dyn FnMut(&dyn View)) {
        self.inner.view(&mut |view| read(&SealedView { inner: view, seals: &self.seals }));
    }

    fn get_cached(&self, family: Family, key: &[u8]) -> Option<Result<Option<Bytes>, DiskError>> {
        let found = self.inner.get_cached(family, key)?;
        Some(found.and_then(|record| record.map(|record| self.opened(family, key, record)).transpose()))
    }

    fn write(&self, batch: &Batch) -> Result<(), DiskError> {
        let mut sealed = batch.clone();
        for family in [Family::Current, Family::Old, Family::Dedup, Family::Meta] {
            for (key, record) in &mut sealed.changes[family as usize] {
                if let Some(clear) = record
                    && let Some(closed) = self.seals.close_record(family, key, clear)?
                {
                    *record = Some(closed);
                }
            }
        }
        self.inner.write(&sealed)
    }

    fn flush(&self) -> Result<(), DiskError> {
        self.inner.flush()
    }

    fn checkpoint(&self) -> Result<Checkpoint, DiskError> {
        self.inner.checkpoint()
    }

    fn install(&self, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        // Its first records may have arrived under a key that has been let go since.
        if self.seals.has_changed() {
            let received = Self::new(self.inner.open_received(checkpoint)?, Arc::clone(&self.seals));
            let (mut walk, mut stale) = (Walk::default(), 0);
            while let Some(more) = received.reseal(&mut walk, INSTALL_STEP_BYTES)? {
                stale += more;
            }
            if stale > 0 {
                received.flush()?;
                received.rewrite()?;
            }
        }
        self.inner.install(checkpoint)
    }

    fn receive(&self) -> Result<Checkpoint, DiskError> {
        self.inner.receive()
    }

    fn open_made(&self, checkpoint: &Checkpoint) -> Result<Arc<dyn StateDisk>, DiskError> {
        Ok(Arc::new(Self::new(self.inner.open_made(checkpoint)?, Arc::clone(&self.seals))))
    }

    fn open_received(&self, checkpoint: &Checkpoint) -> Result<Arc<dyn StateDisk>, DiskError> {
        Ok(Arc::new(Self::new(self.inner.open_received(checkpoint)?, Arc::clone(&self.seals))))
    }

    fn rewrite(&self) -> Result<(), DiskError> {
        self.inner.rewrite()
    }

    fn unflushed(&self) -> u64 {
        self.inner.unflushed()
    }

    fn compaction_debt(&self) -> u64 {
        self.inner.compaction_debt()
    }

    fn reclaim(&self) -> Result<(), DiskError> {
        self.inner.reclaim()
    }

    fn adapt(&self, space: Space) {
        self.inner.adapt(space);
    }

    fn limit_memory(&self, bytes: usize) {
        self.inner.limit_memory(bytes);
    }

    fn is_sealed(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::seals;
    use super::*;
    use crate::disk::memory_state::MemoryState;
    use crate::disk::record::old_key;
    use crate::model::Revision;

    fn records(value: &'static str) -> Vec<(Family, Vec<u8>, Bytes)> {
        let revision = Revision(3);
        let value = Bytes::from(value);
        let current = Current { create: revision, modified: revision, version: 1, expires: 0, value: value.clone() };
        let old = Old { end: Revision(4), create: revision, version: 1, value };
        let mut found = Vec::new();
        for key in ["secrets/a", "pods/a"] {
            found.push((Family::Current, key.into(), current.encode()));
            found.push((Family::Old, old_key(key.as_bytes(), revision), old.encode()));
        }
        found.push((Family::Dedup, vec![7; 8], Bytes::from(vec![5; 24])));
        found.push((Family::Meta, b"name".to_vec(), "clear".into()));
        found.push((Family::Meta, b"etcd-access".to_vec(), Bytes::from_static(b"\x01secret")));
        found
    }

    fn written(state: &SealedState, records: &[(Family, Vec<u8>, Bytes)]) {
        let mut batch = Batch::default();
        for (family, key, record) in records {
            batch.put(*family, key.clone(), record.clone());
        }
        state.write(&batch).unwrap();
    }

    fn expect(state: &SealedState, records: &[(Family, Vec<u8>, Bytes)]) {
        state.view(&mut |view| {
            for (family, key, record) in records {
                assert_eq!(view.get(*family, key).unwrap().as_ref(), Some(record));
                let cursor = view.cursor(*family, key, &[]).unwrap();
                assert_eq!(cursor.entry(), Some((&key[..], &record[..])));
                assert_eq!(state.get_cached(*family, key).unwrap().unwrap().as_ref(), Some(record));
            }
        });
    }

    /// How many stored records are sealed.
    fn sealed(disk: &MemoryState) -> usize {
        let mut count = 0;
        disk.view(&mut |view| {
            let mut walk = Walk::default();
            let mut note = |family, key: &[u8], record: &[u8]| {
                count += usize::from(split_sealed(family, key, record).is_some());
                Ok(())
            };
            while walk.step(view, 1, &mut note).unwrap().is_some() {}
        });
        count
    }

    fn reseal(state: &SealedState) -> u64 {
        let (mut walk, mut count) = (Walk::default(), 0);
        while let Some(some) = state.reseal(&mut walk, 50).unwrap() {
            count += some;
        }
        count
    }

    #[test]
    fn what_is_chosen_is_sealed_and_all_of_it_reads_as_before() {
        let disk = Arc::new(MemoryState::default());
        let state = |keys: &[u8], prefixes: &[&str]| SealedState::new(disk.clone(), Arc::new(seals(keys, prefixes)));
        let records = records("value");
        let clear = state(&[1], &[]);
        written(&clear, &records);
        assert_eq!((sealed(&disk), reseal(&clear)), (0, 0));
        // Sealing begins, moves on to another key, to other values, and ends.
        for (keys, prefixes, stale, wanted) in [
            (&[1][..], &["secrets/"][..], 4, 4),
            (&[2, 1], &["secrets/"], 4, 4),
            (&[2], &[""], 2, 6),
            (&[2], &["pods/", "secrets/"], 0, 6),
            (&[2], &[], 6, 0),
        ] {
            let state = state(keys, prefixes);
            expect(&state, &records);
            assert_eq!((reseal(&state), sealed(&disk), reseal(&state)), (stale, wanted, 0), "{keys:?} {prefixes:?}");
            expect(&state, &records);
        }
        expect(&state(&[9], &[]), &records);
    }

    #[test]
    fn a_value_cannot_be_moved_to_another_key() {
        let disk = Arc::new(MemoryState::default());
        let state = SealedState::new(disk.clone(), Arc::new(seals(&[1], &[""])));
        written(&state, &records("value"));
        let mut moved = Batch::default();
        disk.view(&mut |view| {
            let record = view.get(Family::Current, b"secrets/a").unwrap().unwrap();
            moved.put(Family::Current, "pods/a", record);
        });
        disk.write(&moved).unwrap();
        state.view(&mut |view| assert!(matches!(view.get(Family::Current, b"pods/a"), Err(DiskError::Corrupt(_)))));
    }
}
