//! The log's disk, as seen through [`Seals`]. An entry may hold any value, so whole entries are sealed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;

use super::{OVERHEAD, Seals, id_of};
use crate::disk::DiskError;
use crate::disk::log::{LogDisk, LogOp};
use crate::disk::space_guard::Space;

/// The first byte of a sealed record; clear ones have their format there.
const SEALED: u8 = 2;
/// One read for sealing anew takes about so much.
const RESEAL_BYTES: usize = 4 << 20;

/// See the module.
pub(crate) struct SealedLog {
    inner: Arc<dyn LogDisk>,
    seals: Arc<Seals>,
    /// Entries that were sealed anew.
    resealed: AtomicU64,
}

fn place(index: u64) -> Vec<u8> {
    [b"log/", &index.to_be_bytes()[..]].concat()
}

impl SealedLog {
    pub(crate) fn new(inner: Arc<dyn LogDisk>, seals: Arc<Seals>) -> Self {
        Self { inner, seals, resealed: AtomicU64::new(0) }
    }

    /// How many entries have been sealed anew since this was made.
    pub(crate) fn resealed(&self) -> u64 {
        self.resealed.load(Ordering::Relaxed)
    }

    fn close(&self, index: u64, record: &Bytes) -> Result<Bytes, DiskError> {
        let Some(sealer) = self.seals.first() else { return Ok(record.clone()) };
        let mut out = Vec::with_capacity(1 + OVERHEAD + record.len());
        out.push(SEALED);
        self.seals.seal(&*sealer, &place(index), record, &mut out)?;
        Ok(out.into())
    }

    fn open(&self, index: u64, record: Bytes) -> Result<Bytes, DiskError> {
        let Some(sealed) = record.strip_prefix(&[SEALED]) else { return Ok(record) };
        let mut out = Vec::with_capacity(sealed.len());
        let opened = self.seals.open(&place(index), sealed, &mut out);
        opened.map_err(|error| DiskError::Corrupt(format!("log entry {index}: {error}")))?;
        Ok(out.into())
    }

    fn is_stale(&self, record: &[u8]) -> bool {
        record.strip_prefix(&[SEALED]).and_then(id_of) != self.seals.first().map(|sealer| sealer.id())
    }

    /// What is there of `[from, to)` and not sealed as it should be, to be put again.
    fn stale(&self, mut from: u64, to: u64) -> Result<Vec<LogOp>, DiskError> {
        let mut puts = Vec::new();
        while from < to {
            let records = self.inner.read(from, to, RESEAL_BYTES)?;
            let Some((last, _)) = records.last() else { break };
            from = last + 1;
            for (index, record) in records {
                if self.is_stale(&record) {
                    puts.push(LogOp::Put { index, record: self.open(index, record)? });
                }
            }
        }
        self.resealed.fetch_add(puts.len() as u64, Ordering::Relaxed);
        Ok(puts)
    }
}

impl LogDisk for SealedLog {
    fn write(&self, ops: &[LogOp]) -> Result<(), DiskError> {
        let mut sealed = Vec::with_capacity(ops.len());
        // First, so that what the same write removes or replaces stays so.
        for op in ops {
            if let LogOp::Reseal { from, to } = op {
                sealed.extend(self.stale(*from, *to)?);
            }
        }
        sealed.extend(ops.iter().filter(|op| !matches!(op, LogOp::Reseal { .. })).cloned());
        for op in &mut sealed {
            if let LogOp::Put { index, record } = op {
                *record = self.close(*index, record)?;
            }
        }
        if sealed.is_empty() { Ok(()) } else { self.inner.write(&sealed) }
    }

    fn recover(&self) -> Result<(), DiskError> {
        self.inner.recover()
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, DiskError> {
        let records = self.inner.read(from, to, max_bytes)?;
        records.into_iter().map(|(index, record)| Ok((index, self.open(index, record)?))).collect()
    }

    fn last(&self) -> Result<Option<(u64, Bytes)>, DiskError> {
        let last = self.inner.last()?;
        last.map(|(index, record)| Ok((index, self.open(index, record)?))).transpose()
    }

    fn meta(&self, name: &'static str) -> Result<Option<Bytes>, DiskError> {
        self.inner.meta(name)
    }

    fn rewrite(&self) -> Result<(), DiskError> {
        self.inner.rewrite()
    }

    fn reclaim(&self) -> Result<(), DiskError> {
        self.inner.reclaim()
    }

    fn is_stalled(&self) -> bool {
        self.inner.is_stalled()
    }

    fn delays(&self) -> [Duration; 2] {
        self.inner.delays()
    }

    fn unflushed(&self) -> u64 {
        self.inner.unflushed()
    }

    fn adapt(&self, space: Space) {
        self.inner.adapt(space);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Sealer;
    use super::super::tests::seals;
    use super::*;
    use crate::disk::log::MemoryLog;

    #[test]
    fn entries_are_sealed_and_read_as_before() {
        let disk = Arc::new(MemoryLog::default());
        let log = |keys: &[u8], prefixes: &[&str]| SealedLog::new(disk.clone(), Arc::new(seals(keys, prefixes)));
        let put = |index: u64| LogOp::Put { index, record: Bytes::from(format!("1 entry {index}")) };
        let clear = log(&[1], &[]);
        clear.write(&(1..=4).map(put).collect::<Vec<_>>()).unwrap();
        assert_eq!(disk.last().unwrap().unwrap().1, "1 entry 4");
        for (keys, prefixes, key) in [(&[1][..], &["x"][..], Some(1)), (&[2, 1], &["x"], Some(2)), (&[2], &[], None)] {
            let log = log(keys, prefixes);
            let wanted = || (1..=4).map(|index| (index, Bytes::from(format!("1 entry {index}")))).collect::<Vec<_>>();
            assert_eq!(log.read(1, 9, 10_000).unwrap(), wanted());
            // What is removed in the same write does not come back.
            log.write(&[put(5), put(6)]).unwrap();
            log.write(&[LogOp::RemoveFrom { index: 5 }, LogOp::Reseal { from: 0, to: 9 }]).unwrap();
            assert_eq!((log.resealed(), log.read(1, 9, 10_000).unwrap()), (4, wanted()));
            let ids = disk
                .read(1, 9, 10_000)
                .unwrap()
                .into_iter()
                .map(|(_, record)| record.strip_prefix(&[SEALED]).and_then(id_of));
            let wanted = key.map(|number| super::super::key::tests::key(number).id());
            assert_eq!(ids.collect::<Vec<_>>(), [wanted; 4]);
        }
        let error = log(&[9], &[]).read(1, 9, 10_000);
        assert!(error.is_ok(), "clear again");
    }
}
