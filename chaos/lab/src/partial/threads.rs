//! Freezes single threads of a child process with ptrace.
//!
//! Unlike the cgroup freezer, this is the same on cgroup v1 and v2, and the kernel resumes the threads when their tracer exits.

use std::ptr::null_mut;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::errno::Errno;
use nix::libc;

use super::Mechanism;
use crate::await_until::{await_true, await_uninterrupted};

const STATE_DEADLINE: Duration = Duration::from_secs(30);
const TRACING_STOP: char = 't';

#[derive(Debug)]
pub(super) struct Thread {
    pub(super) id: u32,
    pub(super) name: String,
    /// The letter that `ps` shows.
    pub(super) state: char,
}

/// Empty for a process that has exited.
pub(super) fn list(pid: u32) -> Vec<Thread> {
    let entries = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| parse(&std::fs::read_to_string(entry.path().join("stat")).ok()?)).collect()
}

fn parse(stat: &str) -> Option<Thread> {
    let (id, rest) = stat.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;

    Some(Thread { id: id.parse().ok()?, name: name.to_owned(), state: rest.chars().next()? })
}

#[derive(Debug)]
pub(super) struct FrozenThreads {
    pid: u32,
    name: &'static str,
    ids: Vec<u32>,
    /// The tracer thread exits when this is dropped.
    release: Option<mpsc::SyncSender<()>>,
}

impl FrozenThreads {
    pub(super) fn freeze(pid: u32, name: &'static str) -> Result<Self> {
        // A stop of the main thread would reach `Child::try_wait` as the process's exit status.
        let named = list(pid).into_iter().filter(|thread| thread.name == name && thread.id != pid);
        let ids: Vec<u32> = named.map(|thread| thread.id).collect();
        ensure!(!ids.is_empty(), "process {pid} has no thread named {name}");

        let (report, attached) = mpsc::sync_channel(1);
        let (release, released) = mpsc::sync_channel(0);
        let frozen = Self { pid, name, ids: ids.clone(), release: Some(release) };
        std::thread::Builder::new().name("tracer".to_owned()).spawn(move || {
            report.send(ids.into_iter().try_for_each(interrupt)).ok();
            released.recv().ok();
        })?;
        attached.recv()?.context("cannot freeze a thread; this needs ptrace, and no other tracer of that thread")?;

        await_true("the threads to stop", STATE_DEADLINE, || Ok(frozen.evidence()?.is_some()))?;
        Ok(frozen)
    }

    fn states(&self) -> Vec<char> {
        let selected = list(self.pid).into_iter().filter(|thread| self.ids.contains(&thread.id));
        selected.map(|thread| thread.state).filter(|state| *state != 'Z').collect()
    }
}

#[expect(unsafe_code, reason = "the standard library has no ptrace")]
fn interrupt(thread: u32) -> nix::Result<()> {
    for request in [libc::PTRACE_SEIZE, libc::PTRACE_INTERRUPT] {
        let null = null_mut::<libc::c_void>();
        // SAFETY: neither request reads or writes memory of this process.
        let result = unsafe { libc::ptrace(request, thread.cast_signed(), null, null) };
        match Errno::result(result) {
            // An idle thread of a pool may have exited.
            Ok(_) | Err(Errno::ESRCH) => {}
            Err(error) => return Err(error),
        }
    }

    Ok(())
}

impl Mechanism for FrozenThreads {
    fn evidence(&self) -> Result<Option<String>> {
        let states = self.states();
        let are_frozen = !states.is_empty() && states.iter().all(|state| *state == TRACING_STOP);

        Ok(are_frozen.then(|| format!("frozen threads named {}: {}", self.name, states.len())))
    }

    fn heal(&mut self) -> Result<()> {
        self.release = None;
        await_uninterrupted("the threads to resume", STATE_DEADLINE, || {
            Ok((!self.states().contains(&TRACING_STOP)).then_some(()))
        })
    }
}
