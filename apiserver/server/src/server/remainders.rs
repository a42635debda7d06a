//! How many objects the paged lists under way have left. To count them for each page would make a list cost the square of
//! its length; a snapshot does not change, so the count of the first page serves all.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_raft_store::Scan;

/// A list that was forgotten, or comes from another member, is counted again.
const MAX_LISTS: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Remainders(Mutex<VecDeque<(Scan, u64)>>);

impl Remainders {
    pub(crate) fn take(&self, rest: &Scan) -> Option<u64> {
        let mut lists = self.0.lock();
        let index = lists.iter().rposition(|(own, _)| own == rest)?;
        lists.remove(index).map(|(_, count)| count)
    }

    pub(crate) fn note(&self, rest: Scan, count: u64) {
        let mut lists = self.0.lock();
        if lists.len() == MAX_LISTS {
            lists.pop_front();
        }
        lists.push_back((rest, count));
    }
}
