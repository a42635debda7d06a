//! Pods that are deleted, evicted or paused. Only those of the scenario's namespaces are ever listed.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use quorate_lab::await_until::{await_true, await_until};
use quorate_reflector::client::{Request, text};
use serde_json::{Value, json};

use super::follow::{self, Follower};
use super::{Injection, freeze, process};
use crate::spec::step::Action;
use crate::spec::target::Target;
use crate::testbed::Testbed;
use crate::world::World;

/// How long a disruption budget may refuse an eviction.
const EVICTION_DEADLINE: Duration = Duration::from_secs(120);
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);
/// Beyond the pod's grace period.
const REMOVAL_DEADLINE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Pod {
    pub(crate) cluster: usize,
    pub(crate) object: Value,
}

/// The running pods of the scenario's namespaces that match `selector`.
pub(crate) fn list(world: &World<'_>, selector: &str) -> Result<Vec<Pod>> {
    let mut pods = Vec::new();
    for cluster in world.workload_clusters().filter(|cluster| world.testbed.is_none_or(|at| at.has_api(*cluster))) {
        for namespace in world.scenario.namespace_names() {
            let objects = world.apis[cluster].list(&format!("/api/v1/namespaces/{namespace}/pods"), selector)?;
            pods.extend(objects.into_iter().map(|object| Pod { cluster, object }));
        }
    }
    pods.retain(Pod::is_running);
    Ok(pods)
}

/// Every pod that a target can hit; there is at least one.
pub(crate) fn matching(world: &World<'_>, target: &Target) -> Result<Vec<Pod>> {
    let selector = target.selector().context("not a target of pods")?.to_string();
    let pods = list(world, &selector)?;
    let namespaces = world.scenario.namespace_names().join(", ");
    ensure!(!pods.is_empty(), "no running pod in {namespaces} matches {selector}; check the selector and `namespaces`");
    Ok(pods)
}

/// The pods that a target is at this moment.
pub(super) fn choose_pods(injection: &Injection<'_>, target: &Target) -> Result<Vec<Pod>> {
    let mut pods = matching(injection.world, target)?;
    let Some(count) = target.draws(pods.len()) else { return Ok(pods) };

    let draw = |_| pods.swap_remove(usize::try_from(injection.random.below(pods.len() as u64)).unwrap_or(0));
    Ok((0..count).map(draw).collect())
}

fn begin(injection: &Injection<'_>) -> Result<Vec<Pod>> {
    let pods = choose_pods(injection, &injection.fault.target)?;
    injection.begin(pods.iter().map(Pod::title).collect());
    Ok(pods)
}

/// `kill` sends SIGKILL and deletes; `stop` evicts, which respects disruption budgets.
pub(super) fn remove(injection: &Injection<'_>) -> Result<String> {
    let (world, pods) = (injection.world, begin(injection)?);
    let is_kill = injection.fault.action == Action::Kill;
    for pod in &pods {
        ensure!(!world.is_halted(), "{} was spared", pod.title());
        if is_kill {
            pod.kill(world)?;
        } else {
            pod.evict(world)?;
        }
    }
    pods.iter().try_for_each(|pod| pod.await_removal(world, || false))?;
    Ok(format!("pods {} and gone: {}", if is_kill { "deleted" } else { "evicted" }, pods.len()))
}

pub(super) fn pause(injection: &Injection<'_>) -> Result<String> {
    let world = injection.world;
    let testbed = world.testbed()?;
    let mut follower = Follower::new(injection, &injection.fault.target)?;
    injection.begin(follower.select(&follow::sampled(world)).into_iter().map(Pod::title).collect());

    freeze::hold(injection, || {
        let pods = follow::sampled(world);
        let pods = follower.select(&pods);
        injection.add_targets(pods.iter().map(|pod| pod.title()));

        let mut processes = processes(testbed, &pods)?;
        processes.retain(|pid| !is_runtime(*pid));
        Ok(processes)
    })
}

