//! The answers to streamed renewals carry the tag of what a probe would find. While it stays the same, a node sends none.

use std::time::Duration;

use http::{HeaderName, HeaderValue};
use parking_lot::Mutex;
use quorate_env::clock::Instant;

pub(super) const HEADER: HeaderName = HeaderName::from_static("quorate-probe-tag");
/// More than one period of renewals, and less than two.
const CONFIRMED_FOR: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Tag(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    probed: Option<Box<[u8]>>,
    confirmed_at: Option<Instant>,
}

impl Tag {
    pub(super) fn note_probe(&self, tag: Option<&HeaderValue>) {
        *self.0.lock() = State { probed: tag.map(|tag| tag.as_bytes().into()), confirmed_at: None };
    }

    pub(super) fn note_renewal(&self, answer: &[u8], now: Instant) {
        let mut state = self.0.lock();
        let is_same = state.probed.as_deref().is_some_and(|probed| answer.get(1..) == Some(probed));
        state.confirmed_at = is_same.then_some(now);
    }

    pub(super) fn is_confirmed(&self, now: Instant) -> bool {
        self.0.lock().confirmed_at.is_some_and(|at| now < at + CONFIRMED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_answer_with_the_probes_tag_confirms_it() {
        let (tag, now) = (Tag::default(), quorate_env::Clock::real().now());
        let after = |answer: &str| {
            tag.note_renewal(answer.as_bytes(), now);
            tag.is_confirmed(now)
        };
        assert_eq!(["+", "+a"].map(after), [false, false]);
        tag.note_probe(Some(&HeaderValue::from_static("a")));
        assert_eq!(["+a", "-", "+b", "~a"].map(after), [true, false, false, true]);
        assert!(!tag.is_confirmed(now + CONFIRMED_FOR));
    }
}
