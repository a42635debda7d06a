//! A disk image on which no write completes.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use super::{Mechanism, threads};
use crate::disk::Disk;

/// Thaws when its standard input closes, and so also when this process is killed.
const SCRIPT: &str = r#"trap '' HUP INT PIPE TERM
    fsfreeze --freeze "$1" && { echo; read -r _; fsfreeze --unfreeze "$1"; }"#;

#[derive(Debug)]
pub(super) struct FrozenFileSystem {
    pid: u32,
    freezer: Child,
}

impl FrozenFileSystem {
    pub(super) fn freeze(pid: u32, disk: &Disk) -> Result<Self> {
        let mut command = Command::new("sh");
        command.args(["-c", SCRIPT, "sh"]).arg(&disk.folder);
        let mut freezer = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;

        if freezer.stdout.take().context("no pipe from fsfreeze")?.read_exact(&mut [0]).is_err() {
            bail!("cannot freeze {}: fsfreeze ended with {}", disk.folder.display(), freezer.wait()?);
        }

        Ok(Self { pid, freezer })
    }
}

impl Mechanism for FrozenFileSystem {
    fn evidence(&self) -> Result<Option<String>> {
        let waiting = threads::list(self.pid).into_iter().filter(|thread| thread.state == 'D');
        let names: Vec<String> = waiting.map(|thread| thread.name).collect();

        Ok((!names.is_empty()).then(|| format!("threads that waited for the disk: {}", names.join(", "))))
    }

    fn heal(&mut self) -> Result<()> {
        // Waiting closes its standard input.
        ensure!(self.freezer.wait()?.success(), "the file system is still frozen");
        Ok(())
    }
}
