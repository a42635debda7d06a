//! In a storm of deliveries each watch rests after it has sent, so that its next frame carries several events.
//!
//! A delivery costs two wake-ups and a frame whatever it carries. Without a storm nobody rests, and an event that finds its
//! watch idle is sent at once.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::clock::Instant;

/// A storm is so many deliveries of all watches …
const STORM: u32 = 256;
/// … within this time, which is also that of a rest.
pub(crate) const REST: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(crate) struct Pace(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    end: Option<Instant>,
    deliveries: u32,
    follows_storm: bool,
}

impl Pace {
    /// Counts a delivery; tells whether its watch is to rest.
    pub(crate) fn delivered(&self, now: Instant) -> bool {
        let mut window = self.0.lock();
        if window.end.is_none_or(|end| now >= end) {
            let follows_storm = window.deliveries >= STORM && window.end.is_some_and(|end| now < end + REST);
            *window = Window { end: Some(now + REST), deliveries: 0, follows_storm };
        }
        window.deliveries = window.deliveries.saturating_add(1);
        window.follows_storm || window.deliveries > STORM
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn watches_rest_in_a_storm_and_only_then() {
        let (pace, start) = (Pace::default(), quorate_env::Env::real().clock.now());
        let resting =
            |(window, count): (u32, u32)| (0..count).filter(|_| pace.delivered(start + REST * window)).count();
        assert_eq!([(0, 200), (1, 200), (2, 300), (3, 9), (4, 300), (7, 9)].map(resting), [0, 0, 44, 9, 44, 0]);
    }
}
