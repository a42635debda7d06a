//! Measures how long rules take to write, and how long a change of endpoints takes to reach the kernel.

use jiff::Timestamp;
use quorate_env::Clock;
use quorate_env::clock::Instant;

use crate::instruments::PROXY;

/// While rules cannot be written, further changes are not measured.
const PENDING_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct Timing {
    /// An earlier trigger would measure how long the agent was down, or how old a relabelled slice is.
    started: Timestamp,
    pending: Vec<Timestamp>,
}

impl Timing {
    pub(crate) fn new(clock: &Clock) -> Self {
        Self { started: clock.wall(), pending: Vec::new() }
    }

    pub(crate) fn received(&mut self, triggered: Option<Timestamp>) {
        if self.pending.len() < PENDING_MAX {
            self.pending.extend(triggered.filter(|triggered| *triggered >= self.started));
        }
    }

    /// Everything received is in force, by a transaction that `began` then.
    pub(crate) fn written(&mut self, began: Instant, clock: &Clock) {
        let now = clock.wall();
        PROXY.sync.observe((clock.now() - began).as_secs_f64());
        PROXY.last_sync.set(now.as_second());
        for triggered in self.pending.drain(..) {
            // The leader's clock may be ahead.
            PROXY.programming.observe(now.duration_since(triggered).as_secs_f64().max(0.0));
        }
    }
}
