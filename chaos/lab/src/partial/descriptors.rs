//! A process that can open no further file or socket.

use anyhow::{Context, Result, ensure};

use super::{Mechanism, Target, run_in};
use crate::process::run_words;

/// Only the standard streams fit, so closing another descriptor frees none.
const EXHAUSTED: &str = "3";

#[derive(Debug)]
pub(super) struct DescriptorLimit {
    pid: u32,
    original: String,
    reset_connections: usize,
}

impl DescriptorLimit {
    /// Resets only incoming connections: with its own, a leader goes on sending heartbeats.
    pub(super) fn exhaust(target: Target<'_>) -> Result<Self> {
        let pid = target.process.id();
        let original = soft_limit(pid).context("the process has exited")?;
        ensure!(original != EXHAUSTED, "another fault has exhausted its file descriptors already");

        set_soft_limit(pid, EXHAUSTED)?;

        let ports: Vec<String> = target.ports.iter().map(|port| format!("sport = :{port}")).collect();
        let filter = format!("( {} )", ports.join(" or "));
        match run_in(target.namespace, &["ss", "--kill", "-Htn", "state", "established", &filter]) {
            Ok(reset) => Ok(Self { pid, original, reset_connections: reset.lines().count() }),
            Err(error) => set_soft_limit(pid, &original).and(Err(error)),
        }
    }

    fn holds(&self) -> bool {
        soft_limit(self.pid).is_some_and(|limit| limit == EXHAUSTED)
    }
}

impl Mechanism for DescriptorLimit {
    fn evidence(&self) -> Result<Option<String>> {
        let reset = self.reset_connections;
        Ok(self.holds().then(|| format!("the limit of open files was {EXHAUSTED}, and {reset} connections were reset")))
    }

    fn heal(&mut self) -> Result<()> {
        if self.holds() { set_soft_limit(self.pid, &self.original) } else { Ok(()) }
    }
}

fn soft_limit(pid: u32) -> Option<String> {
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
    let values = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;

    values.split_whitespace().next().map(str::to_owned)
}

fn set_soft_limit(pid: u32, limit: &str) -> Result<()> {
    run_words(&["prlimit", &format!("--pid={pid}"), &format!("--nofile={limit}:")]).map(drop)
}
