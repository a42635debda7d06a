//! The watchdog of a simulated machine: a task that ends simulated containers, under the real Lease protocol.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_env::{Env, Pause, Scope};
use tokio_util::sync::CancellationToken;

use super::watchdog::{TICK, Table};
use super::{Fencing, Shared, renew};
use crate::runtime::{ContainerState, SimulatedRuntime};

/// The exit code of a process ended by SIGKILL.
const EXIT_KILLED: i32 = 137;

/// A pod's uid stands in for its cgroup.
#[derive(Clone)]
pub(crate) struct SimulatedWatchdog {
    fencing: Fencing,
    runtime: SimulatedRuntime,
    /// For each marked pod, the token that is cancelled when its termination begins.
    endings: Arc<Mutex<BTreeMap<PathBuf, CancellationToken>>>,
}

impl SimulatedWatchdog {
    pub(super) async fn start(
        node: &str,
        runtime: SimulatedRuntime,
        client: &kube::Client,
        env: &Env,
        scope: &Scope,
    ) -> Self {
        let shared = Shared::new(env, Some(env.clock.now()));
        let renewal = renew::run(shared.clone(), client.clone(), node.to_owned());
        scope.spawn_lasting_until_cancelled("fencing-renewal", renewal);
        let watchdog = Self { fencing: Fencing(shared), runtime, endings: Arc::default() };
        let run = watchdog.clone().run(scope.token());
        // As a process of its own, it keeps running while the agent is paused.
        Pause::default().cover(async { scope.spawn("fencing-watchdog", run) }).await;
        watchdog
    }

    pub(super) fn enroll(&self, pod: &Pod, ending: &CancellationToken) -> (&Fencing, PathBuf) {
        let pod = PathBuf::from(pod.metadata.uid.as_deref().unwrap_or_default());
        self.endings.lock().insert(pod.clone(), ending.clone());
        (&self.fencing, pod)
    }

    async fn run(self, agent_exited: CancellationToken) {
        let shared = &self.fencing.0;
        let watching = async {
            loop {
                shared.until_in_use().await;
                self.enforce().await;
                let _woken_or_due = shared.env.clock.timeout(TICK, shared.wake_supervisor.notified()).await;
            }
        };
        agent_exited.run_until_cancelled(watching).await;
        for pod in shared.armed.send_replace(Table::new()).keys() {
            self.kill(pod).await;
        }
    }

    async fn enforce(&self) {
        let shared = &self.fencing.0;
        let (before, table) = (shared.armed.borrow().clone(), shared.table());
        for (pod, permit) in &table {
            if permit.deadline <= shared.boottime() || before.get(pod).is_some_and(|old| old.epoch != permit.epoch) {
                self.kill(pod).await;
            }
            let is_ending = self.endings.lock().get(pod).is_some_and(CancellationToken::is_cancelled);
            if is_ending && self.running(pod).await.is_empty() {
                self.endings.lock().remove(pod);
                shared.change_pods(|pods| drop(pods.remove(pod)));
            }
        }
        if before != table {
            shared.armed.send_replace(table);
        }
    }

    async fn kill(&self, pod: &Path) {
        for id in self.running(pod).await {
            self.runtime.exit(&id, EXIT_KILLED);
        }
    }

    async fn running(&self, pod: &Path) -> Vec<String> {
        let observed = self.runtime.observe(pod.to_str()).await.unwrap_or_default();
        let containers = observed.into_values().flat_map(|pod| pod.containers);
        containers
            .filter(|container| container.state == ContainerState::Running)
            .map(|container| container.id)
            .collect()
    }
}
