//! Flushes the state after so many bytes of log, so that a restart replays little, and cuts the log behind that.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_env::Clock;

use crate::cluster::members::Members;
use crate::disk::space_guard::{Room, Space};
use crate::raft::Raft;
use crate::raft::log::Writer;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// While space is short, the log is cut after so many looks, however short it is.
const SHORT_LOOKS: u32 = 4;
/// An archive that is behind is waited for until the log goes back so many checkpoints: then it gets a gap.
const PATIENCE: usize = 8;

/// See the module.
pub(crate) struct Checkpoints {
    pub(crate) raft: Raft,
    pub(crate) writer: Writer,
    pub(crate) every_bytes: u64,
    pub(crate) members: Arc<Members>,
    /// This member archives the log when it leads.
    pub(crate) archives: bool,
    /// See `Store::hold_log`.
    pub(crate) held: Arc<Mutex<Option<u64>>>,
    pub(crate) room: Arc<Room>,
    pub(crate) clock: Clock,
}

impl Checkpoints {
    /// The last entry that is applied, and the last that is cut.
    fn reached(&self) -> (u64, u64) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.last_applied.map_or(0, |last| last.index), metrics.purged.map_or(0, |last| last.index))
    }

    pub(crate) async fn run(self) {
        let mut made = Made::default();
        let mut looks = 0;
        loop {
            self.clock.sleep(LOOK_EVERY).await;
            looks += 1;
            let (applied, gone) = self.reached();
            let (space, due) = (self.room.space(), self.writer.bytes() >= self.every_bytes);
            if !due && (space == Space::Ample || looks < SHORT_LOOKS || gone >= applied) {
                continue;
            }
            looks = 0;
            self.writer.reset_bytes();
            let archived = Some(self.members.archived()).filter(|archived| *archived > 0 || self.archives);
            let held = self.held.lock().filter(|_| space == Space::Ample);
            let cut = made.cut_through(archived.into_iter().chain(held).min());
            made.push(applied, due || space == Space::Nothing);
            let trigger = self.raft.trigger();
            if trigger.snapshot().await.is_err() || cut > 0 && trigger.purge_log(cut).await.is_err() {
                return;
            }
        }
    }
}

/// The last entries of the latest checkpoints.
#[derive(Debug, Default)]
struct Made {
    latest: u64,
    /// Of those that count against the patience with an archive, the oldest one first. Those that are made because space is
    /// short do not: they follow each other within seconds. Where there is none at all, deletes come before the archive.
    counted: VecDeque<u64>,
}

impl Made {
    fn push(&mut self, applied: u64, counts: bool) {
        self.latest = applied;
        if counts {
            self.counted.push_back(applied);
        }
        if self.counted.len() > PATIENCE {
            self.counted.pop_front();
        }
    }

    /// The last entry that may go. What lies behind the checkpoint before stays, so that a member that was away shortly needs
    /// no checkpoint; and what lies behind `archived`, if the log is archived at all.
    fn cut_through(&self, archived: Option<u64>) -> u64 {
        let archived = archived.map_or(self.latest, |archived| archived.saturating_sub(1));
        let oldest = self.counted.front().copied().filter(|_| self.counted.len() == PATIENCE).unwrap_or_default();
        self.latest.min(archived).max(oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(checkpoints: impl IntoIterator<Item = u64>, count: bool) -> Made {
        let mut made = Made::default();
        checkpoints.into_iter().for_each(|applied| made.push(applied, count));
        made
    }

    #[test]
    fn the_log_is_kept_for_its_archive_but_not_for_ever() {
        let few = made([10, 20, 30], true);
        assert_eq!(Made::default().cut_through(None), 0);
        assert_eq!(few.cut_through(None), 30);
        assert_eq!([0, 15, 99].map(|archived| few.cut_through(Some(archived))), [0, 14, 30]);
        let many = made((1..=8).map(|number| number * 10), true);
        assert_eq!([0, 15, 99].map(|archived| many.cut_through(Some(archived))), [10, 14, 80]);
    }

    #[test]
    fn checkpoints_for_want_of_room_cost_the_archive_nothing() {
        let short = made((1..=100).map(|number| number * 10), false);
        assert_eq!([0, 15, 9_999].map(|archived| short.cut_through(Some(archived))), [0, 14, 1_000]);
        assert_eq!(short.cut_through(None), 1_000);
    }
}
