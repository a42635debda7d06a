//! Keeps processes stopped: also those that appear while the fault lasts.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use quorate_lab::await_until::await_uninterrupted;

use super::Injection;
use super::process::{SIGNAL_DEADLINE, signal};

const PERIOD: Duration = Duration::from_millis(250);

#[derive(PartialEq, Eq)]
enum State {
    Running,
    Stopped,
    /// Gone, dying, or blocked in the kernel, as a parent is that waits for a stopped child of vfork.
    Other,
}

#[derive(Default)]
struct Frozen {
    signalled: BTreeSet<i32>,
    seen_stopped: BTreeSet<i32>,
}

/// SIGSTOP for whatever `list` returns, and SIGCONT when it no longer does or the fault ends.
pub(super) fn hold(injection: &Injection<'_>, mut list: impl FnMut() -> Result<Vec<i32>>) -> Result<String> {
    let mut frozen = Frozen::default();
    let count = await_uninterrupted("every process to stop", SIGNAL_DEADLINE, || {
        let is_still = frozen.update(&list()?)?;
        Ok(Some(frozen.seen_stopped.len()).filter(|count| is_still && *count > 0))
    })?;

    injection.hold_verified(PERIOD, || frozen.update(&list()?).map(drop))?;
    Ok(format!("processes seen stopped by SIGSTOP: {count}"))
}

impl Frozen {
    /// Returns whether none of them runs.
    fn update(&mut self, processes: &[i32]) -> Result<bool> {
        let released: Vec<i32> = self.signalled.iter().copied().filter(|pid| !processes.contains(pid)).collect();
        signal(&released, Signal::SIGCONT);
        self.signalled = processes.iter().copied().collect();
        self.seen_stopped.retain(|pid| processes.contains(pid));

        let pending: Vec<i32> = self.signalled.difference(&self.seen_stopped).copied().collect();
        signal(&pending, Signal::SIGSTOP);

        let mut is_still = true;
        for pid in processes {
            match state(*pid) {
                State::Stopped => self.seen_stopped.extend([*pid]),
                State::Running => {
                    ensure!(!self.seen_stopped.contains(pid), "process {pid} was continued, as by another pause's end");
                    is_still = false;
                }
                State::Other => {}
            }
        }

        Ok(is_still)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        signal(&self.signalled.iter().copied().collect::<Vec<_>>(), Signal::SIGCONT);
    }
}

fn state(pid: i32) -> State {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();

    // A killed process runs once more, to exit.
    let pending = u64::from_str_radix(field("ShdPnd:"), 16).unwrap_or_default();
    let is_killed = pending & (1 << (Signal::SIGKILL as u32 - 1)) != 0;

    match field("State:").chars().next() {
        Some('T') => State::Stopped,
        Some('R' | 'S') if !is_killed => State::Running,
        _ => State::Other,
    }
}
