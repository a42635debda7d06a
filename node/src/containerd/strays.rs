//! The processes of a built-in containerd whose files were deleted while it ran. No runtime lists their containers.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_env::{Clock, blocking};

use super::{CONFIGURATION_FILE, STOP_LIMIT, STOP_POLL};
use crate::config::CONTAINERD_SOCKET;

/// The shim of a pod that has just been removed exits by itself.
const GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("the processes {0:?} do not end; reboot the machine, then reset again")]
pub(crate) struct StillRunning(BTreeSet<i32>);

struct Process {
    id: i32,
    parent: i32,
    is_containerds: bool,
}

/// The containerd of `directory`, its shims and all their descendants.
pub(crate) async fn find(directory: &Path) -> BTreeSet<i32> {
    let directory = directory.to_owned();
    blocking(move || {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        with_descendants(&ids.filter_map(|id| inspect(id, &directory)).collect::<Vec<_>>())
    })
    .await
}

/// To be called when the containerd that the directory's files describe has stopped.
pub(crate) async fn end(directory: &Path, clock: &Clock) -> Result<(), StillRunning> {
    let began = clock.now();
    loop {
        let (left, waited) = (find(directory).await, clock.now() - began);
        if left.is_empty() {
            return Ok(());
        }
        if waited > STOP_LIMIT {
            return Err(StillRunning(left));
        }
        if waited > GRACE {
            for id in left {
                let _already_gone = kill(Pid::from_raw(id), Signal::SIGKILL);
            }
        }
        clock.sleep(STOP_POLL).await;
    }
}

fn inspect(id: i32, directory: &Path) -> Option<Process> {
    let status = std::fs::read(format!("/proc/{id}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok())?;
    // A node in a container on this machine has another directory under the same path.
    let mounts = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
    let is_containerds = serves(&std::fs::read(format!("/proc/{id}/cmdline")).ok()?, directory)
        && mounts(&id.to_string()).is_some_and(|theirs| Some(theirs) == mounts("self"));
    Some(Process { id, parent, is_containerds })
}

/// containerd's command line names its configuration, and a shim's names the socket.
fn serves(command_line: &[u8], directory: &Path) -> bool {
    let mut words = command_line.split(|byte| *byte == 0).map(|word| Path::new(std::ffi::OsStr::from_bytes(word)));
    let program = words.next().and_then(Path::file_name).unwrap_or_default();
    let files = [CONFIGURATION_FILE, CONTAINERD_SOCKET].map(|name| directory.join(name));
    directory.is_absolute()
        && program.as_bytes().starts_with(b"containerd")
        && words.any(|word| files.iter().any(|file| file == word))
}

fn with_descendants(processes: &[Process]) -> BTreeSet<i32> {
    let mut found = BTreeSet::new();
    loop {
        let belongs = |process: &&Process| process.is_containerds || found.contains(&process.parent);
        let more: BTreeSet<i32> = processes.iter().filter(belongs).map(|process| process.id).collect();
        if more == found {
            return found;
        }
        found = more;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directorys_containerd_and_shims_are_matched() {
        for (command_line, directory, expected) in [
            ("containerd --config /n/containerd/config.toml", "/n/containerd", true),
            ("/usr/bin/containerd-shim-runc-v2 -id 1 -address /n/containerd/c.sock", "/n/containerd", true),
            ("/usr/bin/containerd-shim-runc-v2 -id 1 -address /m/n/containerd/c.sock", "/n/containerd", false),
            ("ctr --address /n/containerd/c.sock events", "/n/containerd", false),
            ("containerd --config n/containerd/config.toml", "n/containerd", false),
            ("", "/n/containerd", false),
        ] {
            let matched = serves(command_line.replace(' ', "\0").as_bytes(), Path::new(directory));
            assert_eq!(matched, expected, "{command_line}");
        }
    }

    #[test]
    fn descendants_are_included_and_parents_are_not() {
        let processes = [(4, 3, false), (3, 2, false), (2, 1, true), (1, 0, false), (5, 1, false)];
        let processes = processes.map(|(id, parent, is_containerds)| Process { id, parent, is_containerds });
        assert_eq!(with_descendants(&processes), [2, 3, 4].into());
    }
}
