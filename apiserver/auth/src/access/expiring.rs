//! Answers that are good for a while, found by the digest of their question, which may be long or secret.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

const MAX_ENTRIES: usize = 16_384;

pub type Key = [u8; 32];

pub fn key(question: &str) -> Key {
    Sha256::digest(question).into()
}

#[derive(Debug)]
pub struct Expiring<T>(RwLock<BTreeMap<Key, (Instant, T)>>);

impl<T> Default for Expiring<T> {
    fn default() -> Self {
        Self(RwLock::default())
    }
}

impl<T: Clone> Expiring<T> {
    pub fn get(&self, key: &Key, now: Instant) -> Option<T> {
        self.0.read().get(key).filter(|(until, _)| now < *until).map(|(_, answer)| answer.clone())
    }

    /// When it is full, the neighbour makes room: by digest, that is any.
    pub fn put(&self, key: Key, answer: T, until: Instant) {
        let mut entries = self.0.write();
        if entries.len() >= MAX_ENTRIES
            && let Some(neighbour) = entries.range(key..).chain(entries.iter()).map(|(key, _)| *key).next()
        {
            entries.remove(&neighbour);
        }
        entries.insert(key, (until, answer));
    }
}
