//! A machine's side of `quorate upgrade`: it receives a binary in pieces, checks it, and starts its trial.
//!
//! A member is asked through its API ([`member`]), and a node through annotations of its Node ([`node`]).

pub(crate) mod member;
pub(crate) mod node;

use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use quorate_env::{Clock, blocking};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OnceCell};

use crate::flags::commands::Common;
use crate::flags::default_paths;
use crate::process::attributes;
use crate::process::replace::{self, Failure, Trial};

/// Of one request or answer.
pub(crate) const PIECE_BYTES: u64 = 2 << 20;
pub(crate) const BINARY_BYTES_MAX: u64 = 2 << 30;
const VERSION_LIMIT: Duration = Duration::from_secs(30);
/// Between the installed binary's name and the id of the process that tries the file.
const CANDIDATE: &str = ".candidate-";
const FAILURE_FILE: &str = "failure.json";

/// What a machine reports.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct State {
    /// It was started with `--allow-upgrades`.
    pub(crate) is_allowed: bool,
    /// Of the running binary. Absent during a trial, and while a node starts.
    pub(crate) sha256: Option<String>,
    pub(crate) failure: Option<Failure>,
    /// Its pods run on while it restarts.
    pub(crate) keeps_pods: bool,
    /// The attempt whose binary a node has checked.
    pub(crate) checked: Option<String>,
    /// The node in a member's process.
    pub(crate) own_node: Option<String>,
    /// Whether the cluster's feature level is held, as a member knows.
    pub(crate) is_held: bool,
}

/// What a machine is asked to become.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Order {
    pub(crate) sha256: String,
    /// Tells the failure of this order from that of an earlier one.
    pub(crate) attempt: String,
    pub(crate) limit_seconds: u32,
    /// The cluster's, which the binary must support.
    pub(crate) feature_level: u32,
    /// The machine only says whether it could begin the trial.
    pub(crate) only_checks: bool,
}

#[derive(Debug)]
pub(crate) struct Machine {
    is_allowed: bool,
    installed: PathBuf,
    directory: PathBuf,
    sha256: OnceCell<String>,
    /// Held while a binary is checked and copied.
    preparing: Mutex<()>,
}

pub(crate) fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

impl Machine {
    /// `role` keeps a member and a node apart that share a data directory.
    pub(crate) fn new(flags: &Common, role: &str) -> anyhow::Result<Arc<Self>> {
        let directory = default_paths::data_dir(flags.data_dir.as_deref())?.join(format!("upgrade-{role}"));
        let (installed, (sha256, preparing)) = (replace::installed_path()?, Default::default());
        let writable = installed.parent().map(|parent| nix::unistd::access(parent, nix::unistd::AccessFlags::W_OK));
        if let Some(Err(error)) = writable.filter(|_| flags.allow_upgrades) {
            bail!(
                "--allow-upgrades: the directory of {} is not writable ({error}); install the binary elsewhere",
                installed.display()
            );
        }
        Ok(Arc::new(Self { is_allowed: flags.allow_upgrades, installed, directory, sha256, preparing }))
    }

    async fn state(&self) -> anyhow::Result<State> {
        if replace::is_on_trial() {
            return Ok(State { is_allowed: self.is_allowed, ..State::default() });
        }
        let sha256 =
            self.sha256.get_or_try_init(|| blocking(replace::own_sha256)).await.context("reading this binary")?;
        let failure = tokio::fs::read(self.directory.join(FAILURE_FILE)).await.unwrap_or_default();
        let failure = serde_json::from_slice(&failure).ok();
        Ok(State { is_allowed: self.is_allowed, sha256: Some(sha256.clone()), failure, ..State::default() })
    }

    fn received(&self, sha256: &str) -> anyhow::Result<PathBuf> {
        ensure!(is_sha256(sha256), "{sha256:?} is not a SHA-256 digest");
        Ok(self.directory.join(sha256))
    }

    /// Appends `piece` if the file ends at `offset`, and returns where it ends then. Only one binary is kept.
    async fn receive(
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
                std::fs::create_dir_all(&directory)?;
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

    async fn piece(&self, sha256: &str, offset: u64) -> anyhow::Result<Vec<u8>> {
        let path = self.received(sha256)?;
        let read = move || {
            let (mut file, mut piece) = (std::fs::File::open(path)?, Vec::new());
            file.seek(SeekFrom::Start(offset))?;
            file.take(PIECE_BYTES).read_to_end(&mut piece).map(|_| piece)
        };
        blocking(read).await.context("this member does not have that binary")
    }

    async fn forget(&self) -> anyhow::Result<()> {
        let directory = self.directory.clone();
        blocking(move || remove_binaries(&directory)).await.context("removing the received binary")
    }

    /// Checks the received binary, and shuts the process down for its trial.
    async fn apply(&self, order: &Order, clock: &Clock) -> anyhow::Result<()> {
        ensure!(self.is_allowed, "it was not started with --allow-upgrades");
        ensure!(!replace::is_on_trial(), "it is trying a new binary already");
        let _preparing = self.preparing.lock().await;
        let candidate = replace::beside(&self.installed, &format!("{CANDIDATE}{}", std::process::id()));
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
        replace::request(Trial { installed, candidate, failure_file, attempt: order.attempt.clone(), limit });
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
    let prefix = replace::beside(installed, CANDIDATE).to_string_lossy().into_owned();
    for entry in installed.parent().and_then(|parent| parent.read_dir().ok()).into_iter().flatten().flatten() {
        let path = entry.path().to_string_lossy().into_owned();
        if path.strip_prefix(&prefix).is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            drop(std::fs::remove_file(&path));
        }
    }
}

/// The file of flags may have been edited since the start, and then this binary could not come back.
async fn check_own_flags(clock: &Clock) -> anyhow::Result<()> {
    let mut own = tokio::process::Command::new(replace::OWN_BINARY);
    own.args(std::env::args_os().skip(1)).env(replace::ONLY_PARSE, "1").stdin(Stdio::null()).kill_on_drop(true);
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
        attributes::copy(Path::new(replace::OWN_BINARY), candidate)?;
        std::fs::File::open(candidate)?.sync_all()?;
        anyhow::Ok(replace::sha256(candidate)?)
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
