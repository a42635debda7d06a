//! A walk over all records of a state in small steps, so that neither it nor anybody else waits long.

use super::{DiskError, Family, View};

/// How far a walk is.
#[derive(Clone, Debug, Default)]
pub(crate) struct Walk {
    /// Families that are done.
    done: usize,
    /// The first key of the next one that has not been seen.
    from: Vec<u8>,
}

/// Takes one record: its family, key and value.
pub(crate) type Show<'a> = dyn FnMut(Family, &[u8], &[u8]) -> Result<(), DiskError> + 'a;

impl Walk {
    /// Show about `bytes` of records, all of one family. Returns that family; `None` when all have been seen.
    pub(crate) fn step(
        &mut self,
        view: &dyn View,
        bytes: usize,
        show: &mut Show<'_>,
    ) -> Result<Option<Family>, DiskError> {
        let Some(family) = Family::ALL.get(self.done).copied() else { return Ok(None) };
        let mut cursor = view.sweep(family, &self.from, &[])?;
        let mut seen = 0;
        while let Some((key, value)) = cursor.entry() {
            if seen >= bytes {
                self.from = key.to_vec();
                return Ok(Some(family));
            }
            seen += key.len() + value.len() + 1;
            show(family, key, value)?;
            cursor.advance()?;
        }
        *self = Self { done: self.done + 1, from: Vec::new() };
        Ok(Some(family))
    }
}

#[cfg(test)]
mod tests {
    use super::super::memory_state::MemoryState;
    use super::super::{Batch, StateDisk};
    use super::*;

    #[test]
    fn each_record_is_shown_once() {
        let disk = MemoryState::default();
        let mut batch = Batch::default();
        let mut wanted = Vec::new();
        for family in [Family::Current, Family::Meta, Family::Expiry] {
            for number in 0..20u8 {
                batch.put(family, vec![number], vec![number; 9]);
                wanted.push((family, vec![number]));
            }
        }
        disk.write(&batch).unwrap();
        for bytes in [1, 40, 10_000] {
            let (mut walk, mut found) = (Walk::default(), Vec::new());
            loop {
                let mut keys = Vec::new();
                let mut family = None;
                disk.view(&mut |view| {
                    let mut note = |_family, key: &[u8], _value: &[u8]| {
                        keys.push(key.to_vec());
                        Ok(())
                    };
                    family = walk.step(view, bytes, &mut note).unwrap();
                });
                let Some(family) = family else { break };
                assert!(keys.len() <= bytes.div_ceil(11), "{} records in a step of {bytes} bytes", keys.len());
                found.extend(keys.into_iter().map(|key| (family, key)));
            }
            assert_eq!(found, wanted);
        }
    }
}
