//! Counts what each client holds of something that all share.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Has entries only for clients that hold something. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct Shares(Arc<Mutex<BTreeMap<String, usize>>>);

/// One unit, until it is dropped.
#[derive(Debug)]
pub struct Share {
    shares: Shares,
    client: String,
}

impl Shares {
    /// `None` if the client has `limit` units already.
    pub fn take(&self, client: String, limit: usize) -> Option<Share> {
        let mut counts = self.0.lock();
        let held = counts.get(&client).copied().unwrap_or_default();
        if held >= limit {
            return None;
        }

        counts.insert(client.clone(), held + 1);
        Some(Share { shares: self.clone(), client })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut counts = self.shares.0.lock();
        match counts.get_mut(&self.client) {
            Some(held) if *held > 1 => *held -= 1,
            _ => drop(counts.remove(&self.client)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_at_its_limit_leaves_the_others_theirs() {
        let shares = Shares::default();
        let take = |client: &str| shares.take(client.to_owned(), 2);
        let first = take("a").unwrap();
        let second = take("a").unwrap();
        assert!(take("a").is_none());
        assert!(take("b").is_some());

        drop(first);
        assert!(take("a").is_some());

        drop(second);
        assert!(shares.0.lock().is_empty());
    }
}
