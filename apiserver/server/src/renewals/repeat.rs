//! What each node's last renewal asked for and stored. If the next asks for the same, only two times change in those bytes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_apiserver_storage::Stored;
use quorate_env::clock::Instant;

/// More than one period of renewals and less than two: a node that has renewed elsewhere would fail its batch.
const LIFETIME: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct Memory(Mutex<Leases>);

#[derive(Debug, Default)]
struct Leases {
    all: BTreeMap<Box<str>, Option<Last>>,
    /// When the expired ones, such as those of deleted nodes, were last removed.
    swept: Option<Instant>,
}

#[derive(Debug)]
struct Last {
    /// The request without its time.
    request: Box<str>,
    stored: Stored,
    at: Instant,
}

impl Memory {
    /// What the same request has stored last. It is forgotten until [`Self::put`].
    pub(crate) fn take(&self, lease: &str, request: &str, now: Instant) -> Option<Stored> {
        let last = self.0.lock().all.get_mut(lease)?.take()?;
        (*last.request == *request && now < last.at + LIFETIME).then_some(last.stored)
    }

    pub(crate) fn put(&self, lease: &str, request: &str, stored: Stored, at: Instant) {
        let last = Some(Last { request: request.into(), stored, at });
        let Leases { all, swept } = &mut *self.0.lock();
        if let Some(slot) = all.get_mut(lease) {
            *slot = last;
            return;
        }

        if swept.is_none_or(|swept| at >= swept + LIFETIME) {
            all.retain(|_, last| last.as_ref().is_some_and(|last| at < last.at + LIFETIME));
            *swept = Some(at);
        }
        all.insert(lease.into(), last);
    }
}

/// The stored bytes with another `renewTime`, and another time of the only field manager. `None` unless both keep their length.
pub(crate) fn with_times(stored: &Stored, renewed: &str, managed: &str) -> Option<Bytes> {
    let mut value = stored.value().to_vec();
    // Keys are sorted and quotes within text are escaped, so no label or annotation has the last match.
    let mut replace = |before: &[u8], time: &str| {
        let start = memchr::memmem::rfind(&value, before)? + before.len();
        let (end, old) = value.get_mut(start..=start + time.len())?.split_last_mut()?;
        let has_changed = old != time.as_bytes();
        (*end == b'"').then(|| old.copy_from_slice(time.as_bytes())).map(|()| has_changed)
    };
    replace(br#""operation":"Update","time":""#, managed)?;
    replace(br#""renewTime":""#, renewed)?.then(|| value.into())
}
