//! Stops the containers that can write to a claim over its size on a disk that is short of space.
//!
//! Their pods are not evicted: that would free nothing of the claim, delete their `emptyDir` volumes, and lose a pod without a
//! controller. The containers wait, and start again by themselves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_env::Scope;
use quorate_node_network::events::Level;

use crate::host::cgroup::Cgroups;
use crate::pod::run::PodRunner;
use crate::pod::shared::Shared;
use crate::pod::step::is_live_container;
use crate::pod_spec::{PodKey, container, field_path};
use crate::runtime::Container;
use crate::volumes::persistent::Persistent;
use crate::volumes::persistent::sizes::Held;

const RUNTIME_LIMIT: Duration = Duration::from_secs(2);

struct Enforcer {
    runner: PodRunner,
    shared: Arc<Shared>,
    volumes: Arc<Persistent>,
    cgroups: Cgroups,
    /// Ids of containers. On a full disk containerd cannot record their exit, and goes on reporting them as running.
    killed: Mutex<BTreeSet<String>>,
}

pub(super) fn start(runner: PodRunner, shared: Arc<Shared>, scope: &Scope) {
    let Some(host) = runner.host.clone() else { return };
    let Some(volumes) = host.volumes.persistent().cloned() else { return };

    let mut requests = volumes.stop_requests();
    let enforcer = Enforcer { runner, shared, volumes, cgroups: host.cgroups, killed: Mutex::default() };
    scope.spawn_lasting_until_cancelled("claim-sizes", async move {
        while let Some((held, answer)) = requests.recv().await {
            if enforcer.shared.knows_pods() {
                let _abandoned = answer.send(Box::pin(enforcer.stop_writers(&held)).await);
            }
        }
    });
}

impl Enforcer {
    /// Returns whether any was still running.
    async fn stop_writers(&self, held: &Held) -> bool {
        let uids: BTreeSet<&String> = held.keys().map(|(uid, _)| uid).collect();
        if uids.is_empty() {
            self.killed.lock().clear();
            return false;
        }

        let mut pods = self.shared.pods.all();
        pods.retain(|pod| pod.metadata.uid.as_ref().is_some_and(|uid| uids.contains(uid)));
        join_all(pods.iter().map(|pod| self.stop_in(pod))).await.contains(&true)
    }

    async fn stop_in(&self, pod: &Pod) -> bool {
        let uid = PodKey::of(pod).uid;
        let clock = &self.runner.env.clock;
        let Ok(Ok(observed)) = clock.timeout(RUNTIME_LIMIT, Box::pin(self.runner.runtime.observe_pod(&uid))).await
        else {
            // Without the runtime the containers cannot be told apart, and it may have failed for the full disk.
            let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            let is_refused = volumes.any(|volume| self.volumes.check_size(pod, &volume.name).is_err());
            return is_refused && self.cgroups.kill(self.cgroups.pod_path(pod)).await;
        };

        let live = observed.containers.iter().filter(|held| is_live_container(held));
        join_all(live.map(|held| self.stop_if_writer(pod, held))).await.contains(&true)
    }

    /// There is no grace period: a second of writing can be several gigabytes.
    async fn stop_if_writer(&self, pod: &Pod, held: &Container) -> bool {
        let Some((_, spec)) = container(pod, &held.name) else { return false };
        let mut writable = spec.volume_mounts.iter().flatten().filter(|mount| mount.read_only != Some(true));
        let Some(cause) = writable.find_map(|mount| self.volumes.check_size(pod, &mount.name).err()) else {
            return false;
        };

        let was_running = self.cgroups.kill(self.cgroups.container_path(&self.cgroups.pod_path(pod), &held.id)).await;
        if self.killed.lock().contains(&held.id) {
            return false;
        }

        // The runtime is slower, but also reaches containers in virtual machines.
        let stop = Box::pin(self.runner.runtime.stop_container(&held.id, Duration::ZERO));
        if !was_running && !matches!(self.runner.env.clock.timeout(RUNTIME_LIMIT, stop).await, Ok(Ok(()))) {
            return false;
        }
        self.killed.lock().insert(held.id.clone());

        tracing::warn!(pod = %PodKey::of(pod).described(), container = held.name, %cause, "killed a container");
        let message = format!("Killed container {}: {cause}", held.name);
        self.runner.events.container(pod, &field_path(pod, &held.name), Level::Warning, "ClaimOverSize", message);
        true
    }
}