/// runc is in a container's cgroup while it starts a process there. Stopping it would hang the node's runtime.
fn is_runtime(pid: i32) -> bool {
    std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|words| words.ends_with(b"runc\0init\0"))
}

fn processes(testbed: &Testbed, pods: &[&Pod]) -> Result<Vec<i32>> {
    let is_inside = |pid: &i32| {
        let cgroups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        pods.iter().any(|pod| cgroups.contains(pod.uid()))
    };

    let mut processes = Vec::new();
    for node in testbed.topology.select(|machine| pods.iter().any(|pod| machine.name == pod.node())) {
        processes.extend(testbed.processes(node)?.into_iter().filter(is_inside));
    }
    Ok(processes)
}

impl Pod {
    pub(crate) fn namespace(&self) -> &str {
        text(&self.object, "/metadata/namespace")
    }

    pub(crate) fn node(&self) -> &str {
        text(&self.object, "/spec/nodeName")
    }

    pub(super) fn is_running(&self) -> bool {
        text(&self.object, "/status/phase") == "Running" && self.object["metadata"]["deletionTimestamp"].is_null()
    }

    fn uid(&self) -> &str {
        text(&self.object, "/metadata/uid")
    }

    pub(crate) fn title(&self) -> String {
        format!("{}/{}", self.namespace(), text(&self.object, "/metadata/name"))
    }

    pub(super) fn path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods/{}", self.namespace(), text(&self.object, "/metadata/name"))
    }

    pub(super) fn processes(&self, testbed: &Testbed) -> Result<Vec<i32>> {
        processes(testbed, &[self])
    }

    /// Stopped processes handle no SIGTERM, and are not restarted before the deletion. An existing cluster's are out of
    /// reach, and get the shortest grace period: with none, a StatefulSet could run the pod twice.
    pub(crate) fn kill(&self, world: &World<'_>) -> Result<()> {
        let processes = world.testbed.map_or(Ok(Vec::new()), |testbed| self.processes(testbed))?;
        process::signal(&processes, Signal::SIGSTOP);
        let seconds = u8::from(processes.is_empty());
        let options = json!({"gracePeriodSeconds": seconds, "preconditions": {"uid": self.uid()}});
        let deleted = world.apis[self.cluster].retry(&Request::delete(&self.path(), &options));
        process::signal(&processes, Signal::SIGKILL);
        deleted.map(drop).with_context(|| self.title())
    }

    pub(super) fn evict(&self, world: &World<'_>) -> Result<()> {
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": self.object["metadata"]["name"], "namespace": self.namespace()},
            "deleteOptions": {"preconditions": {"uid": self.uid()}},
        });
        let call = Request::post(&format!("{}/eviction", self.path()), &eviction);
        let outcome = await_until(&format!("the eviction of {}", self.title()), EVICTION_DEADLINE, || {
            if world.is_halted() {
                return Ok(Some(Err(anyhow::anyhow!("it was spared"))));
            }
            match world.apis[self.cluster].json(&call) {
                Err(failure) if failure.is_outage() || failure.code() == Some(429) => {
                    world.sleep(EVICTION_INTERVAL);
                    Err(failure.into())
                }
                // Gone, or replaced by a pod of the same name.
                Err(failure) if matches!(failure.code(), Some(404 | 409)) => Ok(Some(Ok(()))),
                outcome => Ok(Some(outcome.map(drop).map_err(anyhow::Error::from))),
            }
        });
        outcome?.with_context(|| format!("evict {}", self.title()))
    }

    pub(super) fn await_removal(&self, world: &World<'_>, gives_up: impl Fn() -> bool) -> Result<()> {
        let grace =
            Duration::from_secs(self.object["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or_default());
        await_true(&format!("{} to be gone", self.title()), grace.saturating_add(REMOVAL_DEADLINE), || {
            match world.apis[self.cluster].get(&self.path()) {
                Err(failure) if failure.code() == Some(404) => Ok(true),
                _ if gives_up() => Ok(true),
                found => Ok(text(&found?, "/metadata/uid") != self.uid()),
            }
        })
    }
}
