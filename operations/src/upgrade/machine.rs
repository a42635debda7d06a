//! A machine's side of `quorate upgrade`: it receives a binary in pieces, checks it, and starts its trial.

use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use quorate_env::{Clock, blocking, durable};
use tokio::sync::{Mutex, OnceCell};

use super::attributes;
use super::protocol::{BINARY_BYTES_MAX, Order, PIECE_BYTES, State, is_sha256};
use super::trial::{self, Trial};

const VERSION_LIMIT: Duration = Duration::from_secs(30);
/// Between the installed binary's name and the id of the process that tries the file.
const CANDIDATE: &str = ".candidate-";
const FAILURE_FILE: &str = "failure.json";

/// The process whose binary is replaced.
pub trait Process: std::fmt::Debug + Send + Sync {
    /// Shuts down, and then supervises the trial. A second request has no effect.
    fn restart_for(&self, trial: Trial);

    /// Whether it is the candidate of a trial.
    fn is_on_trial(&self) -> bool;

    /// Reports to the trial's supervisor that the candidate works.
    fn report_healthy(&self);
}

/// Keeps apart the files of a member and a node that share a data directory.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    Member,
    Node,
}

#[derive(Debug)]
pub struct Machine {
    pub(super) is_allowed: bool,
    pub(super) process: Box<dyn Process>,
    installed: PathBuf,
    directory: PathBuf,
    sha256: OnceCell<String>,
    /// Held while a binary is checked and copied.
    preparing: Mutex<()>,
}

impl Machine {
    /// `installed` is the path of the binary, which is only replaced if `is_allowed`.
    pub fn new(
        data_dir: &Path,
        role: Role,
        installed: PathBuf,
        is_allowed: bool,
        process: Box<dyn Process>,
    ) -> anyhow::Result<Arc<Self>> {
        let writable = installed.parent().map(|parent| nix::unistd::access(parent, nix::unistd::AccessFlags::W_OK));
        if let Some(Err(error)) = writable.filter(|_| is_allowed) {
            bail!(
                "--allow-upgrades: the directory of {} is not writable ({error}); install the binary elsewhere",
                installed.display()
            );
        }

        let directory = data_dir.join(match role {
            Role::Member => "upgrade-member",
            Role::Node => "upgrade-node",
        });
        Ok(Arc::new(Self {
            is_allowed,
            process,
            installed,
            directory,
            sha256: OnceCell::new(),
            preparing: Mutex::new(()),
        }))
    }

    pub(super) async fn state(&self) -> anyhow::Result<State> {
        if self.process.is_on_trial() {
            return Ok(State { is_allowed: self.is_allowed, ..State::default() });
        }
        let sha256 =
            self.sha256.get_or_try_init(|| blocking(trial::own_sha256)).await.context("reading this binary")?;
        let failure = tokio::fs::read(self.directory.join(FAILURE_FILE)).await.unwrap_or_default();
        let failure = serde_json::from_slice(&failure).ok();
        Ok(State { is_allowed: self.is_allowed, sha256: Some(sha256.clone()), failure, ..State::default() })
    }

    fn received(&self, sha256: &str) -> anyhow::Result<PathBuf> {
        ensure!(is_sha256(sha256), "{sha256:?} is not a SHA-256 digest");
        Ok(self.directory.join(sha256))
    }

    /// Appends `piece` if the file ends at `offset`, and returns where it ends then. Only one binary is kept.
    pub(super) async fn receive(
        &self,
        sha256: &str,
        offset: u64,
        piece: impl AsRef<[u8]> + Send + 'static,
    ) -> anyhow::Result<u64> {
        let (path, directory) = (self.received(sha256)?, self.directory.clone());
        ensure!(offset < BINARY_BYTES_MAX, "a binary has at most {BINARY_BYTES_MAX} bytes");
        let append = move || {
            if !path.exists() {
                remove_binaries(&directory)?;
                durable::create_dir_all(&directory, durable::Access::Default)?;
            }
            let file = std::fs::File::options().create(true).write(true).truncate(false).open(&path)?;
            if file.metadata()?.len() == offset {
                // A part of a binary must not keep a disk full that the store needs.
                file.write_all_at(piece.as_ref(), offset).inspect_err(|_| drop(std::fs::remove_file(&path)))?;
            }
            std::io::Result::Ok(file.metadata()?.len())
        };
        blocking(append).await.with_context(|| format!("cannot store the binary in {}", self.directory.display()))
    }

    pub(super) async fn piece(&self, sha256: &str, offset: u64) -> anyhow::Result<Vec<u8>> {
        let path = self.received(sha256)?;
        let read = move || {
            let (mut file, mut piece) = (std::fs::File::open(path)?, Vec::new());
            file.seek(SeekFrom::Start(offset))?;
            file.take(PIECE_BYTES).read_to_end(&mut piece).map(|_| piece)
        };
        blocking(read).await.context("this member does not have that binary")
    }

