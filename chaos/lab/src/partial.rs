//! Partial faults: a member's process stays alive and may send heartbeats, but some of its work cannot finish.
//!
//! A fault is healed when its guard is dropped. Frozen threads and file systems also thaw if this process is killed.

mod descriptors;
mod file_system;
mod firewall;
pub(crate) mod log_pipe;
mod threads;

use std::fmt;
use std::path::Path;

use anyhow::{Context, Result};

use crate::disk::Disk;
use crate::process::{Process, run_words};
use descriptors::DescriptorLimit;
use file_system::FrozenFileSystem;
use firewall::Firewall;
use threads::FrozenThreads;

/// [`PartialFault::DropLarge`] drops packets longer than this.
pub const MAX_PACKET_BYTES: usize = 1000;
const RUNTIME_THREADS: &str = "quorate";
const APPLY_THREAD: &str = "store-apply-0";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartialFault {
    /// The reader of the member's log stops, and the pipe is full.
    StallLog,
    /// The host drops connections to the member, old and new. The member's own connections work.
    DropInbound,
    /// The host drops the member's connections to its peers. Theirs work.
    DropOutbound,
    /// Only small packets pass, as on a path with a wrong MTU.
    DropLarge,
    /// The member has no free file descriptor, and its incoming connections are reset.
    ExhaustFiles,
    /// The workers of the main runtime are frozen. The Raft thread runs.
    BlockRuntime,
    /// The thread that applies committed entries is frozen.
    HangApply,
    /// No write to the data directory completes, so the Raft log is never synced.
    HangDisk,
}

/// A member that the caller has started.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    pub process: &'a Process,
    /// Its own network namespace, as a file.
    pub namespace: &'a Path,
    /// The TCP ports on which it and its peers serve other hosts.
    pub ports: &'a [u16],
    /// Required by [`PartialFault::HangDisk`].
    pub disk: Option<&'a Disk>,
}

/// An active fault, which ends when this is dropped.
#[derive(Debug)]
pub struct Injected(Box<dyn Mechanism>);

trait Mechanism: fmt::Debug + Send {
    /// What shows that the fault holds now.
    fn evidence(&self) -> Result<Option<String>>;

    /// Must be idempotent.
    fn heal(&mut self) -> Result<()>;
}

impl PartialFault {
    pub const ALL: [Self; 8] = [
        Self::StallLog,
        Self::DropInbound,
        Self::DropOutbound,
        Self::DropLarge,
        Self::ExhaustFiles,
        Self::BlockRuntime,
        Self::HangApply,
        Self::HangDisk,
    ];

    /// Ignores case.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.to_string().eq_ignore_ascii_case(name))
    }

    /// Whether it selects threads by name, which a Go program such as etcd does not allow.
    pub fn needs_quorate(self) -> bool {
        matches!(self, Self::BlockRuntime | Self::HangApply)
    }

    /// The programs that it runs, each with its Debian package.
    pub fn programs(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::DropInbound | Self::DropOutbound | Self::DropLarge => &[("nft", "nftables")],
            Self::ExhaustFiles => &[("prlimit", "util-linux"), ("ss", "iproute2")],
            Self::HangDisk => &[("fsfreeze", "util-linux")],
            Self::StallLog | Self::BlockRuntime | Self::HangApply => &[],
        }
    }

    /// Returns once the fault is in place.
    pub fn inject(self, target: Target<'_>) -> Result<Injected> {
        let pid = target.process.id();

        Ok(Injected(match self {
            Self::StallLog => Box::new(target.process.pipe.as_ref().context("its log is not a pipe")?.stall(pid)?),
            Self::DropInbound => Box::new(Firewall::drop_inbound(target)?),
            Self::DropOutbound => Box::new(Firewall::drop_outbound(target)?),
            Self::DropLarge => Box::new(Firewall::drop_large(target)?),
            Self::ExhaustFiles => Box::new(DescriptorLimit::exhaust(target)?),
            Self::BlockRuntime => Box::new(FrozenThreads::freeze(pid, RUNTIME_THREADS)?),
            Self::HangApply => Box::new(FrozenThreads::freeze(pid, APPLY_THREAD)?),
            Self::HangDisk => Box::new(FrozenFileSystem::freeze(pid, target.disk.context("it has no disk image")?)?),
        }))
    }
}

impl fmt::Display for PartialFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Injected {
    /// What shows that the fault holds now, if anything does.
    pub fn evidence(&self) -> Result<Option<String>> {
        self.0.evidence()
    }

    /// Ends the fault, and returns its last evidence.
    pub fn heal(mut self) -> Result<Option<String>> {
        let evidence = self.evidence();
        self.0.heal()?;

        evidence
    }
}

impl Drop for Injected {
    fn drop(&mut self) {
        if let Err(error) = self.0.heal() {
            tracing::warn!("a partial fault was not healed: {error:#}");
        }
    }
}

fn run_in(namespace: &Path, words: &[&str]) -> Result<String> {
    let flag = format!("--net={}", namespace.display());
    run_words(&[&["nsenter", &flag], words].concat())
}
