//! Standard error of this process. Once it logs, everything goes through the log queue: events, panics and the last error.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use quorate_env::Clock;
use quorate_terminal::log_queue::{LogQueue, StandardError};
use quorate_terminal::{answer, escape};
use serde_json::json;
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

use crate::flags::commands::LogFormat;

/// The process aborts right after an event of this target.
pub(super) const FATAL_TARGET: &str = "quorate_raft_store::fatal";

static QUEUE: OnceLock<Arc<LogQueue>> = OnceLock::new();

pub(super) fn start_queue(format: LogFormat) -> anyhow::Result<EventWriter> {
    let queue = LogQueue::start(StandardError, move |dropped| gap_notice(format, dropped));
    let queue = queue.context("starting the thread that writes the log")?;
    let queue = QUEUE.get_or_init(|| queue);

    register_metrics(prometheus::default_registry());
    Ok(EventWriter { queue, is_fatal: false })
}

pub(crate) fn register_metrics(registry: &prometheus::Registry) {
    if let Some(queue) = QUEUE.get() {
        let _registered_already = registry.register(Box::new(queue.dropped()));
    }
}

/// Call this before the process exits or replaces itself.
pub(crate) fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush();
    }
}

/// Reports the error with which the process exits.
pub(crate) fn failure(error: &(dyn Error + 'static), message: &str) -> ExitCode {
    if QUEUE.get().is_none() {
        return answer::failure(error, message);
    }
    write_and_flush(message);
    ExitCode::FAILURE
}

/// The default hook would wait for the reader without a bound, and would not escape the message.
pub(crate) fn install_panic_hook() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("<unnamed>");
        let backtrace = Backtrace::capture();

        write_and_flush(&match backtrace.status() {
            BacktraceStatus::Captured => format!("thread '{name}' {panic}\nstack backtrace:\n{backtrace}"),
            _ => format!("thread '{name}' {panic}\nnote: set RUST_BACKTRACE=1 for a backtrace"),
        });
    }));
}

fn write_and_flush(message: &str) {
    let Some(queue) = QUEUE.get() else { return answer::diagnostic(message) };
    queue.push(message);
    queue.flush();
}

/// Formatted here, since an event would join the back of the queue, or be filtered out.
fn gap_notice(format: LogFormat, dropped: u64) -> String {
    let timestamp = format!("{:.6}", Clock::real().wall());
    let target = module_path!();
    let message = "log lines were dropped because standard error did not accept them";

    match format {
        LogFormat::Text => format!("{timestamp}  WARN {target}: {message} dropped={dropped}"),
        LogFormat::Json => {
            json!({"timestamp": timestamp, "level": "WARN", "message": message, "dropped": dropped, "target": target})
                .to_string()
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct EventWriter {
    queue: &'static LogQueue,
    is_fatal: bool,
}

impl MakeWriter<'_> for EventWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self { queue: self.queue, is_fatal: event.target() == FATAL_TARGET }
    }
}

impl Write for EventWriter {
    /// The subscriber passes one whole event in each call.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.queue.push(&escape::line(String::from_utf8_lossy(event).trim_end_matches('\n')));
        if self.is_fatal {
            self.queue.flush();
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::sys::signal::{Signal, raise};

    use super::*;

    const ENDING: &str = "QUORATE_TEST_ENDING";

    /// Runs in a child process.
    fn log_and_die(ending: &str) {
        install_panic_hook();
        crate::process::logging::start("quorate::process=info", LogFormat::Text).unwrap();
        tracing::info!(name = %"a\n\u{1b}[2J", "before");

        match ending {
            "panic" => drop(std::panic::catch_unwind(|| panic!("the cause"))),
            _ => tracing::error!(target: FATAL_TARGET, "the cause"),
        }
        raise(Signal::SIGKILL).unwrap();
    }

    #[test]
    fn the_last_lines_precede_an_abort() {
        if let Ok(ending) = std::env::var(ENDING) {
            log_and_die(&ending);
        }

        for ending in ["panic", "fatal"] {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child.args(["process::stderr::tests::the_last_lines_precede_an_abort", "--exact"]).env(ENDING, ending);
            let log = String::from_utf8(child.env_remove("RUST_BACKTRACE").output().unwrap().stderr).unwrap();

            assert!(log.contains("before name=a\\n\\u001b[2J\n") && log.contains("the cause\n"), "{ending}: {log}");
        }
    }
}
