//! One file per command; they only call the crates.

pub(crate) mod balancer;
pub(crate) mod cni;
pub(crate) mod completion;
pub(crate) mod console;
pub(crate) mod doctor;
pub(crate) mod federation;
pub(crate) mod install;
pub(crate) mod kubeconfig;
pub(crate) mod member;
pub(crate) mod node;
pub(crate) mod pki;
pub(crate) mod recover;
pub(crate) mod reschedule;
pub(crate) mod reset;
pub(crate) mod server;
pub(crate) mod simulated_nodes;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod token;
pub(crate) mod up;
pub(crate) mod why;
pub(crate) mod witness;

use std::fmt::Write;
use std::future::Future;
use std::time::Duration;

use anyhow::Context;
pub(crate) use quorate_env::answer::print;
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

/// What the API said, without the shape it came in.
pub(crate) fn said(error: kube::Error) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => anyhow::anyhow!(status.message),
        error => error.into(),
    }
}

/// Columns as wide as their widest cell, three spaces between them.
pub(crate) fn table<const N: usize>(text: &mut String, head: [&str; N], rows: Vec<[String; N]>) {
    let all: Vec<[String; N]> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] = std::array::from_fn(|column| all.iter().map(|row| row[column].len()).max().unwrap_or(0));
    for row in all {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(widths) {
            let _written = write!(line, "{cell:width$}   ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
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
