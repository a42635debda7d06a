//! Cordons nodes and evicts the scenario's pods from them. A cordon carries the run's label, so that it can be found again.

use anyhow::{Context, Result, bail, ensure};
use quorate_reflector::client::{Request, text};
use serde_json::{Value, json};

use super::{Injection, VERIFY_PERIOD, pods};
use crate::api::Api;
use crate::observe::{ZONE_LABEL, is_owned_by};
use crate::spec::target::Target;
use crate::world::{RUN_LABEL, World};

const NODES: &str = "/api/v1/nodes";
/// A node's status changes often, and each change fails the precondition.
const MAX_CORDON_ATTEMPTS: usize = 10;

/// The cluster and name of each node of a target; there is at least one.
pub(crate) fn nodes(world: &World<'_>, target: &Target) -> Result<Vec<(usize, String)>> {
    let mut found = Vec::new();
    for cluster in world.workload_clusters() {
        let mut nodes = world.apis[cluster].list(NODES, "")?;
        nodes.retain(|node| match target {
            Target::Zone(zone) => node["metadata"]["labels"][ZONE_LABEL] == *zone,
            Target::Node(Some(name)) => node["metadata"]["name"] == *name,
            _ => false,
        });
        found.extend(nodes.iter().map(|node| (cluster, text(node, "/metadata/name").to_owned())));
    }
    ensure!(!found.is_empty(), "no node matches {target}; see `kubectl get nodes -L {ZONE_LABEL}`");
    Ok(found)
}

pub(super) fn drain(injection: &Injection<'_>) -> Result<String> {
    let nodes = nodes(injection.world, &injection.fault.target)?;
    injection.begin(nodes.iter().map(|(_, name)| name.clone()).collect());
    let evicted = while_drained(injection.world, &nodes, || {
        injection.hold_verified(VERIFY_PERIOD, || check_cordons(injection.world, &nodes))
    })?;
    Ok(format!("nodes cordoned: {}; pods evicted and gone: {evicted}", nodes.len()))
}

/// While the API does not answer, it schedules nothing either.
fn check_cordons(world: &World<'_>, nodes: &[(usize, String)]) -> Result<()> {
    for (cluster, name) in nodes {
        match world.apis[*cluster].json(&Request::get(&format!("{NODES}/{name}")).timeout(VERIFY_PERIOD)) {
            Ok(node) => ensure!(node["spec"]["unschedulable"] == true, "{name} was uncordoned"),
            Err(failure) if failure.is_outage() => break,
            // An autoscaler removes drained nodes.
            Err(_) => {}
        }
    }

    Ok(())
}

/// Returns how many pods were evicted.
pub(super) fn while_drained(
    world: &World<'_>,
    nodes: &[(usize, String)],
    work: impl FnOnce() -> Result<()>,
) -> Result<usize> {
    let mut cordoned = Vec::new();
    let drain = || {
        for (cluster, name) in nodes {
            if cordon(&world.apis[*cluster], name, &world.run_id).with_context(|| format!("cordon {name}"))? {
                cordoned.push((*cluster, name));
            }
        }
        let mut pods = pods::list(world, "")?;
        // As `kubectl drain` does, leave the pods that belong to their node.
        pods.retain(|pod| !is_owned_by(&pod.object, "DaemonSet") && !is_owned_by(&pod.object, "Node"));
        pods.retain(|pod| nodes.iter().any(|(cluster, name)| *cluster == pod.cluster && name == pod.node()));
        pods.iter().try_for_each(|pod| pod.evict(world))?;
        // A halted run lifts its cordons without waiting for a long grace period.
        pods.iter().try_for_each(|pod| pod.await_removal(world, || world.is_halted()))?;
        ensure!(!world.is_halted(), "the drain was abandoned");
        work().map(|()| pods.len())
    };
    let outcome = { drain }();
    cordoned.into_iter().try_for_each(|(cluster, name)| uncordon(&world.apis[cluster], name)).and(outcome)
}

/// Returns false for a node that was cordoned before: that cordon is not ours to remove.
fn cordon(api: &Api, name: &str, run_id: &str) -> Result<bool> {
    let path = format!("{NODES}/{name}");
    for _ in 0..MAX_CORDON_ATTEMPTS {
        let node = api.retry(&Request::get(&path))?;
        if node["spec"]["unschedulable"] == true {
            return Ok(node["metadata"]["labels"][RUN_LABEL] == run_id);
        }
        let metadata = json!({"resourceVersion": node["metadata"]["resourceVersion"], "labels": {RUN_LABEL: run_id}});
        match api.retry(&Request::merge_patch(&path, &json!({"metadata": metadata, "spec": {"unschedulable": true}}))) {
            Err(failure) if failure.code() == Some(409) => {}
            outcome => return Ok(outcome.map(|_| true)?),
        }
    }
    bail!("the Node changed {MAX_CORDON_ATTEMPTS} times in between")
}

pub(crate) fn uncordon(api: &Api, name: &str) -> Result<()> {
    let patch = json!({"metadata": {"labels": {RUN_LABEL: Value::Null}}, "spec": {"unschedulable": Value::Null}});
    api.retry(&Request::merge_patch(&format!("{NODES}/{name}"), &patch))
        .map(drop)
        .with_context(|| format!("uncordon {name}"))
}
