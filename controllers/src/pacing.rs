//! Merges the writes that only report progress, such as the counts in the status of a rollout.
//!
//! After a quiet time such a write is sent at once. It waits for one window if its key has just written, or if the same plan
//! does something that will outdate it. A plan always holds the whole state, so the next write includes what has waited.
//! The window is a multiple of the time that the key's writes took, so a busy control plane merges more.

use std::time::Duration;

use quorate_api::name::ObjectKey;
use quorate_env::Expiring;
use quorate_env::clock::Instant;

const WINDOW_FACTOR: u32 = 20;
const WINDOW_MIN: Duration = Duration::from_millis(100);
const WINDOW_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Pacing(Expiring<ObjectKey, Window>);

#[derive(Clone, Copy, Debug)]
struct Window {
    length: Duration,
    end: Instant,
    has_postponed: bool,
}

impl Pacing {
    /// Whether a report of progress is to wait.
    pub(crate) fn postpones(&mut self, key: &ObjectKey, has_other_actions: bool, now: Instant) -> bool {
        match self.window(key, now) {
            Some(window) if window.has_postponed => now < window.end,
            Some(window) => now < window.end || has_other_actions,
            None => has_other_actions,
        }
    }

    /// Notes a pass that has ended. `took` is the time of its actions, if it had any. Returns when what it postponed is due.
    pub(crate) fn passed(
        &mut self,
        key: &ObjectKey,
        took: Option<Duration>,
        has_postponed: bool,
        now: Instant,
    ) -> Option<Instant> {
        let before = self.window(key, now);
        let length = match took {
            Some(took) => (took * WINDOW_FACTOR).clamp(WINDOW_MIN, WINDOW_MAX),
            None if has_postponed => before.map_or(WINDOW_MIN, |window| window.length),
            None => before?.length,
        };

        // Later passes do not extend a wait, and one that does nothing opens no window.
        let stays = |window: &Window| if has_postponed { window.has_postponed } else { took.is_none() };
        let end = before.filter(stays).map_or(now + length, |window| window.end);
        self.0.entries(|window| window.is_live(now)).insert(key.clone(), Window { length, end, has_postponed });
        has_postponed.then_some(end)
    }

    fn window(&mut self, key: &ObjectKey, now: Instant) -> Option<Window> {
        self.0.entries(|window| window.is_live(now)).get(key).copied()
    }
}

impl Window {
    /// A key that has postponed a write gets another pass, which ends that.
    fn is_live(&self, now: Instant) -> bool {
        self.has_postponed || now < self.end + WINDOW_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For passes at these milliseconds, each with a report and with writes that take `took` ms: when a report is sent.
    fn sent(passes: impl IntoIterator<Item = u64>, took: u64, has_other_actions: bool) -> Vec<u64> {
        let key = ObjectKey::cluster("a");
        let start = quorate_env::Clock::real().now();
        let mut pacing = Pacing::default();

        let is_sent = |at: &u64| {
            let now = start + Duration::from_millis(*at);
            let waits = pacing.postpones(&key, has_other_actions, now);
            let took = (has_other_actions || !waits).then_some(Duration::from_millis(took));
            let due = pacing.passed(&key, took, waits, now);

            assert_eq!(due.is_some(), waits);
            assert!(due.is_none_or(|due| due > now && due <= now + WINDOW_MAX));
            !waits
        };
        passes.into_iter().filter(is_sent).collect()
    }

    #[test]
    fn a_report_after_a_quiet_time_does_not_wait() {
        assert_eq!(sent([0, 100, 5000], 1, false), [0, 100, 5000]);
    }

    #[test]
    fn a_stream_of_changes_is_reported_once_in_each_window() {
        assert_eq!(sent((0..300).step_by(20), 1, false), [0, 120, 240]);
        assert_eq!(sent((0..1000).step_by(20), 20, false), [0, 420, 840]);
        assert_eq!(sent((0..3000).step_by(20), 5000, false), [0, 1020, 2040]);
    }

    #[test]
    fn endless_other_work_does_not_starve_the_reports() {
        assert_eq!(sent((0..300).step_by(20), 1, true), [100, 220]);
    }
}
