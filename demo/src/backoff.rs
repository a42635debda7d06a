//! Waiting for a condition whose probe starts a client.
//!
//! One kubectl costs about as much CPU as the pause of [`await_until`] lasts, so a long wait would take most of a core
//! from the servers that it waits for, and from other tests. Whatever measures a time keeps using [`await_until`].

use std::time::{Duration, Instant};

use anyhow::Result;

use quorate_lab::await_until::await_until;

/// Short enough to see a state that lasts for a second.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// As [`await_until`], with pauses that grow while it waits.
pub fn await_with_backoff<T>(
    what: &str,
    deadline: Duration,
    mut probe: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let began = Instant::now();

    await_until(what, deadline, || {
        std::thread::sleep(pause_after(began.elapsed()));
        probe()
    })
}

fn pause_after(waited: Duration) -> Duration {
    (waited / 3).min(LONGEST_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_probe_is_immediate_and_pauses_are_bounded() {
        let pauses = [0, 300, 1500, 60_000].map(|waited| pause_after(Duration::from_millis(waited)).as_millis());

        assert_eq!(pauses, [0, 100, 500, 500]);
    }
}
