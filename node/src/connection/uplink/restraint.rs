//! Limits the handshakes that a node starts because its crowded member is slow. Those of all nodes together would keep it slow.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Random;
use quorate_env::clock::Instant;

const WAIT_FIRST: Duration = Duration::from_secs(5);
/// For the member that the node is connected to.
pub(super) const OWN_WAIT_MAX: Duration = Duration::from_mins(2);
/// For the others, one of which a node must find before its Lease expires.
pub(super) const OTHERS_WAIT_MAX: Duration = Duration::from_secs(10);
const WAIT_JITTER: f64 = 0.5;
/// The wait starts over after this long without such a handshake.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(5);

#[derive(Debug)]
pub(super) struct Restraint {
    wait_max: Duration,
    last: Mutex<Option<Last>>,
}

#[derive(Debug)]
struct Last {
    at: Instant,
    wait: Duration,
    allowed_at: Instant,
}

impl Restraint {
    pub(super) fn new(wait_max: Duration) -> Self {
        Self { wait_max, last: Mutex::default() }
    }

    pub(super) fn allows(&self, now: Instant) -> bool {
        self.last.lock().as_ref().is_none_or(|last| last.allowed_at <= now)
    }

    pub(super) fn note_handshake(&self, now: Instant, random: &Random) {
        let mut last = self.last.lock();
        let recent = last.take().filter(|last| now < last.at + FORGOTTEN_AFTER);
        let wait = recent.map_or(WAIT_FIRST, |last| (last.wait * 2).min(self.wait_max));
        *last = Some(Last { at: now, wait, allowed_at: now + random.jitter(wait, WAIT_JITTER) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_handshake_is_free_and_further_ones_get_rarer_until_the_trouble_ends() {
        let (env, restraint) = (quorate_env::Env::real(), Restraint::new(OWN_WAIT_MAX));
        let mut now = env.clock.now();
        assert!(restraint.allows(now));
        for (wait, then) in [(5, 8), (10, 15), (20, 30), (40, 60), (80, 120), (120, 300), (5, 8)] {
            restraint.note_handshake(now, &env.random);
            let allowed = [wait - 1, then].map(|seconds| restraint.allows(now + Duration::from_secs(seconds)));
            assert_eq!(allowed, [false, true], "{wait}");
            now += Duration::from_secs(then);
        }
    }
}
