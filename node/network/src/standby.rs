//! Processes that stand in for the agent while it is away.
//!
//! The agent starts a shell that waits for its input to end. When the agent is gone, the shell becomes the agent's binary,
//! which serves for as long as the owner file has its process id.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

/// The first argument of each standby, and the name of its owner file.
pub const DNS: &str = "dns-standby";
pub const WIREGUARD: &str = "wireguard-standby";
pub(crate) const OWNER_CHECK: Duration = Duration::from_millis(100);
const WAIT_THEN_SERVE: &str = r#"read -r _; [ -e "$0" ] && exec "$@""#;

/// Makes all standbys exit, or never start.
pub async fn dismiss(directory: &Path) {
    for name in [DNS, WIREGUARD] {
        Post { directory: directory.to_owned(), name }.vacate().await;
    }
}

/// The place of one standby.
#[derive(Debug, Clone)]
pub(crate) struct Post {
    pub(crate) directory: PathBuf,
    pub(crate) name: &'static str,
}

impl Post {
    pub(crate) fn owner_file(&self) -> PathBuf {
        self.directory.join(self.name)
    }

    /// `prepare` adds arguments and output streams. The standby begins when the child is dropped.
    pub(crate) fn fill(
        &self,
        binary: &Path,
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> std::io::Result<tokio::process::Child> {
        let mut shell = Command::new("sh");
        shell.args(["-c", WAIT_THEN_SERVE]).arg(self.owner_file()).arg(binary).arg(self.name).arg(&self.directory);
        prepare(&mut shell).env_remove("NOTIFY_SOCKET").stdin(Stdio::piped()).process_group(0);

        let child = tokio::process::Command::from(shell).spawn()?;
        std::fs::write(self.owner_file(), child.id().unwrap_or_default().to_string())?;
        Ok(child)
    }

    pub(crate) async fn vacate(&self) {
        let _none_there = tokio::fs::remove_file(self.owner_file()).await;
    }

    /// The process id in the owner file, if that standby runs. The file outlives a reboot.
    pub(crate) fn holder(&self) -> Option<u32> {
        self.owner().filter(|id| self.runs(*id))
    }

    pub(crate) fn runs(&self, id: u32) -> bool {
        let command = std::fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
        command.split(|byte| *byte == 0).any(|word| word == self.name.as_bytes())
    }

    pub(crate) fn is_own(&self) -> bool {
        self.owner() == Some(std::process::id())
    }

    fn owner(&self) -> Option<u32> {
        std::fs::read_to_string(self.owner_file()).ok()?.parse().ok()
    }
}

/// A standby's `main`. It has no log, so it reports nothing.
pub(crate) fn main(name: &'static str, stand_by: impl AsyncFnOnce(Post) -> Option<()>) -> ExitCode {
    let post = std::env::args_os().nth(2).map(|directory| Post { directory: directory.into(), name });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();

    let served = runtime.ok().zip(post).and_then(|(runtime, post)| runtime.block_on(stand_by(post)));
    served.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
