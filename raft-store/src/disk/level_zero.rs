//! Lifts RocksDB's limits on the files of level 0 while their compaction fails.
//!
//! A flush that would reach the limit waits inside RocksDB for a compaction. If that does not fit on the disk, the flush would
//! hold its thread until space is freed, and with it the check of free space and a shutdown.

use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

/// More files than a disk holds.
pub(super) const NO_LIMIT: i32 = 1 << 30;
/// RocksDB tries a failed compaction again every second.
const POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    /// RocksDB's count of background errors at the last check.
    errors: u64,
    are_lifted: bool,
}

impl Limits {
    /// Returns whether the limits have changed. `is_crowded` reports whether one more file would slow writes down.
    pub(super) fn update(&mut self, errors: u64, is_crowded: impl FnOnce() -> bool) -> bool {
        let has_failed = std::mem::replace(&mut self.errors, errors) < errors;
        let wanted = (self.are_lifted || has_failed) && is_crowded();
        std::mem::replace(&mut self.are_lifted, wanted) != wanted
    }

    pub(super) fn of(self, files: i32) -> i32 {
        if self.are_lifted { NO_LIMIT } else { files }
    }
}

/// Calls `check` regularly from another thread for as long as `flush` runs.
pub(super) fn watching<T>(check: impl Fn() + Send, flush: impl FnOnce() -> T) -> std::io::Result<T> {
    std::thread::scope(|scope| {
        let (_running, ended) = sync_channel::<()>(0);
        std::thread::Builder::new().name("store-flush".to_owned()).spawn_scoped(scope, move || {
            while ended.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                check();
            }
        })?;
        Ok(flush())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_lifted_from_a_failure_in_a_crowded_level_until_it_is_compacted() {
        let mut limits = Limits::default();
        let checks = [(0, true), (1, false), (1, true), (2, true), (2, true), (2, false)];
        let seen = checks.map(|(errors, is_crowded)| (limits.update(errors, || is_crowded), limits.of(20)));
        assert_eq!(seen, [(false, 20), (false, 20), (false, 20), (true, NO_LIMIT), (false, NO_LIMIT), (true, 20)]);
    }
}
