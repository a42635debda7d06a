//! SIGHUP. Log rotation sends it, and systemd does not restart a service that dies of it, so a server keeps running.
//! A server that logs to a terminal has lost that terminal, and shuts down in order.

use std::io::IsTerminal;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::signal::unix::{SignalKind, signal};

/// Call this within the runtime. The handler stays installed after the task has ended.
#[expect(clippy::disallowed_methods, reason = "signals are the process's own, no scope outlives them")]
pub(crate) fn handle() -> std::io::Result<()> {
    // After a hangup, the descriptor no longer counts as a terminal.
    let is_interactive = std::io::stderr().is_terminal();
    let mut hangups = signal(SignalKind::hangup())?;

    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            if is_interactive {
                // Only once: shell and kernel both send SIGHUP, and a second SIGTERM would cut the shutdown short.
                let _always_permitted = kill(Pid::this(), Signal::SIGTERM);
                return;
            }
            tracing::info!("SIGHUP is ignored; restart the process to change its flags");
        }
    });
    Ok(())
}
