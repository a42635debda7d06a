//! Ctrl-C, or a terminal that is closed: what was started is ended all the same.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use tokio::signal::unix::{SignalKind, signal};

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// From now on SIGINT, SIGTERM and SIGHUP end waiting, not the process. Whoever had SIGHUP ignored (nohup) keeps that.
pub fn watch() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate, mut hangup) = {
        let _entered = runtime.enter();
        let hangup = if is_hangup_ignored()? { None } else { Some(signal(SignalKind::hangup())?) };
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, hangup)
    };
    let wait = move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = async { hangup.as_mut()?.recv().await }, if hangup.is_some() => {}
            }
        });
        INTERRUPTED.store(true, Ordering::SeqCst);
    };
    std::thread::Builder::new().name("interrupt".to_owned()).spawn(wait).context("a thread for signals").map(drop)
}

fn is_hangup_ignored() -> Result<bool> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).context("no SigIgn in the status")?;
    // The lowest bit is the first signal, which is SIGHUP.
    Ok(u64::from_str_radix(ignored.trim(), 16)? & 1 == 1)
}

pub fn check() -> Result<()> {
    ensure!(!INTERRUPTED.load(Ordering::SeqCst), "interrupted");
    Ok(())
}
