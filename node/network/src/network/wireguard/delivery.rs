//! Tells when every peer must have received this node's next key. Pure.
//!
//! A peer whose agent is down or cut off from the API learns of no key, while its pods may well be serving. It stays Ready
//! for a grace period, so the key counts as delivered only once all peers have been Ready for longer than that.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::plan::Peer;

/// Longer than a silent node stays Ready. A key's lifetime of less than twice this shortens it.
const WAIT: Duration = Duration::from_secs(90);
const WAIT_MIN: Duration = Duration::from_secs(5);
/// A node that has been NotReady for this long no longer holds rotations up.
const ABSENCE_MAX: Duration = Duration::from_hours(24);

#[derive(Debug, Default)]
pub(super) struct Delivery {
    /// Since when each peer has been NotReady.
    absent: BTreeMap<String, Instant>,
    /// Since when the API has shown the keys to all peers, and none has been absent.
    offered_since: Option<Instant>,
}

impl Delivery {
    /// `is_offered` says that the API has passed the node's present keys on. Returns whether no peer is absent.
    pub(super) fn observe(&mut self, peers: &[Peer], is_offered: bool, now: Instant) -> bool {
        let absent = peers.iter().filter(|peer| !peer.is_ready && !peer.keys.is_empty());
        self.absent =
            absent.map(|peer| (peer.name.clone(), self.absent.get(&peer.name).copied().unwrap_or(now))).collect();
        let all_listen = self.absent.values().all(|since| now >= *since + ABSENCE_MAX);
        self.offered_since = (is_offered && all_listen).then(|| self.offered_since.unwrap_or(now));
        all_listen
    }

    pub(super) fn is_complete(&self, lifetime: Duration, now: Instant) -> bool {
        self.offered_since.is_some_and(|since| now >= since + (lifetime / 2).clamp(WAIT_MIN, WAIT))
    }

    /// The node's keys have changed.
    pub(super) fn restart(&mut self) {
        self.offered_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::super::key::PublicKey;
    use super::*;

    #[test]
    fn a_peer_that_goes_silent_holds_the_key_back_for_up_to_a_day() {
        let (start, mut delivery) = (quorate_env::Clock::real().now(), Delivery::default());
        let mut is_complete = |seconds, is_ready| {
            let (keys, address) = (vec![PublicKey([1; 32])], [10, 244, 1, 1].into());
            let peer = Peer { name: "n1".into(), keys, endpoint: None, ranges: Vec::new(), address, is_ready };
            let now = start + Duration::from_secs(seconds);
            delivery.observe(&[peer], true, now);
            delivery.is_complete(super::super::DEFAULT_KEY_LIFETIME, now)
        };
        let steps = [(0, true), (50, true), (51, false), (5000, false), (5001, true), (5090, true), (5091, true)];
        assert_eq!(
            steps.map(|(at, is_ready)| is_complete(at, is_ready)),
            [false, false, false, false, false, false, true]
        );
        assert_eq!([6000, 92_399, 92_400, 92_490].map(|at| is_complete(at, false)), [false, false, false, true]);
    }
}
