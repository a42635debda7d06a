//! A file system of its own for each member, in an image, so that it can be full and lose power without the machine's.

pub mod power;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::fcntl::{FallocateFlags, fallocate};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statvfs::statvfs;
use quorate_env::Clock;

use crate::process::run_words;

/// Room for a long run; the image takes only what is written.
const IMAGE_BYTES: u64 = 2 << 30;
/// Less room than this is none.
const FULL_BYTES: u64 = 64 << 10;

/// Mounts made from now on are seen by this process and what it starts alone, and vanish with the last of them. Must be
/// called before any thread is started.
pub fn keep_mounts_private() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS).context("a mount namespace")?;
    let nothing: Option<&str> = None;
    mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_SLAVE, nothing).context("private mounts")?;
    // What sets the clocks of processes keeps files there, and leaves them behind where a process is killed.
    mount(nothing, "/dev/shm", Some("tmpfs"), MsFlags::empty(), nothing).context("shared memory of this run's own")
}

/// A member that finds its disk full frees room at once, at times before the disk was seen to be full.
const FILL_ATTEMPTS: u32 = 8;

#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    /// Where it is mounted.
    pub folder: PathBuf,
}

impl Disk {
    pub fn create(directory: &Path, name: &str) -> Result<Self> {
        Self::create_at(directory.join(format!("{name}.img")), directory.join(format!("{name}.disk")), IMAGE_BYTES)
    }

    /// An empty file system, mounted at `folder`.
    pub fn create_at(image: PathBuf, folder: PathBuf, bytes: u64) -> Result<Self> {
        let disk = Self { image, folder };
        File::create(&disk.image)?.set_len(bytes)?;
        run_words(&["mkfs.ext4", "-q", "-F", "-m", "0", "-E", "lazy_journal_init=1", text(&disk.image)?])?;

        std::fs::create_dir_all(&disk.folder)?;
        disk.mount()?;
        std::fs::remove_dir(disk.folder.join("lost+found"))?;
        File::open(&disk.folder)?.sync_all()?;

        Ok(disk)
    }

    fn mount(&self) -> Result<()> {
        // Nothing is written back before its time: the less is on the platters, the more a power cut takes.
        run_words(&["mount", "-o", "loop,commit=300,noinit_itable", text(&self.image)?, text(&self.folder)?]).map(drop)
    }

    fn unmount(&self) -> Result<()> {
        run_words(&["umount", text(&self.folder)?]).map(drop)
    }

    /// Take all the room that is left, by a file named so, until the answer is dropped.
    pub fn fill(&self, name: &str) -> Result<Ballast> {
        let mut ballast = Ballast { path: self.folder.join(name), bytes: 0 };
        let file = File::create(&ballast.path)?;
        let before = self.free()?;
        let (mut left, mut asked) = (before, 0);
        for _ in 0..FILL_ATTEMPTS {
            asked += left;
            // The file system needs some of it for itself: it refuses the whole, and yet gives all that it can.
            fallocate(&file, FallocateFlags::empty(), 0, i64::try_from(asked)?).ok();
            left = self.free()?;
            if left < FULL_BYTES {
                break;
            }
        }
        ensure!(left < FULL_BYTES, "{} still has {left} bytes of {before}", self.folder.display());
        ballast.bytes = before.saturating_sub(left);
        Ok(ballast)
    }

    /// Let no write come to an end for `duration`; whatever happens to this process, it is over then. Returns at once.
    pub fn stall(&self, duration: Duration) -> Result<Stall> {
        const SCRIPT: &str = r#"trap '' INT TERM
            fsfreeze --freeze "$1" && { sleep "$2"; fsfreeze --unfreeze "$1"; }"#;
        let mut freezer = Command::new("sh");
        freezer.args(["-c", SCRIPT, "sh"]).arg(&self.folder).arg(duration.as_secs_f64().to_string());
        let freezer = freezer.spawn()?;
        Ok(Stall { freezer, probe: self.folder.join("probe"), clock: Clock::real() })
    }

    fn free(&self) -> Result<u64> {
        let free = statvfs(&self.folder)?;
        Ok(free.blocks_available() * free.fragment_size())
    }

    /// What is on the platters at this moment: all that was synced, and of the rest whatever happened to be written.
    pub fn photograph(&self) -> Result<Photograph> {
        let photograph = Photograph(self.image.with_extension("cut"));
        run_words(&["cp", "--sparse=always", text(&self.image)?, text(&photograph.0)?])?;
        Ok(photograph)
    }

    /// Power is back: what was not on the platters is gone. Nobody may have a file open.
    pub fn return_to(&self, photograph: Photograph) -> Result<()> {
        self.unmount()?;
        std::fs::rename(&photograph.0, &self.image)?;
        self.mount()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A process that did not end may hold it; then it goes with the last one that sees it.
        if let Err(error) = run_words(&["umount", "--lazy", &self.folder.to_string_lossy()]) {
            tracing::warn!(%error, "a member's disk");
        }
    }
}

/// See [`Disk::fill`].
#[derive(Debug)]
pub struct Ballast {
    path: PathBuf,
    pub bytes: u64,
}

impl Drop for Ballast {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(%error, path = %self.path.display(), "the disk stays full");
        }
    }
}

/// See [`Disk::stall`].
#[derive(Debug)]
pub struct Stall {
    freezer: Child,
    probe: PathBuf,
    clock: Clock,
}

impl Stall {
    /// Wait until it is over; returns how long a write took that met it.
    pub fn wait(mut self) -> Result<Duration> {
        let mut longest = Duration::ZERO;
        // The first ones may come before it has begun.
        while self.freezer.try_wait()?.is_none() {
            let began = self.clock.now();
            std::fs::write(&self.probe, "written")?;
            longest = longest.max(self.clock.now().saturating_duration_since(began));
        }
        ensure!(self.freezer.wait()?.success(), "the disk was not stalled, or stays so");
        Ok(longest)
    }
}

/// See [`Disk::photograph`].
#[derive(Debug)]
pub struct Photograph(PathBuf);

fn text(path: &Path) -> Result<&str> {
    path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))
}
