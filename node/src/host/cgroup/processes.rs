//! Lists and kills the processes of a cgroup without the container runtime.

use std::collections::BTreeSet;
use std::path::PathBuf;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_env::blocking;

use super::Cgroups;

/// The processes in and below these cgroup directories.
pub(super) fn below(mut directories: Vec<PathBuf>) -> BTreeSet<i32> {
    let mut processes = BTreeSet::new();
    while let Some(directory) = directories.pop() {
        let listed = std::fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
        // The kernel shows a process of another PID namespace as 0.
        processes.extend(listed.lines().filter_map(|line| line.parse::<i32>().ok()).filter(|pid| *pid > 0));

        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        directories.extend(children.map(|entry| entry.path()));
    }
    processes
}

impl Cgroups {
    /// Sends SIGKILL to the processes in and below the cgroup. Returns whether there were any.
    pub(crate) async fn kill(&self, path: PathBuf) -> bool {
        let directories = self.hierarchies.iter().map(|own| own.directory(&path)).collect();
        let is_killed = |pid: &i32| kill(Pid::from_raw(*pid), Signal::SIGKILL).is_ok();
        blocking(move || below(directories).into_iter().filter(is_killed).count() > 0).await
    }
}
