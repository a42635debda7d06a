//! Writes that contend for one thing take turns on each member: side by side, all but one would lose.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use tokio::sync::OwnedMutexGuard;

/// The leader's writes reach the log first, so with a queue it would win every race against the other members. After so many
/// turns in a row a member therefore pauses, for this part of the time that they took.
const IN_A_ROW: u32 = 16;
const PAUSE_PART: u32 = 4;
const MAX_PAUSE: std::time::Duration = std::time::Duration::from_millis(500);

#[derive(Debug)]
pub struct Streak {
    turns: u32,
    began: Instant,
}

/// A queue lives as long as a request is in it, so the seats of the server bound them.
#[derive(Debug, Default)]
pub struct KeyLocks(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<Streak>>>>);

impl KeyLocks {
    pub async fn take(&self, subject: &str, clock: &Clock) -> OwnedMutexGuard<Streak> {
        let mut streak = self.queue(subject, clock.now()).lock_owned().await;
        if streak.turns == IN_A_ROW {
            clock.sleep((clock.now().saturating_duration_since(streak.began) / PAUSE_PART).min(MAX_PAUSE)).await;
            *streak = Streak { turns: 0, began: clock.now() };
        }
        streak.turns += 1;
        streak
    }

    fn queue(&self, subject: &str, now: Instant) -> Arc<tokio::sync::Mutex<Streak>> {
        let mut queues = self.0.lock();
        queues.get(subject).and_then(Weak::upgrade).unwrap_or_else(|| {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let queue = Arc::new(tokio::sync::Mutex::new(Streak { turns: 0, began: now }));
            queues.insert(subject.to_owned(), Arc::downgrade(&queue));
            queue
        })
    }
}
