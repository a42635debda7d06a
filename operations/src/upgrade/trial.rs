//! How a member or a node replaces its own binary (`docs/decisions/0076-upgrades-by-trial.md`).
//!
//! The process shuts down and becomes the supervisor of a trial: the candidate runs as its child, with the same
//! arguments. If the child reports that it is healthy and stays alive, the candidate takes the installed binary's place.
//! Either way the supervisor then becomes the installed binary, so the process id never changes and no service manager
//! is needed. Until the candidate has passed, a crash or a power cut starts the old binary.

use std::ffi::OsString;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, bail};
use futures::future::BoxFuture;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_env::Clock;
use quorate_env::durable::{self, Access};
use serde::{Deserialize, Serialize};

use super::attributes;
use super::protocol::Failure;
use super::reports::Reports;

/// The first argument of the supervisor.
pub const ARGUMENT: &str = "upgrade-trial";
/// Set for the candidate. It reports through `NOTIFY_SOCKET`, as to systemd.
const ON_TRIAL: &str = "UPGRADE_TRIAL";
/// With it, the binary only reads its arguments and its file of flags.
pub const ONLY_PARSE: &str = "UPGRADE_ONLY_PARSE";
/// What a candidate sends to `NOTIFY_SOCKET` once it is healthy.
pub const HEALTHY: &str = "X_QUORATE_HEALTHY=1";
pub(crate) const OWN_BINARY: &str = "/proc/self/exe";
/// The ending of the replaced binary, which is kept beside the installed one.
const PREVIOUS: &str = ".previous";
/// A healthy candidate must stay alive for this long.
const PROBATION: Duration = Duration::from_secs(2);
/// Longer than any orderly shutdown.
const STOP_LIMIT: Duration = Duration::from_mins(5);
const POLL: Duration = Duration::from_millis(10);

#[derive(Debug, Serialize, Deserialize)]
pub struct Trial {
    pub(crate) installed: PathBuf,
    pub(crate) candidate: PathBuf,
    pub(crate) failure_file: PathBuf,
    pub(crate) attempt: String,
    /// For the candidate to become healthy.
    pub(crate) limit: Duration,
}

pub fn is_on_trial() -> bool {
    std::env::var_os(ON_TRIAL).is_some()
}

/// For a process on trial: it must not outlive a supervisor that is killed.
pub fn follow_supervisor() -> anyhow::Result<()> {
    let signal = is_on_trial().then_some(Signal::SIGTERM);
    signal.map_or(Ok(()), nix::sys::prctl::set_pdeathsig).context("following the upgrade's supervisor")
}

/// Where the running binary is installed. Ask before another process may have replaced it.
pub fn installed_path() -> anyhow::Result<PathBuf> {
    let path = std::env::current_exe().context("the path of this binary")?;
    Ok(path.to_str().and_then(|text| text.strip_suffix(PREVIOUS)).map(PathBuf::from).unwrap_or(path))
}

pub(crate) fn beside(installed: &Path, ending: &str) -> PathBuf {
    let mut path = installed.as_os_str().to_owned();
    path.push(ending);
    path.into()
}

pub(crate) fn sha256(path: &Path) -> std::io::Result<String> {
    let (mut file, mut piece) = (std::fs::File::open(path)?, vec![0; 1 << 20]);
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    loop {
        match file.read(&mut piece)? {
            0 => return Ok(hex::encode(digest.finish())),
            length => digest.update(&piece[..length]),
        }
    }
}

/// Of the binary that runs, also if its file has been replaced.
pub(crate) fn own_sha256() -> std::io::Result<String> {
    sha256(Path::new(OWN_BINARY))
}

/// After the shutdown: becomes the supervisor. Returns only with an error.
pub fn begin(trial: &Trial) -> anyhow::Result<()> {
    let mut supervisor = Command::new(OWN_BINARY);
    supervisor
        .arg0(&trial.installed)
        .arg(ARGUMENT)
        .arg(serde_json::to_string(trial)?)
        .args(std::env::args_os().skip(1));
    Err(supervisor.exec()).context("starting the upgrade's supervisor")
}

/// The process that [`begin`] has started.
#[derive(Debug)]
pub struct Supervisor {
    trial: Trial,
    arguments: Vec<OsString>,
}

impl Supervisor {
    /// Reads the trial from the process's arguments. It counts as failed until [`Self::conclude`].
    pub fn start() -> anyhow::Result<Self> {
        let text = std::env::args_os().nth(2).unwrap_or_default();
        let trial = serde_json::from_slice(text.as_encoded_bytes()).context("only an upgrade starts this command")?;

        let supervisor = Self { trial, arguments: std::env::args_os().skip(3).collect() };
        supervisor.record_failure("the trial of the new binary was interrupted".to_owned());
        Ok(supervisor)
    }