    pub(super) async fn forget(&self) -> anyhow::Result<()> {
        let directory = self.directory.clone();
        blocking(move || remove_binaries(&directory)).await.context("removing the received binary")
    }

    /// Checks the received binary, and shuts the process down for its trial.
    pub(super) async fn apply(&self, order: &Order, clock: &Clock) -> anyhow::Result<()> {
        ensure!(self.is_allowed, "it was not started with --allow-upgrades");
        ensure!(!self.process.is_on_trial(), "it is trying a new binary already");
        let _preparing = self.preparing.lock().await;
        let candidate = trial::beside(&self.installed, &format!("{CANDIDATE}{}", std::process::id()));
        let (received, copy, wanted) = (self.received(&order.sha256)?, candidate.clone(), order.sha256.clone());
        let installed = self.installed.clone();
        let prepare = async {
            check_own_flags(clock).await?;
            blocking(move || {
                remove_abandoned_candidates(&installed);
                copy_checked(&received, &copy, &wanted)
            })
            .await?;
            check_version(&candidate, order.feature_level, clock).await
        };
        let outcome = prepare.await;
        if outcome.is_err() || order.only_checks {
            drop(tokio::fs::remove_file(&candidate).await);
            return outcome;
        }
        tracing::info!(sha256 = order.sha256, "restarting for the trial of a new binary");
        let (installed, failure_file) = (self.installed.clone(), self.directory.join(FAILURE_FILE));
        let limit = Duration::from_secs(order.limit_seconds.into());
        self.process.restart_for(Trial { installed, candidate, failure_file, attempt: order.attempt.clone(), limit });
        Ok(())
    }
}

fn remove_binaries(directory: &Path) -> std::io::Result<()> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut binaries = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_sha256));
    binaries.try_for_each(|entry| std::fs::remove_file(entry.path()))
}

/// Those of trials whose process was killed.
fn remove_abandoned_candidates(installed: &Path) {
    let prefix = trial::beside(installed, CANDIDATE).to_string_lossy().into_owned();
    for entry in installed.parent().and_then(|parent| parent.read_dir().ok()).into_iter().flatten().flatten() {
        let path = entry.path().to_string_lossy().into_owned();
        if path.strip_prefix(&prefix).is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            drop(std::fs::remove_file(&path));
        }
    }
}

/// The file of flags may have been edited since the start, and then this binary could not come back.
async fn check_own_flags(clock: &Clock) -> anyhow::Result<()> {
    let mut own = tokio::process::Command::new(trial::OWN_BINARY);
    own.args(std::env::args_os().skip(1)).env(trial::ONLY_PARSE, "1").stdin(Stdio::null()).kill_on_drop(true);
    let output = clock.timeout(VERSION_LIMIT, own.output()).await??;
    let complaint = String::from_utf8_lossy(&output.stderr);
    let complaint = complaint.lines().next().unwrap_or_default();
    ensure!(output.status.success(), "its present binary would not start again ({complaint}); correct that first");
    Ok(())
}

/// The copy is what will run, so the copy is what is checked.
fn copy_checked(received: &Path, candidate: &Path, wanted: &str) -> anyhow::Result<()> {
    let copy = || {
        std::fs::copy(received, candidate)?;
        attributes::copy(Path::new(trial::OWN_BINARY), candidate)?;
        durable::sync(candidate)?;
        anyhow::Ok(trial::sha256(candidate)?)
    };
    let found = copy().with_context(|| format!("cannot copy the binary to {}", candidate.display()))?;
    if found != wanted {
        std::fs::remove_file(received)?;
        bail!("the binary arrived with the digest {found}; run the upgrade again");
    }
    Ok(())
}

async fn check_version(candidate: &Path, cluster_level: u32, clock: &Clock) -> anyhow::Result<()> {
    let mut version = tokio::process::Command::new(candidate);
    let output = version.arg("version").stdin(Stdio::null()).kill_on_drop(true).output();
    let output = clock.timeout(VERSION_LIMIT, output).await.context("the new binary does not print its version")?;
    let output = output.context("the new binary does not start; is it for this machine's architecture?")?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().find_map(|line| line.strip_prefix("feature level: ")?.parse::<u32>().ok()) {
        Some(level) if level >= cluster_level => Ok(()),
        Some(level) => {
            bail!("the new binary has feature level {level}, and the cluster needs {cluster_level}; use a newer one")
        }
        None => {
            let complaint = String::from_utf8_lossy(&output.stderr);
            let complaint: String = complaint.lines().next().unwrap_or_default().chars().take(200).collect();
            bail!("the new binary does not start as quorate: `version` ended with {} {complaint}", output.status)
        }
    }
}
