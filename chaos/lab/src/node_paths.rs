//! Keeps nodes under test from the machine's own `/var/lib/kubelet` and `/var/log`.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;

use anyhow::{Context, Result};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

/// Set by a caller that has made a mount namespace for the lab, and wants the nodes in it.
const HAS_NAMESPACE: &str = "QUORATE_LAB_HAS_MOUNT_NAMESPACE";
const NONE: Option<&str> = None;

/// Gives this process and its children an empty `/var/log`, and a `/var/lib` without `kubelet`. The first node takes both.
pub(crate) fn isolate() -> Result<()> {
    if std::env::var_os(HAS_NAMESPACE).is_none() {
        unshare(CloneFlags::CLONE_NEWNS).context("a mount namespace")?;
        for propagation in [MsFlags::MS_SLAVE, MsFlags::MS_SHARED] {
            mount(NONE, "/", NONE, MsFlags::MS_REC | propagation, NONE).context("the propagation of mounts")?;
        }
    }
    let machine = File::open("/var/lib").context("/var/lib")?;
    for directory in ["/var/lib", "/var/log"] {
        mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), Some("mode=755")).context(directory)?;
    }
    // A mount on /var/lib/kubelet alone would need that directory on the machine. The others may hold the clone or a tool.
    for entry in std::fs::read_dir(format!("/proc/self/fd/{}", machine.as_raw_fd()))? {
        let entry = entry?;
        let (source, target) = (entry.path(), Path::new("/var/lib").join(entry.file_name()));
        if entry.file_name() != "kubelet" && source.is_dir() {
            std::fs::create_dir(&target)?;
            mount(Some(&source), &target, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)
                .with_context(|| target.display().to_string())?;
        }
    }
    Ok(())
}
