//! A piece of an answer in the making.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::memory::{Charge, attach};

/// Shorter shared bytes are copied: many small slices would cost more than what sharing them saves.
pub(crate) const SHARED_BYTES: usize = 16 << 10;

/// Bytes of one answer, and between them bytes that it shares with others.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    closed: Vec<Bytes>,
    closed_bytes: usize,
    /// So many of `closed` carry a charge.
    charged: usize,
    /// The end, to be written on.
    pub(crate) own: Vec<u8>,
}

impl Chunk {
    pub(crate) fn len(&self) -> usize {
        self.closed_bytes + self.own.len()
    }

    pub(crate) fn push(&mut self, shared: Bytes) {
        if shared.len() < SHARED_BYTES {
            self.own.extend_from_slice(&shared);
        } else {
            self.end_slice();
            self.closed_bytes += shared.len();
            self.closed.push(shared);
        }
    }

    /// What comes next is in a slice of its own.
    pub(crate) fn end_slice(&mut self) {
        let mut own = std::mem::take(&mut self.own);
        if own.is_empty() {
            return;
        }
        if own.len() < own.capacity() / 2 {
            own.shrink_to_fit();
        }
        self.closed_bytes += own.len();
        self.closed.push(own.into());
    }

    /// Makes `charge` that of the bytes that have none yet, until they have been sent. It then no longer upgrades.
    pub(crate) fn charge(&mut self, mut charge: Charge) -> Weak<Charge> {
        self.end_slice();
        let fresh = std::mem::replace(&mut self.charged, self.closed.len());
        charge.resize(self.closed[fresh..].iter().map(Bytes::len).sum());
        let charge = Arc::new(charge);
        for slice in &mut self.closed[fresh..] {
            *slice = attach(std::mem::take(slice), Arc::clone(&charge));
        }
        Arc::downgrade(&charge)
    }

    pub(crate) fn take(&mut self) -> Vec<Bytes> {
        self.end_slice();
        std::mem::take(self).closed
    }
}
