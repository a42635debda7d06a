//! Unmounts what killed processes have left in this mount namespace.

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};

pub(crate) struct Mount<'a> {
    /// `MAJOR:MINOR`.
    pub(crate) device: &'a str,
    pub(crate) path: String,
}

/// Detaches the matching mounts, the newest first. It tries all, and returns the first failure.
pub(crate) fn detach(is_wanted: impl Fn(&Mount<'_>) -> bool) -> Result<()> {
    let table = std::fs::read_to_string("/proc/thread-self/mountinfo")?;
    let mut outcome = Ok(());

    for mount in table.lines().rev().filter_map(parse).filter(is_wanted) {
        match umount2(mount.path.as_str(), MntFlags::MNT_DETACH) {
            // It went with a peer or a parent, or lies in a dead file system and will go with that.
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT | Errno::EIO) => {}
            failed => outcome = outcome.and(failed.with_context(|| format!("cannot unmount {}", mount.path))),
        }
    }

    outcome
}

fn parse(line: &str) -> Option<Mount<'_>> {
    let mut fields = line.split(' ');

    Some(Mount { device: fields.nth(2)?, path: fields.nth(1)?.replace(r"\040", " ") })
}
