//! What the etcd API keeps beside its keys, in family `meta`: leases, which keys are attached to them, and the revision
//! up to which a client has compacted.

use bytes::{BufMut, Bytes};

use super::keys::signed;
use crate::disk::{DiskError, Family, View};
use crate::model::prefix_end;
use crate::state::apply::Scalars;

/// Where all of it stands.
pub(crate) const ALL: &[u8] = b"etcd-";
const LEASES: &[u8] = b"etcd-lease/";
const ATTACHED: &[u8] = b"etcd-attached/";
pub(crate) const COMPACTED_KEY: &[u8] = b"etcd-compacted";
/// The first byte of a lease's record, which then has its seconds.
const FORMAT: u8 = 1;
/// The same with what tells the lease from others of its id.
const TELLING_FORMAT: u8 = 2;
/// From this feature level on.
pub(crate) const TELLING_FROM_LEVEL: u32 = 6;

/// What was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) seconds: i64,
    /// The log index of the grant: an id can be granted again once it was revoked. 0 where nobody has kept it.
    pub(crate) granted: u64,
}

pub(crate) fn lease_key(id: i64) -> Vec<u8> {
    let mut key = LEASES.to_vec();
    key.put_i64(id);
    key
}

pub(crate) fn encode_lease(lease: Lease) -> Vec<u8> {
    let Lease { seconds, granted } = lease;
    let mut record = vec![if granted == 0 { FORMAT } else { TELLING_FORMAT }];
    record.put_i64(seconds);
    if granted > 0 {
        record.put_u64(granted);
    }
    record
}

pub(crate) fn decode_lease(record: &[u8]) -> Result<Lease, DiskError> {
    let (seconds, granted) = match record.split_first() {
        Some((&FORMAT, seconds)) => (seconds, None),
        Some((&TELLING_FORMAT, rest)) => {
            let (seconds, granted) = rest.split_last_chunk().ok_or_else(damaged)?;
            (seconds, Some(u64::from_be_bytes(*granted)))
        }
        Some(_) | None => return Err(damaged()),
    };
    let seconds = <[u8; 8]>::try_from(seconds).map(i64::from_be_bytes).map_err(|_length| damaged())?;
    Ok(Lease { seconds, granted: granted.unwrap_or_default() })
}

fn damaged() -> DiskError {
    DiskError::Corrupt("a record of a lease".to_owned())
}

fn attached_prefix(id: i64) -> Vec<u8> {
    let mut key = ATTACHED.to_vec();
    key.put_i64(id);
    key
}

/// Says that a key (as clients name it) goes with a lease.
pub(crate) fn attached_key(id: i64, key: &[u8]) -> Vec<u8> {
    let mut out = attached_prefix(id);
    out.extend_from_slice(key);
    out
}

pub(crate) fn lease(view: &dyn View, id: i64) -> Result<Option<Lease>, DiskError> {
    view.get(Family::Meta, &lease_key(id))?.map(|record| decode_lease(&record)).transpose()
}

/// All leases by their ids.
pub(crate) fn leases(view: &dyn View) -> Result<Vec<(i64, Lease)>, DiskError> {
    let mut found = Vec::new();
    let mut cursor = view.cursor(Family::Meta, LEASES, &prefix_end(LEASES))?;
    while let Some((key, record)) = cursor.entry() {
        let id = key.last_chunk::<8>().filter(|_| key.len() == LEASES.len() + 8).ok_or_else(damaged)?;
        found.push((i64::from_be_bytes(*id), decode_lease(record)?));
        cursor.advance()?;
    }
    Ok(found)
}

/// The keys that go with a lease, as clients name them, in order.
pub(crate) fn attached(view: &dyn View, id: i64) -> Result<Vec<Bytes>, DiskError> {
    let prefix = attached_prefix(id);
    let mut found = Vec::new();
    let mut cursor = view.cursor(Family::Meta, &prefix, &prefix_end(&prefix))?;
    while let Some((key, _)) = cursor.entry() {
        found.push(Bytes::copy_from_slice(&key[prefix.len()..]));
        cursor.advance()?;
    }
    Ok(found)
}

/// Where history begins for clients of the etcd API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Floor {
    /// The oldest revision that can be read.
    pub(crate) read: i64,
    /// The oldest revision that a watch can start at.
    pub(crate) watch: i64,
}

/// A client's compaction leaves the events of its revision; the store's own does not.
pub(crate) fn floor(view: &dyn View, scalars: &Scalars) -> Result<Floor, DiskError> {
    let record = view.get(Family::Meta, COMPACTED_KEY)?;
    let compacted = record.map(|record| {
        let number = <[u8; 8]>::try_from(&record[..]);
        number.map(i64::from_be_bytes).map_err(|_length| DiskError::Corrupt("etcd's compacted revision".to_owned()))
    });
    let compacted = compacted.transpose()?.unwrap_or_default();
    let own = signed(scalars.compacted);
    Ok(Floor { read: compacted.max(own), watch: compacted.max(own + i64::from(own > 0)) })
}
