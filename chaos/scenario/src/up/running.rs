//! Finds the process of `quorate-chaos up` again. It holds the lock of a file in its directory, which is named after it.

use std::fs::{File, TryLockError};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid, setsid};
use quorate_lab::await_until::await_true;
use quorate_lab::lab::DIRECTORY_PREFIX;
use quorate_lab::process::run;

use crate::images;
use crate::world::{on_each, say};

/// Begins the last line of a start.
pub(super) const READY: &str = "ready: ";
const LOCK: &str = "up.lock";
/// Set for the process that stays.
const IS_DETACHED: &str = "QUORATE_CHAOS_DETACHED";
const STOP_DEADLINE: Duration = Duration::from_secs(300);

pub(super) struct Running {
    pid: i32,
    directory: PathBuf,
    lock: File,
}

/// The lock is held until the process exits, which is after its cleanup.
pub(super) fn register(directory: &Path) -> Result<()> {
    let lock = File::create(directory.join(LOCK))?;
    lock.lock()?;

    let _open_for_good = std::os::fd::IntoRawFd::into_raw_fd(lock);
    Ok(())
}

/// Runs this command again in a session of its own, where it calls `stay`, and relays its output until it is ready.
pub(super) fn detach(stay: impl FnOnce() -> Result<()>) -> Result<()> {
    if std::env::var_os(IS_DETACHED).is_some() {
        setsid()?;
        return stay();
    }

    let (output, writer) = std::io::pipe()?;
    let mut child = Command::new(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(IS_DETACHED, "1")
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()?;

    for line in BufReader::new(output).lines() {
        let line = line?;
        say(&line);
        if line.starts_with(READY) {
            return Ok(());
        }
    }
    bail!("the topology did not start ({})", child.wait()?)
}

impl Running {
    pub(super) fn find(wanted: Option<i32>) -> Result<Self> {
        ensure!(geteuid().is_root(), "a topology belongs to root; run this with sudo");

        let all = std::fs::read_dir(std::env::temp_dir())?.flatten().filter_map(|entry| Self::open(entry.path()));
        let mut found: Vec<Self> = all.filter(|running| wanted.is_none_or(|pid| pid == running.pid)).collect();

        let numbers: Vec<String> = found.iter().map(|running| running.pid.to_string()).collect();
        ensure!(found.len() <= 1, "several topologies are up; name one of: {}", numbers.join(", "));
        found.pop().context("no such topology is up; `quorate-chaos clean` removes what a killed one has left")
    }

    fn open(directory: PathBuf) -> Option<Self> {
        let pid = directory.file_name()?.to_str()?.strip_prefix(DIRECTORY_PREFIX)?.parse().ok()?;

        // Any user can create a directory of this name, and must not have root send a signal by it.
        directory.symlink_metadata().ok().filter(|found| found.is_dir() && found.uid() == 0)?;
        let lock = File::open(directory.join(LOCK)).ok()?;

        Some(Self { pid, directory, lock }).filter(Self::is_up)
    }

    fn is_up(&self) -> bool {
        matches!(self.lock.try_lock_shared(), Err(TryLockError::WouldBlock))
    }

    pub(super) fn stop(&self) -> Result<()> {
        kill(Pid::from_raw(self.pid), Signal::SIGTERM)?;
        await_true("the topology to be removed", STOP_DEADLINE, || Ok(!self.is_up()))?;

        ensure!(!self.directory.exists(), "{} is left; run `quorate-chaos clean`", self.directory.display());
        Ok(())
    }

    pub(super) fn load_image(&self, archive: &Path) -> Result<()> {
        let archive = std::path::absolute(archive)?;
        let names: Vec<String> = images::names_in(&archive)?.into_iter().collect();

        let runtimes = std::fs::read_dir(&self.directory)?.flatten().map(|entry| entry.path().join("node/containerd"));
        let runtimes: Vec<PathBuf> = runtimes.filter(|directory| directory.is_dir()).collect();
        ensure!(!runtimes.is_empty(), "the topology has no node; add one, or wait until it is ready");

        // The first pod unpacks it, for whichever snapshotter its node uses.
        on_each(&runtimes, |directory| {
            let mut ctr = Command::new("ctr");
            ctr.arg("--address").arg(directory.join("c.sock"));
            ctr.args(["--namespace", "k8s.io", "images", "import", "--no-unpack"]).arg(&archive);
            run(ctr)
        })?;

        say(format_args!("nodes that have {}: {}", names.join(", "), runtimes.len()));
        Ok(())
    }
}
