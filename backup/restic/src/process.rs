//! restic as a child process.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use quorate_env::{Clock, Env};
use quorate_reflector::client::{Error, text};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

use crate::endpoint::{Backend, Endpoint, USER};
use crate::sink::{self, WithSink};

pub const INSTALL_ADVICE: &str = "install restic 0.17 or later in the PATH";
/// The first release whose exit code distinguishes a locked repository from a damaged one.
const MIN_VERSION: (u32, u32) = (0, 17);
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_OUTPUT_BYTES: u64 = 64 << 10;
const MAX_ERROR_LINES: usize = 3;
const EXIT_LOCKED: i32 = 11;
/// Of `nice`, as of a shell.
const EXIT_NOT_FOUND: i32 = 127;

#[derive(Debug, thiserror::Error)]
pub enum ResticError {
    #[error("{0}; {INSTALL_ADVICE}")]
    Unusable(String),
    #[error("cannot run restic through setpriv, of util-linux: {0}")]
    Io(#[from] std::io::Error),
    #[error("{0}")]
    Backend(Error),
    #[error("another restic has locked the repository; its lock is removed 30 minutes after it last refreshed it")]
    Locked,
    #[error("restic was killed; check the machine's memory")]
    Killed,
    /// Although the backend worked.
    #[error("restic: {0}")]
    Failed(String),
}

/// The commands for one repository.
pub struct Restic<'a> {
    pub backend: &'a dyn Backend,
    pub password: &'a str,
    /// An absolute path for the cache and temporary files, which the caller removes.
    pub scratch: &'a Path,
    pub env: &'a Env,
}

impl std::fmt::Debug for Restic<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Restic").field("scratch", &self.scratch).finish_non_exhaustive()
    }
}

#[derive(Clone, Copy)]
enum Priority {
    /// On a member, whose requests come first.
    Background,
    /// On a node, where a stopped application may be waiting.
    Normal,
}

/// The repository that a command works on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Repository,
    NewSink,
    /// With the backend's repository as the source.
    Sink,
}

impl Restic<'_> {
    pub(crate) async fn init(&self) -> Result<(), ResticError> {
        self.run(command(Priority::Normal).args(["init", "--no-cache"])).await.map(drop)
    }

    /// Backs up the directory `name` in `parent`, and returns the snapshot's id. It leaves no file behind, even if it is killed.
    pub(crate) async fn backup(&self, parent: &Path, name: &Path, claim: &str) -> Result<String, ResticError> {
        // The directory is named rather than entered, so that its own owner and mode are kept. Every file is read, since a
        // copy has new inodes, and an equal modification time does not prove equal content.
        let mut command = command(Priority::Normal);
        command.args(["backup", "--json", "--force", "--no-scan", "--no-cache", "--tag", claim]);
        let output = self.run(command.arg(Path::new(".").join(name)).current_dir(parent)).await?;

        let mut messages = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let id = messages.find_map(|message| message["snapshot_id"].as_str().map(str::to_owned));
        id.ok_or_else(|| ResticError::Failed("it reported no snapshot".to_owned()))
    }

    pub(crate) async fn restore(&self, snapshot: &str, target: &Path) -> Result<(), ResticError> {
        let arguments = ["restore", "--no-lock", "--sparse", snapshot, "--target"];
        self.run(command(Priority::Normal).args(arguments).arg(target)).await.map(drop)
    }

    /// Downloads, decrypts and checks all data of a snapshot, pack by pack, and discards the result.
    ///
    /// `dump` would make a request for each file, and `check --read-data` would download every other snapshot too.
    pub async fn trial_restore(&self, snapshot: &str) -> Result<(), ResticError> {
        // `copy` passes over data that the index lacks, and `stats` fails there.
        self.run(command(Priority::Background).args(["stats", "--no-lock", "--mode=raw-data", snapshot])).await?;

        let backend = WithSink::new(self.backend);
        let restic = Restic { backend: &backend, ..*self };
        restic.run_on(Target::NewSink, command(Priority::Background).args(["init", "--no-cache"])).await?;

        let arguments = ["copy", "--no-lock", "--compression=off", "--no-extra-verify", snapshot];
        restic.run_on(Target::Sink, command(Priority::Background).args(arguments)).await?;

        // Both commands pass over a snapshot that they cannot load.
        backend
            .has_snapshot()
            .then_some(())
            .ok_or_else(|| ResticError::Failed(format!("snapshot {snapshot} is unreadable")))
    }

    /// Removes the data that no snapshot refers to.
    pub async fn prune(&self) -> Result<(), ResticError> {
        self.run(command(Priority::Background).arg("prune")).await.map(drop)
    }

    async fn run(&self, command: &mut Command) -> Result<String, ResticError> {
        self.run_on(Target::Repository, command).await
    }

    async fn run_on(&self, target: Target, command: &mut Command) -> Result<String, ResticError> {
        version(&self.env.clock).await?;
        let (endpoint, acceptor) = Endpoint::bind(self.backend, self.env).await?;

        if target == Target::Sink {
            command.env("RESTIC_FROM_REPOSITORY", &endpoint.url).env("RESTIC_FROM_PASSWORD", self.password);
        }
        let path = if target == Target::Repository { "" } else { sink::PATH };
        let mut child = command
            .args(["--quiet", "--pack-size=8", "--option=rest.connections=3"])
            .env("RESTIC_REPOSITORY", format!("{}{path}", endpoint.url))
            .env("RESTIC_REST_USERNAME", USER)
            .env("RESTIC_REST_PASSWORD", &endpoint.token)
            .env("RESTIC_PASSWORD", self.password)
            .env("RESTIC_CACHE_DIR", self.scratch.join(".restic-cache"))
            .env("TMPDIR", self.scratch)
            // Its memory grows with the number of cores that it uses.
            .env("GOMAXPROCS", "2")
            .spawn()?;
        let output = read_start(child.stdout.take());
        let errors = read_start(child.stderr.take());

        let (status, output, errors) = tokio::select! {
            exited = futures::future::try_join3(child.wait(), output, errors) => exited?,
            error = endpoint.serve(acceptor) => {
                child.kill().await?;
                return Err(ResticError::Backend(error));
            }
        };

        match (status.code(), endpoint.current_failure()) {
            (Some(0), _) => Ok(output),
            (_, Some(error)) => Err(ResticError::Backend(error)),
            (None, None) => Err(ResticError::Killed),
            (Some(EXIT_LOCKED), None) => Err(ResticError::Locked),
            (Some(code), None) => Err(ResticError::Failed(format!("{} (exit code {code})", summarize(&errors)))),
        }
    }
}

