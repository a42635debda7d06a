//! A bounded queue between the threads that log and a reader that may stall.
//!
//! A full queue drops its oldest lines, because the newest explain an exit. The gap is then always in front of the
//! queue, so the writer can mark it in the right place.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::{Condvar, Mutex, MutexGuard};
use prometheus::IntCounter;

use crate::escape;

const CAPACITY_BYTES: usize = 4 << 20;
/// A flush waits this long for the whole queue, and as long again for its tail.
const FLUSH_WAIT: Duration = Duration::from_secs(1);
const TAIL_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub struct LogQueue {
    state: Mutex<State>,
    pushed: Condvar,
    progressed: Condvar,
    dropped: IntCounter,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<String>,
    bytes: usize,
    /// The sequence number of the newest line.
    last_pushed: u64,
    /// The sequence number of the last line whose write has returned.
    last_finished: u64,
    /// A flush has timed out, and no write has returned since.
    is_stalled: bool,
}

impl State {
    fn pop(&mut self) -> Option<String> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.len();
        Some(line)
    }
}

impl LogQueue {
    /// Starts the writer, which lives as long as the process. `gap_notice` formats the line that marks dropped lines.
    pub fn start(
        sink: impl Write + Send + 'static,
        gap_notice: impl Fn(u64) -> String + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        let help = "Log lines dropped because standard error was full, closed or failing.";
        let dropped = IntCounter::new("quorate_log_lines_dropped_total", help).map_err(io::Error::other)?;
        let queue =
            Arc::new(Self { state: Mutex::default(), pushed: Condvar::new(), progressed: Condvar::new(), dropped });

        let writer = Arc::clone(&queue);
        std::thread::Builder::new().name("stderr".into()).spawn(move || writer.write_forever(sink, gap_notice))?;
        Ok(queue)
    }

    pub fn dropped(&self) -> IntCounter {
        self.dropped.clone()
    }

    /// Queues `line` and a newline. Never waits for the reader.
    pub fn push(&self, line: &str) {
        let line = escape::text(line) + "\n";

        let mut state = self.state.lock();
        state.bytes += line.len();
        state.last_pushed += 1;
        state.lines.push_back(line);
        self.shrink(&mut state, CAPACITY_BYTES);
        self.pushed.notify_one();
    }

    /// Waits, within a bound, until the lines queued so far are written. A slow reader gets only the last ones.
    pub fn flush(&self) {
        let mut state = self.state.lock();
        let target = state.last_pushed;
        let is_pending = |state: &mut State| state.last_finished < target && !state.is_stalled;

        if self.progressed.wait_while_for(&mut state, is_pending, FLUSH_WAIT).timed_out() {
            self.shrink(&mut state, TAIL_BYTES);
            let timed_out = self.progressed.wait_while_for(&mut state, is_pending, FLUSH_WAIT).timed_out();
            state.is_stalled |= timed_out;
        }
    }

    fn shrink(&self, state: &mut State, max_bytes: usize) {
        while state.bytes > max_bytes && state.lines.len() > 1 {
            state.pop();
            self.dropped.inc();
        }
    }

    fn write_forever(&self, mut sink: impl Write, gap_notice: impl Fn(u64) -> String) {
        let mut reported = 0;
        let mut state = self.state.lock();
        loop {
            let Some(line) = state.pop() else {
                self.pushed.wait(&mut state);
                continue;
            };
            let sequence = state.last_pushed - state.lines.len() as u64;
            let dropped = self.dropped.get();

            // One write for each line, so that other writers of the same pipe do not split it.
            MutexGuard::unlocked(&mut state, || {
                if dropped > reported && sink.write_all((gap_notice(dropped - reported) + "\n").as_bytes()).is_ok() {
                    reported = dropped;
                }
                if sink.write_all(line.as_bytes()).is_err() {
                    self.dropped.inc();
                }
            });

            state.last_finished = sequence;
            state.is_stalled = false;
            self.progressed.notify_all();
        }
    }
}

/// Standard error as a sink. It waits even if another process has made the shared descriptor non-blocking.
#[derive(Debug)]
pub struct StandardError;

impl Write for StandardError {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let stderr = io::stderr();
        loop {
            match nix::unistd::write(&stderr, bytes) {
                Err(Errno::EAGAIN) => poll(&mut [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)], PollTimeout::NONE)?,
                written => return Ok(written?),
            };
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
