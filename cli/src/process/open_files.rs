//! File descriptors: enough for many clients, and never all of them to clients, since the store needs some to go on.

use anyhow::Context;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use quorate_apiserver_server::config::MAX_CONNECTIONS;

/// Containers inherit the limit, and some programs size their tables by it.
const MOST: u64 = 1 << 20;

/// For the store, webhooks and streams to nodes. At most half of the limit is kept back.
const RESERVE: u64 = 8192;

fn limits() -> anyhow::Result<(u64, u64)> {
    getrlimit(Resource::RLIMIT_NOFILE).context("reading the limit on open files")
}

/// Raises the soft limit, which is 1,024 in most shells, as Go's programs do.
pub(crate) fn raise() -> anyhow::Result<()> {
    let (soft, hard) = limits()?;
    let raised = hard.min(MOST).max(soft);
    setrlimit(Resource::RLIMIT_NOFILE, raised, hard).context("raising the limit on open files")
}

/// How many connections each of the API's listeners may have: together all but the reserve.
pub(crate) fn connections(listeners: usize) -> anyhow::Result<u32> {
    let (limit, _hard) = limits()?;
    let share = (limit - RESERVE.min(limit / 2)) / listeners.max(1) as u64;
    Ok(u32::try_from(share).unwrap_or(MAX_CONNECTIONS).min(MAX_CONNECTIONS))
}
