//! Says what a run is busy with whenever it has printed nothing for a while.

use std::fmt::Display;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;

use crate::world::say;

const MAX_SILENCE: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(250);

/// There is one standard output, so these belong to the process.
static ACTIVITY: Mutex<String> = Mutex::new(String::new());
static LAST_LINE: Mutex<Option<Instant>> = Mutex::new(None);

/// `activity` continues the word "still".
pub(crate) fn doing(activity: impl Display) {
    *ACTIVITY.lock() = activity.to_string();
}

pub(crate) fn note_line() {
    *LAST_LINE.lock() = Some(Clock::real().now());
}

/// Beats until it is dropped.
pub(crate) struct Heartbeat(Option<(Sender<()>, JoinHandle<()>)>);

impl Heartbeat {
    pub(crate) fn start(activity: &str) -> Self {
        doing(activity);
        note_line();

        let (running, dropped) = channel();
        let thread = std::thread::spawn(move || {
            while dropped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                let is_due = LAST_LINE.lock().is_some_and(|last| Clock::real().now() >= last + MAX_SILENCE);
                if is_due {
                    let activity = ACTIVITY.lock().clone();
                    say(format_args!("{:10}still {activity}", ""));
                }
            }
        });
        Self(Some((running, thread)))
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            let _panicked = thread.join();
        }
    }
}
