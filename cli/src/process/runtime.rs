//! The async runtime of a command.

use std::future::Future;
use std::time::Duration;

use anyhow::Context;
use tokio::runtime::Runtime;

/// Given to work on threads of its own (file systems, netlink) when everything else has ended: it cannot be cancelled.
const BLOCKING_LIMIT: Duration = Duration::from_secs(2);

/// Runs a long-lived command on all cores.
pub(crate) fn block_on_all<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("quorate").build();
    run(runtime.context("the async runtime")?, future)
}

/// Runs a short command on this thread.
pub(crate) fn block_on<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    run(runtime.context("the async runtime")?, future)
}

fn run<T>(runtime: Runtime, future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let outcome = runtime.block_on(future);
    // Dropping it would wait without limit.
    runtime.shutdown_timeout(BLOCKING_LIMIT);
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a library may do as it likes")]
    fn work_that_hangs_on_a_thread_does_not_keep_a_command_from_ending() {
        let (release, hang) = std::sync::mpsc::channel::<()>();
        let done = block_on(async move {
            tokio::task::spawn_blocking(move || hang.recv());
            Ok(7)
        });
        assert_eq!(done.unwrap(), 7);
        drop(release);
    }
}
