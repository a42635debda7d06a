//! Between etcd's keys and values and the store's: a prefix before each key, the lease before each value.

use bytes::{BufMut, Bytes, BytesMut};

use crate::disk::DiskError;
use crate::model::{KeyValue, WatchRange, key_after, prefix_end};
use crate::proto::etcd::mvccpb;

/// No key of any other API begins with it.
pub(crate) const PREFIX: &[u8] = b"etcd/";

/// The first byte of a stored value: whether the number of a lease follows.
const WITHOUT_LEASE: u8 = 0;
const WITH_LEASE: u8 = 1;

/// In a request this end means "no end".
const OPEN_END: &[u8] = &[0];

/// Revisions, versions and the like are signed in the protocol.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(crate) fn stored(key: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(PREFIX.len() + key.len());
    out.put_slice(PREFIX);
    out.put_slice(key);
    out.freeze()
}

/// The client's key; what is stored has the prefix.
pub(crate) fn bare(stored: &Bytes) -> Bytes {
    stored.slice(PREFIX.len().min(stored.len())..)
}

/// The stored keys that a request's key and range end mean. An end at or before the key means none of them.
pub(crate) fn bounds(key: &[u8], range_end: &[u8]) -> WatchRange {
    let start = stored(key);
    let end = match range_end {
        [] => key_after(&start),
        OPEN_END => prefix_end(PREFIX),
        end if end <= key => start.clone(),
        end => stored(end),
    };
    WatchRange { start, end }
}

/// What is stored before a value.
pub(crate) fn lease_part(lease: i64) -> Bytes {
    if lease == 0 {
        return Bytes::from_static(&[WITHOUT_LEASE]);
    }
    let mut out = BytesMut::with_capacity(9);
    out.put_u8(WITH_LEASE);
    out.put_i64(lease);
    out.freeze()
}

#[cfg(test)]
pub(crate) fn encode_value(lease: i64, value: &[u8]) -> Bytes {
    [&lease_part(lease), value].concat().into()
}

/// The lease (0 for none) and the client's value.
pub(crate) fn decode_value(stored: &Bytes) -> Result<(i64, Bytes), DiskError> {
    match stored.split_first() {
        Some((&WITHOUT_LEASE, _)) => Ok((0, stored.slice(1..))),
        Some((&WITH_LEASE, rest)) => {
            let lease = rest.first_chunk::<8>().ok_or_else(damaged)?;
            Ok((i64::from_be_bytes(*lease), stored.slice(9..)))
        }
        Some(_) | None => Err(damaged()),
    }
}

fn damaged() -> DiskError {
    DiskError::Corrupt("a value of the etcd API".to_owned())
}

/// A pair as clients see it.
pub(crate) fn pair(kv: KeyValue) -> Result<mvccpb::KeyValue, DiskError> {
    let (lease, value) = decode_value(&kv.value)?;
    Ok(mvccpb::KeyValue {
        key: bare(&kv.key),
        create_revision: signed(kv.create_revision.0),
        mod_revision: signed(kv.mod_revision.0),
        version: signed(kv.version),
        value,
        lease,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_mean_what_they_mean_in_etcd() {
        let contains = |key: &str, end: &str, asked: &str| {
            bounds(key.as_bytes(), end.as_bytes()).contains(&stored(asked.as_bytes()))
        };
        assert!(contains("a", "", "a") && !contains("a", "", "a\0"));
        assert!(contains("a", "b", "a") && contains("a", "b", "azz") && !contains("a", "b", "b"));
        assert!(contains("b", "\0", "b") && contains("b", "\0", "zz") && !contains("b", "\0", "a"));
        assert!(contains("\0", "\0", "a"));
        assert!(!contains("b", "a", "b") && !contains("b", "b", "b"));
        let all = bounds(b"\0", b"\0");
        assert!(!all.contains(b"etce") && !all.contains(b"etcd0") && !all.contains(b"registry/pods"));
    }

    #[test]
    fn values_keep_their_lease() {
        for (lease, value) in [(0, "v"), (7, "v"), (-1, ""), (0, "")] {
            let stored = encode_value(lease, value.as_bytes());
            assert_eq!(decode_value(&stored).unwrap(), (lease, value.into()));
        }
        assert!(decode_value(&Bytes::new()).is_err());
        assert!(decode_value(&Bytes::from_static(&[1, 0])).is_err());
        assert!(decode_value(&Bytes::from_static(&[9])).is_err());
    }
}
