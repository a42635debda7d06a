//! A power cut: the file system is shut down without a flush, and later mounted again from what had reached its image.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::libc;
use nix::sys::stat::{major, minor};

use super::Disk;
use crate::await_until::await_uninterrupted;
use crate::mounts;

const EXT4_IOC_SHUTDOWN: libc::Ioctl = libc::_IOR::<u32>(b'X' as u32, 125);
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
/// For the kernel to tear down the mount namespaces of killed containers.
const RELEASE_DEADLINE: Duration = Duration::from_secs(60);

/// A disk on which every access fails.
#[derive(Debug)]
pub struct Unpowered<'a> {
    disk: &'a Disk,
    /// `MAJOR:MINOR` of its loop device.
    device: String,
}

/// From now on nothing reaches the image.
pub fn cut(disk: &Disk) -> Result<Unpowered<'_>> {
    let folder = File::open(&disk.folder)?;
    let number = folder.metadata()?.dev();
    let unpowered = Unpowered { disk, device: format!("{}:{}", major(number), minor(number)) };

    // Were the image not mounted, the folder would be on the machine's own file system.
    anyhow::ensure!(unpowered.is_attached(), "{} is not mounted", disk.image.display());
    shut_down(&folder).with_context(|| format!("cannot shut down {}", disk.folder.display()))?;

    Ok(unpowered)
}

#[expect(unsafe_code, reason = "no library wraps this ioctl")]
fn shut_down(folder: &File) -> nix::Result<()> {
    let flags = EXT4_GOING_FLAGS_NOLOGFLUSH;

    // SAFETY: the descriptor is open, and the kernel only reads the one `u32`.
    Errno::result(unsafe { libc::ioctl(folder.as_raw_fd(), EXT4_IOC_SHUTDOWN, &raw const flags) }).map(drop)
}

impl Unpowered<'_> {
    /// Mounts the disk again, which replays its journal. Its bind mounts are gone, as after a reboot.
    pub fn restore(self) -> Result<()> {
        // `mount` would reuse an attached loop device, and with it the dead file system.
        let what = format!("the last user of {} to exit", self.disk.folder.display());
        mounts::detach(|mount| mount.device == self.device)?;
        await_uninterrupted(&what, RELEASE_DEADLINE, || Ok((!self.is_attached()).then_some(())))?;

        self.disk.mount()
    }

    fn is_attached(&self) -> bool {
        let backing = std::fs::read_to_string(format!("/sys/dev/block/{}/loop/backing_file", self.device));

        backing.is_ok_and(|path| self.disk.image.canonicalize().is_ok_and(|image| image == Path::new(path.trim_end())))
    }
}
