//! How bad a link is, and what that means for one frame.

use std::time::Duration;

use quorate_env::Random;

/// What befalls frames between members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    pub delay: Duration,
    /// Up to so much more, drawn for each frame by itself: later ones overtake earlier ones.
    pub jitter: Duration,
    /// Of a thousand frames so many are lost.
    pub lost: u64,
    /// Of a thousand frames so many come twice.
    pub doubled: u64,
}

impl Link {
    /// When each copy of a frame arrives, counted from now: none, one or two.
    pub fn arrivals(&self, random: &Random) -> Vec<Duration> {
        let happens = |of_thousand: u64| random.below(1000) < of_thousand;
        if happens(self.lost) {
            return Vec::new();
        }
        let copies = if happens(self.doubled) { 2 } else { 1 };
        (0..copies).map(|_| self.delay + self.drawn(random)).collect()
    }

    fn drawn(&self, random: &Random) -> Duration {
        Duration::from_micros(random.below(u64::try_from(self.jitter.as_micros()).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_meet_what_the_link_says() {
        let random = Random::seeded(1);
        let milli = Duration::from_millis;
        assert_eq!(Link::default().arrivals(&random), [Duration::ZERO]);
        let slow = Link { delay: milli(10), jitter: milli(5), ..Link::default() };
        let times: Vec<Duration> = (0..1000).flat_map(|_| slow.arrivals(&random)).collect();
        assert!(times.iter().all(|time| (milli(10)..milli(15)).contains(time)));
        assert!(times.windows(2).any(|pair| pair[1] < pair[0]), "some overtake");
        let bad = Link { lost: 100, doubled: 50, ..Link::default() };
        let copies: Vec<usize> = (0..10_000).map(|_| bad.arrivals(&random).len()).collect();
        let count = |wanted| copies.iter().filter(|copies| **copies == wanted).count();
        assert!((900..1100).contains(&count(0)) && (380..520).contains(&count(2)), "{} {}", count(0), count(2));
    }
}
