//! Restores in a process of their own: a backup that crashes the restore or exhausts memory takes only that process with
//! it. The job comes on standard input, keys included, and the answer goes to standard output.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use quorate_env::{Clock, Random};
use quorate_raft_store::backup::{
    self, BUMP_REVISION, BackupError, Bump, LogSpan, Observer, Restore, StateDigest, Until,
};
use quorate_raft_store::{Disk, SealKey, Sealing};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::keys::{Keys, Secret};
use crate::query::{Collector, Found, Query};
use crate::repository::check_snapshot;
use crate::{Damaged, directory};

/// The binary calls [`main`] when this is its first argument.
pub const ARGUMENT: &str = "backup-scratch";
/// A process that takes longer is killed.
const TIME_LIMIT: Duration = Duration::from_mins(30);
/// A restore takes about so many times the size of its input: the download, the store's files and their compaction.
const SPACE_FACTOR: u64 = 3;
const MEMBER: &str = "scratch";

/// A private folder that is empty at first, and is removed on drop.
#[derive(Debug)]
pub struct ScratchDir(PathBuf);

impl ScratchDir {
    pub fn create(path: PathBuf) -> anyhow::Result<Self> {
        directory::remove(&path)?;
        directory::create_folder(&path)?;
        Ok(Self(path))
    }

    /// Only if the disk has room for a restore of `bytes`.
    pub(crate) fn for_restore(path: PathBuf, bytes: u64) -> anyhow::Result<Self> {
        let (needed, (_size, free)) = (bytes * SPACE_FACTOR + directory::FLOOR_BYTES, directory::disk(&path)?);
        ensure!(free >= needed, "a trial restore needs {} MB of free disk space; free some", needed / 1_000_000);
        Self::create(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = directory::remove(&self.0) {
            tracing::warn!("cannot remove a scratch directory: {error:#}");
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) snapshot: PathBuf,
    pub(crate) sha256: String,
    pub(crate) log: PathBuf,
    pub(crate) through: u64,
    pub(crate) scratch: PathBuf,
    pub(crate) secrets: Vec<Secret>,
    pub(crate) query: Option<Query>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    Restored { index: u64, hash: [u8; 32], found: Found },
    Damaged(String),
    Failed(String),
}

impl Job {
    /// In this process. Blocks its thread.
    fn restore(&self) -> anyhow::Result<(StateDigest, Found)> {
        check_snapshot(&self.snapshot, &self.sha256).context("the snapshot")?;
        let random = Random::from_os();
        let keys = Keys::new(self.secrets.clone(), &random)?;
        // This key is not stored, so what a killed process leaves on the disk cannot be read.
        let mut secret = Secret::default();
        random.fill(&mut secret);
        let sealing = Sealing::with_keys(vec![SealKey::lasting(&secret, Vec::new())?], vec![Vec::new()]);
        let wanted = Restore {
            replaces_at: None,
            snapshot: self.snapshot.clone(),
            data_dir: self.scratch.join("store"),
            disk: Disk::RocksDb,
            name: MEMBER.to_owned(),
            members: BTreeMap::from([(MEMBER.to_owned(), String::new())]),
            bump_revision: Bump::By(BUMP_REVISION),
            replay: None,
        };
        let until = self.query.as_ref().map_or(Until::End, Query::until);
        let span = LogSpan { folder: self.log.clone(), through: self.through, until };
        let mut collector =
            self.query.as_ref().map(|query| Collector::new(query, &self.scratch, &random)).transpose()?;
        let mut observe = collector.as_mut().map(|collector| |version| collector.take(version));
        let observer = observe.as_mut().map(|observe| observe as Observer<'_>);
        match backup::restore_span(&wanted, &span, observer, &|id, _| keys.find(id), &sealing, &random) {
            Ok((_restored, digest)) => Ok((digest, collector.map(Collector::finish).transpose()?.unwrap_or_default())),
            Err(error @ (BackupError::Io { .. } | BackupError::Disk { .. } | BackupError::Directory(_))) => {
                Err(error.into())
            }
            Err(error) => Err(Damaged(error.to_string()).into()),
        }
    }

    /// In another process, which dies when this future is dropped.
    pub(crate) async fn run(self, clock: &Clock) -> anyhow::Result<(StateDigest, Found)> {
        if cfg!(test) {
            // The program of a unit test does not know `ARGUMENT`.
            return quorate_env::blocking(move || self.restore()).await;
        }
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command.arg0("quorate").arg(ARGUMENT).env_clear().stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().context("cannot start a process for a trial restore")?;
        let (mut input, mut output) =
            child.stdin.take().zip(child.stdout.take()).context("the process has no pipes")?;
        let exchange = async {
            input.write_all((serde_json::to_string(&self)? + "\n").as_bytes()).await?;
            let mut answer = Vec::new();
            output.read_to_end(&mut answer).await?;
            anyhow::Ok((child.wait().await?, answer))
        };
        let late = |_| anyhow!("the trial restore did not finish within {} minutes", TIME_LIMIT.as_secs() / 60);
        let (status, answer) = clock.timeout(TIME_LIMIT, exchange).await.map_err(late)??;
        match serde_json::from_slice(&answer)
            .map_err(|_| anyhow!("the process of the trial restore ended with {status}"))?
        {
            Answer::Restored { index, hash, found } => Ok((StateDigest { index, hash }, found)),
            Answer::Damaged(why) => Err(Damaged(why).into()),
            Answer::Failed(why) => Err(anyhow!(why)),
        }
    }
}

/// The scratch process.
pub fn main() -> ExitCode {
    raise_oom_score();
    let mut line = String::new();
    let read = std::io::stdin().lock().read_line(&mut line);
    let Some(job) = read.ok().and_then(|_| serde_json::from_str::<Job>(&line).ok()) else { return ExitCode::FAILURE };

    // A user waits for a query, which would starve on a busy machine.
    if job.query.is_none() {
        lower_priority();
    }

    // The pipe closes when the member dies, however it does.
    std::thread::spawn(|| {
        drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
        nix::sys::signal::raise(nix::sys::signal::SIGKILL)
    });
    let answer = match job.restore() {
        Ok((StateDigest { index, hash, .. }, found)) => Answer::Restored { index, hash, found },
        Err(error) if error.is::<Damaged>() => Answer::Damaged(format!("{error:#}")),
        Err(error) => Answer::Failed(format!("{error:#}")),
    };
    let printed = serde_json::to_string(&answer).ok().and_then(|text| quorate_env::answer::print(&text).ok());
    printed.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// The lowest priority for CPU and disk. Later threads inherit it.
#[expect(unsafe_code, reason = "nix has no wrapper for nice(2)")]
fn lower_priority() {
    // SAFETY: it takes and returns an integer.
    unsafe { nix::libc::nice(19) };
}

/// Makes this process the first to be killed when memory runs out.
fn raise_oom_score() {
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", "1000") {
        tracing::debug!(%error, "the scratch process keeps its member's OOM score");
    }
}
