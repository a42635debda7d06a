//! A disk that a test can fill up: a tmpfs of its own, which only root can mount, or whoever is taken for root in a
//! namespace.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

const BLOCK_BYTES: usize = 64 << 10;

/// Unmounted when dropped, also by a panic.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    pub fn mount(at: &Path, megabytes: u32) -> Result<Self> {
        let size = format!("size={megabytes}m");
        let mounted = mount(Some("tmpfs"), at, Some("tmpfs"), MsFlags::empty(), Some(size.as_str()));
        mounted.context("a tmpfs, for which tests need root or user namespaces")?;
        Ok(Self(at.to_owned()))
    }

    /// The file that takes up the room.
    pub fn ballast(&self) -> PathBuf {
        self.0.join("ballast")
    }

    /// Take all that is left at the moment, beside what was taken before.
    pub fn fill(&self) -> Result<()> {
        let mut file = OpenOptions::new().create(true).append(true).open(self.ballast())?;
        let block = vec![0x5a; BLOCK_BYTES];
        while file.write_all(&block).is_ok() {}
        Ok(())
    }

    /// Give back all that was taken.
    pub fn free(&self) -> Result<()> {
        Ok(std::fs::remove_file(self.ballast())?)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // What is still mounted cannot be removed either, which the owner of the directory tells.
        umount2(&self.0, MntFlags::MNT_DETACH).ok();
    }
}

/// For the beginning of a test that mounts: the test of that name is run in a process and with mounts of its own, and this one
/// has nothing left to do. The stores of one process share RocksDB's threads, which sleep after they have met a full disk.
pub fn is_done_elsewhere(test: &str) -> Result<bool> {
    const ALONE: &str = "QUORATE_TEST_ALONE";
    if std::env::var_os(ALONE).is_some() {
        return Ok(false);
    }
    let mut unshare = Command::new("unshare");
    unshare.args((!nix::unistd::geteuid().is_root()).then_some("--map-root-user"));
    unshare.env(ALONE, "1").arg("--mount").arg(std::env::current_exe()?);
    let output = unshare.args(["--exact", test]).output().context("unshare of util-linux")?;
    let [told, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(
        output.status.success() && told.contains(" 1 passed"),
        "{test} by itself: {}\n{told}{errors}",
        output.status
    );
    Ok(true)
}
