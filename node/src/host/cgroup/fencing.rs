//! What fencing needs of the cgroups.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::Pod;
use quorate_env::blocking;

use super::{CgroupError, Cgroups, Hierarchy};

impl Cgroups {
    /// Whether the machine has the `pids` controller.
    pub(crate) fn limits_processes(&self) -> bool {
        self.process_hierarchy().is_some()
    }

    /// The pod's directory in the hierarchy of the `pids` controller. A slice has none that will do: systemd can reset the
    /// limit that keeps a fenced pod from starting processes.
    pub(crate) fn process_directory(&self, pod: &Pod) -> Option<PathBuf> {
        Some(self.process_hierarchy().filter(|_| !self.is_systemd())?.directory(&self.pod_path(pod)))
    }

    fn process_hierarchy(&self) -> Option<&Hierarchy> {
        self.hierarchies.iter().find(|hierarchy| {
            let listed = || std::fs::read_to_string(hierarchy.mount.join("cgroup.controllers")).unwrap_or_default();
            hierarchy.has("pids") || hierarchy.is_v2 && listed().split_whitespace().any(|name| name == "pids")
        })
    }

    /// Moves a process out of the agent's cgroups, into one beside the pods'.
    pub(crate) async fn isolate(&self, name: &str, process: u32) -> Result<(), CgroupError> {
        let (path, hierarchies) = (self.root.with_file_name(name), self.hierarchies.clone());
        blocking(move || {
            hierarchies.iter().try_for_each(|hierarchy| {
                hierarchy.make(&path)?;
                let file = hierarchy.directory(&path).join("cgroup.procs");
                std::fs::write(&file, process.to_string())
                    .map_err(|source| CgroupError { path: file.display().to_string(), source })
            })
        })
        .await
    }
}
