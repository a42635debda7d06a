//! Reads what a cgroup uses, and changes the limits of a pod's cgroup while the pod runs.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use quorate_env::blocking;

use super::{Cgroups, Hierarchy, PodLimits, systemd};
use crate::instruments::{KUBELET, Timer};

/// Version 1 writes "no limit" as a number close to the largest one.
const UNLIMITED: i64 = 1 << 60;

/// The use of one resource. Either value is absent where the kernel has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gauge {
    pub used: Option<i64>,
    pub limit: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CgroupUsage {
    /// The working set: all memory but the inactive page cache.
    pub memory: Gauge,
    pub pids: Gauge,
}

impl Cgroups {
    pub(crate) async fn pod_usage(&self, pod: &Pod) -> CgroupUsage {
        self.usage(self.pod_path(pod)).await
    }

    /// Of the cgroup that `--cgroup-root` names. Limits that an administrator sets on it bound the node.
    pub(crate) async fn node_usage(&self) -> CgroupUsage {
        match self.root.parent().filter(|own| *own != Path::new("/")) {
            Some(own) => self.usage(self.placed(own.to_owned())).await,
            None => CgroupUsage::default(),
        }
    }

    pub(super) async fn usage(&self, path: PathBuf) -> CgroupUsage {
        let hierarchies = self.hierarchies.clone();
        blocking(move || {
            let first = |read: fn(&Hierarchy, &Path) -> Option<Gauge>| {
                hierarchies
                    .iter()
                    .find_map(|hierarchy| read(hierarchy, &hierarchy.directory(&path)))
                    .unwrap_or_default()
            };
            CgroupUsage { memory: first(memory), pids: first(pids) }
        })
        .await
    }

    /// Gives a pod's cgroup the larger of two specifications' limits, so that containers of either size fit into it.
    pub(crate) async fn widen(&self, from: &Pod, to: &Pod) {
        let (old, new) = (PodLimits::of(from), PodLimits::of(to));
        let larger = |old: Option<i64>, new: Option<i64>| Some(old?.max(new?));
        let (cpu_quota, memory) = (larger(old.cpu_quota, new.cpu_quota), larger(old.memory, new.memory));
        self.set_limits(to, PodLimits { cpu_shares: new.cpu_shares, cpu_quota, memory }).await;
    }

    /// Gives a pod's cgroup exactly its limits. The error says why that would kill its containers.
    pub(crate) async fn narrow(&self, pod: &Pod) -> Result<(), String> {
        let (limits, memory) = (PodLimits::of(pod), self.pod_usage(pod).await.memory);
        if let (Some(limit), Some(used)) = (limits.memory, memory.used)
            && used > limit
        {
            return Err(format!(
                "cannot decrease memory limits: attempting to set pod memory limit ({limit}) below current usage ({used})"
            ));
        }
        self.set_limits(pod, limits).await;
        Ok(())
    }

    async fn set_limits(&self, pod: &Pod, limits: PodLimits) {
        let _timer = Timer::start(&KUBELET.cgroups, "update", &self.clock);
        let (path, hierarchies) = (self.pod_path(pod), self.hierarchies.clone());
        if self.is_systemd() {
            return self.set_properties(&path, &systemd::properties(&limits, self.is_unified())).await;
        }
        blocking(move || {
            for hierarchy in &hierarchies {
                hierarchy.limit(&path, &limits);
            }
        })
        .await;
    }
}

fn number(directory: &Path, file: &str) -> Option<i64> {
    std::fs::read_to_string(directory.join(file)).ok()?.trim().parse().ok().filter(|number| *number < UNLIMITED)
}

fn memory(hierarchy: &Hierarchy, directory: &Path) -> Option<Gauge> {
    let (usage, limit, inactive) = if hierarchy.is_v2 {
        ("memory.current", "memory.max", "inactive_file ")
    } else {
        ("memory.usage_in_bytes", "memory.limit_in_bytes", "total_inactive_file ")
    };
    let usage = number(directory, usage)?;
    let stat = std::fs::read_to_string(directory.join("memory.stat")).ok()?;
    let inactive: i64 = stat.lines().find_map(|line| line.strip_prefix(inactive)?.parse().ok())?;
    Some(Gauge { used: Some((usage - inactive).max(0)), limit: number(directory, limit) })
}

fn pids(_: &Hierarchy, directory: &Path) -> Option<Gauge> {
    Some(Gauge { used: Some(number(directory, "pids.current")?), limit: number(directory, "pids.max") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_2_reports_its_working_set_and_limits() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("memory.current", "100\n"),
            ("memory.max", "max\n"),
            ("memory.stat", "anon 50\ninactive_file 30\nactive_file 20\n"),
            ("pids.current", "3\n"),
            ("pids.max", "9\n"),
        ] {
            std::fs::write(mount.path().join(file), text).unwrap();
        }
        let hierarchy = Hierarchy { mount: mount.path().to_owned(), is_v2: true, controllers: Vec::new() };
        assert_eq!(memory(&hierarchy, mount.path()), Some(Gauge { used: Some(70), limit: None }));
        assert_eq!(pids(&hierarchy, mount.path()), Some(Gauge { used: Some(3), limit: Some(9) }));
    }
}
