//! Shares a limited number of slots among clients.
//!
//! A client gets a quarter of what the others have left, so several greedy clients together still leave slots free.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

const SHARE: usize = 4;

#[derive(Debug)]
pub(super) struct Slots(Arc<Mutex<Usage>>);

#[derive(Debug)]
struct Usage {
    free: usize,
    held: BTreeMap<IpAddr, usize>,
}

/// Released when it is dropped.
pub(super) struct Slot {
    usage: Arc<Mutex<Usage>>,
    client: IpAddr,
}

impl Slots {
    pub(super) fn new(total: usize) -> Self {
        Self(Arc::new(Mutex::new(Usage { free: total, held: BTreeMap::new() })))
    }

    pub(super) fn acquire(&self, client: IpAddr) -> Option<Slot> {
        let mut usage = self.0.lock();
        let held = usage.held.get(&client).copied().unwrap_or(0);
        if held * SHARE >= held + usage.free {
            return None;
        }

        usage.free -= 1;
        usage.held.insert(client, held + 1);
        Some(Slot { usage: Arc::clone(&self.0), client })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut usage = self.usage.lock();
        usage.free += 1;
        if let Some(held @ 2..) = usage.held.remove(&self.client) {
            usage.held.insert(self.client, held - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_clients_leave_slots_for_the_next() {
        let slots = Slots::new(1024);
        let take_all = |last| std::iter::from_fn(|| slots.acquire([10, 244, 0, last].into())).collect::<Vec<_>>();

        let held = [1, 2, 3, 4, 5, 6].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [256, 192, 144, 108, 81, 61]);

        drop(held);
        assert!(slots.0.lock().held.is_empty());
        assert_eq!(take_all(6).len(), 256);
    }
}
