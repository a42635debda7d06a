//! What a request will cost, judged by what those like it were measured to cost.

use std::cell::Cell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use quorate_env::Clock;
use quorate_env::clock::Instant;

use crate::request::Head;

/// Kinds of request that are remembered; one whose slot another has taken is measured anew.
const SLOTS: u32 = 4096;
/// No request is cheaper, so that a flood of trivial ones is charged too.
const LEAST: Duration = Duration::from_micros(50);
/// Decoding and judging a body, for each byte: what is known of a large request before one like it was measured.
const BODY_NANOS_PER_BYTE: u64 = 20;
/// Each so much of cost takes one more seat, and from here on a request takes turns on the processors.
pub(super) const HEAVY: Duration = Duration::from_millis(5);
/// Far below [`HEAVY`], and above the time of most polls.
const RESOLUTION: Duration = Duration::from_micros(500);
const MAX_SEATS: u32 = 20;
/// A measurement moves the average by one part in so many: a thread that was preempted once makes nobody heavy.
const INERTIA: u64 = 8;

pub(super) fn seats(cost: Duration) -> u32 {
    u32::try_from(1 + cost.as_micros() / HEAVY.as_micros()).unwrap_or(MAX_SEATS).min(MAX_SEATS)
}

pub(super) fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

thread_local! {
    /// The thread's processor time, and when it was read.
    static LAST_READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// Times one poll. On a busy machine the thread is preempted in most polls that wake another, and by the clock alone every
/// heartbeat would look heavy. To read the processor time is a system call, so a preempted poll may be charged up to
/// [`RESOLUTION`] too much.
pub(super) struct Stopwatch {
    started: Instant,
    processor: Option<Duration>,
}

impl Stopwatch {
    pub(super) fn start(clock: &Clock) -> Self {
        let started = clock.now();
        let recent = LAST_READING.get().filter(|(at, _)| (*at..*at + RESOLUTION).contains(&started));
        let reading = recent.or_else(|| Some((started, thread_time()?)));
        LAST_READING.set(reading);

        Self { started, processor: reading.map(|(_, used)| used) }
    }

    /// Never more than `clock` shows, which keeps simulations deterministic.
    pub(super) fn busy(&self, clock: &Clock) -> Duration {
        let elapsed = clock.now() - self.started;
        let before = self.processor.filter(|_| elapsed > RESOLUTION);
        let used = before.and_then(|before| thread_time()?.checked_sub(before));

        used.map_or(elapsed, |used| used.min(elapsed))
    }
}

fn thread_time() -> Option<Duration> {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).ok().map(Duration::from)
}

/// Equal for requests of one flow that are expected to cost the same.
#[derive(Clone, Copy, Debug)]
pub(super) struct Likeness(u32);

impl Likeness {
    pub(super) fn of(flow: u64, head: &Head<'_>) -> Self {
        let info = head.info;
        let narrowed = [!info.namespace.is_empty(), head.query.has("limit"), head.query.has("fieldSelector")];
        let narrowed = (narrowed, head.query.has("sendInitialEvents"));
        Self((hash((flow, info.action.as_str(), &info.resource, &info.subresource, narrowed)) >> 32) as u32)
    }
}

/// Moving averages. A slot holds a likeness in its upper half and microseconds in its lower.
#[derive(Debug)]
pub(super) struct Costs(Box<[AtomicU64]>);

impl Default for Costs {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Costs {
    fn slot(&self, likeness: Likeness) -> &AtomicU64 {
        &self.0[(likeness.0 % SLOTS) as usize]
    }

    fn micros(&self, likeness: Likeness) -> u64 {
        let slot = self.slot(likeness).load(Ordering::Relaxed);
        if slot >> 32 == u64::from(likeness.0) { slot & u64::from(u32::MAX) } else { 0 }
    }

    pub(super) fn expected(&self, likeness: Likeness, body_bytes: usize) -> Duration {
        let body =
            Duration::from_nanos(body_bytes.min(quorate_api::codec::MAX_BODY_BYTES) as u64 * BODY_NANOS_PER_BYTE);
        Duration::from_micros(self.micros(likeness)).max(body).max(LEAST)
    }

    /// Of two measurements at the same moment one may be lost.
    pub(super) fn record(&self, likeness: Likeness, cost: Duration) {
        let measured = u64::from(u32::try_from(cost.as_micros()).unwrap_or(u32::MAX));
        let average = (self.micros(likeness) * (INERTIA - 1) + measured) / INERTIA;
        self.slot(likeness).store(u64::from(likeness.0) << 32 | average, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_off_the_processor_is_no_cost() {
        let clock = Clock::real();
        let stopwatch = Stopwatch::start(&clock);
        assert_eq!(stopwatch.busy(&clock), Duration::ZERO);
        clock.sleep(Duration::from_secs(3600)).await;
        assert!(stopwatch.busy(&clock) < Duration::from_secs(60));
    }

    #[test]
    fn seats_follow_what_was_measured() {
        let (costs, list, neighbour) = (Costs::default(), Likeness(7), Likeness(7 + SLOTS));
        let after = |times, millis| {
            (0..times).for_each(|_| costs.record(list, Duration::from_millis(millis)));
            (seats(costs.expected(list, 0)), seats(costs.expected(neighbour, 0)))
        };
        assert_eq!([after(0, 0), after(1, 82), after(50, 82), after(1, 9000)], [(1, 1), (3, 1), (17, 1), (20, 1)]);
        assert_eq!(after(100, 1), (1, 1));
        assert_eq!([1 << 10, 1 << 20, usize::MAX].map(|bytes| seats(costs.expected(list, bytes))), [1, 5, 13]);
    }
}