/// The installed version, if it is recent enough.
pub async fn version(clock: &Clock) -> Result<String, ResticError> {
    let output = clock.timeout(VERSION_TIMEOUT, command(Priority::Normal).arg("version").output()).await;
    let output = output.map_err(|_| ResticError::Unusable("`restic version` does not answer".to_owned()))??;
    if output.status.code() == Some(EXIT_NOT_FOUND) {
        let lacks_choom = output.stderr.starts_with(b"setpriv");
        let missing = if lacks_choom { "choom, of util-linux," } else { "restic" };
        return Err(ResticError::Unusable(format!("{missing} is not installed")));
    }

    check_version(&String::from_utf8_lossy(&output.stdout)).map_err(ResticError::Unusable)
}

fn check_version(output: &str) -> Result<String, String> {
    let version = output.strip_prefix("restic ").and_then(|rest| rest.split_whitespace().next()).unwrap_or_default();
    let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());

    match numbers.next().zip(numbers.next()) {
        Some(found) if found >= MIN_VERSION => Ok(version.to_owned()),
        Some(_) => Err(format!("restic {version} is too old")),
        None => Err("`restic version` prints no version".to_owned()),
    }
}

fn command(priority: Priority) -> Command {
    let niceness = match priority {
        Priority::Background => "10",
        Priority::Normal => "0",
    };

    let mut command = Command::new("setpriv");
    // With the OOM score of its parent's unit, a large restic would make the kernel kill pods or the member instead.
    command
        .args(["--pdeathsig", "KILL", "choom", "-n", "1000", "--", "nice", "-n", niceness, "restic"])
        .current_dir("/");
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// Drains the pipe, and keeps its beginning.
async fn read_start(pipe: Option<impl AsyncRead + Unpin>) -> std::io::Result<String> {
    let mut start = Vec::new();
    if let Some(mut pipe) = pipe {
        (&mut pipe).take(MAX_OUTPUT_BYTES).read_to_end(&mut start).await?;
        tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    }

    Ok(String::from_utf8_lossy(&start).into_owned())
}

/// The first errors, which restic prints as text or as JSON.
fn summarize(errors: &str) -> String {
    let message = |line: &str| {
        let json: Value = serde_json::from_str(line).unwrap_or_default();
        let candidates = [text(&json, "/message"), text(&json, "/error/message"), line.trim()];
        candidates.into_iter().find(|candidate| !candidate.is_empty()).map(str::to_owned)
    };

    errors.lines().filter_map(message).take(MAX_ERROR_LINES).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        for version in ["0.17.0", "0.18.1-dev", "0.100.0", "1.0.0"] {
            assert_eq!(check_version(&format!("restic {version} compiled with go1.25")).as_deref(), Ok(version));
        }

        assert_eq!(check_version("restic 0.9.6 compiled").unwrap_err(), "restic 0.9.6 is too old");
        assert_eq!(check_version("").unwrap_err(), "`restic version` prints no version");
    }

    #[tokio::test]
    async fn the_kernel_kills_restic_first() {
        let wrapped = command(Priority::Background);
        let mut wrapper = Command::new(wrapped.as_std().get_program());
        wrapper.args(wrapped.as_std().get_args().take_while(|word| *word != "restic"));

        let output = wrapper.args(["cat", "/proc/self/oom_score_adj"]).output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "1000\n");
    }

    #[test]
    fn errors_are_shown_as_text() {
        let errors = "{\"error\":{\"message\":\"one\"}}\n\ntwo\n{\"message\":\"three\"}\nfour";
        assert_eq!(summarize(errors), "one; two; three");
    }
}
