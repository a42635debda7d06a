//! A hash of a state's contents, by which a restored store is compared with the one that was backed up.

use ring::digest::{Context, SHA256};

use crate::disk::{DiskError, Family, View};
use crate::raft::machine;
use crate::state::mvcc;

/// The keys, counters and expiries of a store after one entry of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateDigest {
    pub index: u64,
    /// SHA-256. It is compared within one version only, and never stored.
    pub hash: [u8; 32],
}

/// Gives up when `is_cancelled` says so.
pub(crate) fn of(view: &dyn View, is_cancelled: &dyn Fn() -> bool) -> Result<StateDigest, DiskError> {
    // ring has assembly for processors without SHA extensions, where sha2 has only portable code.
    let mut hash = Context::new(&SHA256);
    hash.update(&mvcc::scalars(view)?.revision.to_be_bytes());

    for family in [Family::Current, Family::Counters, Family::Expiry] {
        hash.update(family.name().as_bytes());
        let mut cursor = view.sweep(family, &[], &[])?;
        while let Some((key, value)) = cursor.entry() {
            if is_cancelled() {
                return Err(DiskError::Io("the store is closing".to_owned()));
            }
            for part in [key, value] {
                hash.update(&(part.len() as u64).to_be_bytes());
                hash.update(part);
            }
            cursor.advance()?;
        }
    }

    let mut digest = StateDigest { index: machine::applied(view)?.log_id.map_or(0, |id| id.index), hash: [0; 32] };
    digest.hash.copy_from_slice(hash.finish().as_ref());
    Ok(digest)
}