    /// Runs the candidate until it has passed or failed, or until `signal` resolves.
    pub fn run<'a>(
        &'a self,
        signal: BoxFuture<'a, anyhow::Result<()>>,
        clock: &'a Clock,
    ) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(try_candidate(&self.trial, &self.arguments, signal, clock))
    }

    /// Installs a candidate that has passed, or records why it has not. Returns what the process is to run next.
    pub fn conclude(self, outcome: anyhow::Result<()>) -> Command {
        let trial = &self.trial;
        let outcome = outcome.and_then(|()| install(trial));
        drop(std::fs::remove_file(&trial.candidate));

        let binary = match outcome {
            Ok(()) => {
                drop(durable::remove(&trial.failure_file));
                trial.installed.clone()
            }
            Err(error) => {
                self.record_failure(format!("{error:#}"));
                // Another process on this machine may have installed the new binary already.
                let is_installed = sha256(&trial.installed).ok() == own_sha256().ok();
                if is_installed {
                    trial.installed.clone()
                } else {
                    keep_previous(&trial.installed).unwrap_or(OWN_BINARY.into())
                }
            }
        };

        let mut next = Command::new(binary);
        next.args(self.arguments);
        next
    }

    fn record_failure(&self, message: String) {
        let failure = serde_json::to_vec(&Failure { attempt: self.trial.attempt.clone(), message }).unwrap_or_default();
        // On a full disk the old binary must still come back; the upgrade then fails by its timeout.
        drop(durable::write(&self.trial.failure_file, &failure, Access::Default));
    }
}

fn keep_previous(installed: &Path) -> anyhow::Result<PathBuf> {
    let (previous, copy) = (beside(installed, PREVIOUS), beside(installed, &format!(".{}", std::process::id())));
    let keep = || {
        std::fs::copy(OWN_BINARY, &copy)?;
        attributes::copy(Path::new(OWN_BINARY), &copy)?;
        durable::sync(&copy)?;
        anyhow::Ok(durable::rename(&copy, &previous)?)
    };
    keep().inspect_err(|_| drop(std::fs::remove_file(&copy)))?;
    Ok(previous)
}

fn install(trial: &Trial) -> anyhow::Result<()> {
    let Trial { installed, candidate, .. } = trial;
    let replace = || {
        keep_previous(installed)?;
        anyhow::Ok(std::fs::rename(candidate, installed)?)
    };
    replace().with_context(|| format!("cannot replace {}", installed.display()))?;
    // Without it a power cut may bring the old binary back, which the next `quorate upgrade` corrects.
    drop(installed.parent().map(durable::sync));
    Ok(())
}

async fn try_candidate(
    trial: &Trial,
    arguments: &[OsString],
    signal: BoxFuture<'_, anyhow::Result<()>>,
    clock: &Clock,
) -> anyhow::Result<()> {
    let reports = Reports::open()?;
    let mut child = Command::new(&trial.candidate);
    child.args(arguments).env(ON_TRIAL, "1").env("NOTIFY_SOCKET", reports.address()?);
    let mut child = child.spawn().context("the new binary does not start")?;
    let outcome = tokio::select! {
        biased;
        signal = signal => signal.and_then(|()| Err(anyhow::anyhow!("a signal ended the trial"))),
        outcome = observe(&mut child, &reports, trial.limit, clock) => outcome,
    };
    let deadline = clock.now() + if outcome.is_ok() { STOP_LIMIT } else { trial.limit.min(STOP_LIMIT) };
    if child.try_wait()?.is_none() {
        kill(Pid::from_raw(i32::try_from(child.id())?), Signal::SIGTERM)?;
    }
    while child.try_wait()?.is_none() {
        if clock.now() >= deadline {
            child.kill()?;
        }
        clock.sleep(POLL).await;
    }
    outcome
}

async fn observe(child: &mut Child, reports: &Reports, limit: Duration, clock: &Clock) -> anyhow::Result<()> {
    let deadline = clock.now() + limit;
    let mut healthy_since = None;
    loop {
        if let Some(status) = child.try_wait()? {
            bail!("the new binary ended with {status}; the machine's log has the cause");
        }
        if reports.received(HEALTHY, child.id()) {
            healthy_since.get_or_insert_with(|| clock.now());
        }
        match healthy_since {
            Some(since) if clock.now() >= since + PROBATION => return Ok(()),
            None if clock.now() >= deadline => bail!("the new binary was not healthy within {limit:?}"),
            Some(_) | None => clock.sleep(POLL).await,
        }
    }
}
