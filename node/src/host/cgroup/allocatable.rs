//! The limits of `kubepods`, which keep all pods together out of what is reserved for the system.

use std::path::Path;
use std::time::Duration;

use quorate_env::{Scope, blocking};
use quorate_node_network::events::{Level, Recorder, node_reference};

use super::{CgroupError, Cgroups, Hierarchy, systemd};

const RETRY_PERIOD: Duration = Duration::from_secs(5);
/// An empty file that exists while the node has a reservation.
const MARKER: &str = "limits-kubepods";

/// `None` lifts the limit of an earlier start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PodsLimits {
    pub memory: Option<i64>,
    pub pids: Option<i64>,
}

impl PodsLimits {
    /// Whether the limits of `kubepods` are this agent's to write. Without a reservation, now or at an earlier start, they
    /// are the administrator's. `root` is the node's directory.
    async fn are_managed(self, root: &Path) -> bool {
        let marker = root.join(MARKER);
        if self == Self::default() {
            return blocking(move || std::fs::remove_file(marker).is_ok()).await;
        }
        if let Err(error) = blocking(move || std::fs::write(marker, "")).await {
            tracing::warn!(%error, "if the reservation is removed, the limits of kubepods will stay until a reboot");
        }
        true
    }
}

impl Cgroups {
    /// Sets the limits. If that fails, an event says why, and it is retried until the scope ends.
    pub(crate) async fn limit_pods(
        &self,
        limits: PodsLimits,
        root: &Path,
        node: &str,
        events: &Recorder,
        scope: &Scope,
    ) {
        if !limits.are_managed(root).await {
            return;
        }
        self.pods_limits.get_or_init(|| limits);
        let Err(error) = self.try_limit_pods(limits).await else { return };
        let message = format!("Failed to update Node Allocatable limits: {error}: {}", error.source);
        tracing::warn!("{message}");
        events.record(node_reference(node), Level::Warning, "FailedNodeAllocatableEnforcement", message);
        let (this, node, events) = (self.clone(), node_reference(node), events.clone());
        scope.spawn_until_cancelled("kubepods-limits", async move {
            while this.try_limit_pods(limits).await.is_err() {
                this.clock.sleep(RETRY_PERIOD).await;
            }
            let message = "Updated Node Allocatable limit across pods".to_owned();
            events.record(node, Level::Normal, "NodeAllocatableEnforced", message);
        });
    }

    /// How much memory pods have left below their common limit, whether or not the kernel has that limit.
    pub(crate) async fn memory_left_for_pods(&self) -> Option<i64> {
        let limit = self.pods_limits.get()?.memory?;
        Some((limit - self.usage(self.placed(self.root.clone())).await.memory.used?).max(0))
    }

    async fn try_limit_pods(&self, limits: PodsLimits) -> Result<(), CgroupError> {
        let path = self.placed(self.root.clone());
        let usage = self.usage(path.clone()).await;
        if limits == (PodsLimits { memory: usage.memory.limit, pids: usage.pids.limit }) {
            return Ok(());
        }
        // The OOM killer would choose its victims regardless of priority.
        if usage.memory.used.zip(limits.memory).is_some_and(|(used, limit)| used > limit) {
            let source = std::io::Error::other("pods use more memory than is left for them; waiting for evictions");
            return Err(CgroupError { path: path.display().to_string(), source });
        }
        if self.is_systemd() {
            let property = |name: &str, limit| format!("{name}={}", or_unlimited(limit, "infinity"));
            let properties = [property("MemoryMax", limits.memory), property("TasksMax", limits.pids)];
            systemd::set(&self.clock, &path, &properties).await?;
            return systemd::start(&self.clock, &path).await;
        }
        let hierarchies = self.hierarchies.clone();
        blocking(move || hierarchies.iter().try_for_each(|hierarchy| write(hierarchy, &path, limits))).await
    }
}

fn or_unlimited(limit: Option<i64>, unlimited: &str) -> String {
    limit.map_or_else(|| unlimited.to_owned(), |limit| limit.to_string())
}

fn write(hierarchy: &Hierarchy, path: &Path, limits: PodsLimits) -> Result<(), CgroupError> {
    hierarchy.make(path)?;
    for (file, value) in [
        ("memory.limit_in_bytes", or_unlimited(limits.memory, "-1")),
        ("memory.max", or_unlimited(limits.memory, "max")),
        ("pids.max", or_unlimited(limits.pids, "max")),
    ] {
        let file = hierarchy.directory(path).join(file);
        if file.exists() {
            std::fs::write(&file, value).map_err(|source| CgroupError { path: file.display().to_string(), source })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_limits_of_an_earlier_reservation_are_lifted() {
        let root = tempfile::tempdir().unwrap();
        for (memory, are_managed) in [(None, false), (Some(800), true), (None, true), (None, false)] {
            assert_eq!(PodsLimits { memory, pids: None }.are_managed(root.path()).await, are_managed);
        }
    }

    #[tokio::test]
    async fn a_limit_waits_until_pods_fit_below_it_and_is_lifted_with_the_reservation() {
        let mount = tempfile::tempdir().unwrap();
        let file = |name: &str| mount.path().join("kubepods").join(name);
        std::fs::create_dir(file("")).unwrap();
        for (name, text) in [("memory.current", "900"), ("memory.max", "max"), ("memory.stat", "inactive_file 100")] {
            std::fs::write(file(name), text).unwrap();
        }
        let hierarchies = vec![Hierarchy { mount: mount.path().to_owned(), is_v2: true, controllers: Vec::new() }];
        let cgroups = Cgroups { hierarchies, ..Cgroups::find("/", quorate_env::Clock::real()).await.unwrap() };
        for (memory, is_set, written) in [(Some(799), false, "max"), (Some(800), true, "800"), (None, true, "max")] {
            assert_eq!(cgroups.try_limit_pods(PodsLimits { memory, pids: None }).await.is_ok(), is_set);
            assert_eq!(std::fs::read_to_string(file("memory.max")).unwrap(), written);
        }
    }
}
