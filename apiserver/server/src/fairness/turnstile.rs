//! Connections whose requests are being shed take turns to be read.
//!
//! A refusal costs processor time too. If all flooding connections were read at once, their requests would fill the run
//! queue, and each step of a commit or a heartbeat would wait behind them. With turns, one pass through the run queue holds a
//! few reads' worth of them however many connections flood. While the processors keep up, a turn comes at once.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Flooding connections that are read in one pass through the run queue.
const TURNS: usize = 2;

#[derive(Debug)]
pub(crate) struct Turnstile {
    turns: Semaphore,
    longest_wait: Mutex<Duration>,
}

impl Default for Turnstile {
    fn default() -> Self {
        Self { turns: Semaphore::new(TURNS), longest_wait: Mutex::default() }
    }
}

impl Turnstile {
    pub(crate) async fn enter(&self, clock: &Clock) -> Option<SemaphorePermit<'_>> {
        let start = clock.now();
        let turn = self.turns.acquire().await.ok();
        let mut longest = self.longest_wait.lock();
        *longest = (*longest).max(clock.now() - start);
        turn
    }

    /// Since the last call.
    pub(super) fn take_longest_wait(&self) -> Duration {
        std::mem::take(&mut self.longest_wait.lock())
    }
}
