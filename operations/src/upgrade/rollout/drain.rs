//! Moves a node's pods away within their disruption budgets, one at a time, and waits for their workloads afterwards.
//!
//! A pod that an eviction would destroy stays, and restarts with its node. So do the remaining pods of a workload once
//! one replacement has found no node.

use std::collections::BTreeSet;

use anyhow::bail;
use quorate_api::object::StringMap;
use quorate_api::selector::LabelSelector;
use quorate_env::clock::Instant;
use quorate_reflector::client::{Client, Request, Resource, items, text};
use serde_json::{Value, json};

use super::Options;
use super::members::POLL;
use crate::upgrade::protocol::Workloads;

const PODS: Resource = Resource::new("v1", "pods", "Pod");
const BUDGETS: Resource = Resource::new("policy/v1", "poddisruptionbudgets", "PodDisruptionBudget");

fn has_condition(pod: &Value, kind: &str, status: &str) -> bool {
    items(pod, "/status/conditions").iter().any(|own| own["type"] == kind && own["status"] == status)
}

fn is_serving(pod: &Value) -> bool {
    has_condition(pod, "Ready", "True") && pod["metadata"]["deletionTimestamp"].is_null()
}

fn controller(pod: &Value) -> Option<&Value> {
    items(pod, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)
}

fn workload(pod: &Value) -> Option<String> {
    let owner = controller(pod)?;
    Some(format!("{}/{}/{}", text(pod, "/metadata/namespace"), text(owner, "/kind"), text(owner, "/name")))
}

/// Its work is lost if it is stopped.
fn is_finite(pod: &Value) -> bool {
    pod["spec"]["restartPolicy"] == "Never" || controller(pod).is_some_and(|owner| owner["kind"] == "Job")
}

fn may_evict(pod: &Value, deletes_empty_dirs: bool) -> bool {
    let is_replaced = controller(pod).is_some_and(|owner| owner["kind"] != "DaemonSet" && owner["kind"] != "Node");
    is_replaced && (deletes_empty_dirs || items(pod, "/spec/volumes").iter().all(|volume| volume["emptyDir"].is_null()))
}

fn described(pod: &Value) -> String {
    format!("{}/{}", text(pod, "/metadata/namespace"), text(pod, "/metadata/name"))
}

/// Those that have not ended.
async fn active_pods(client: &Client, namespace: &str, more: &str) -> anyhow::Result<Vec<Value>> {
    let selector = format!("{more}status.phase!=Succeeded,status.phase!=Failed");
    let pods = client.request(&Request::get(&PODS.collection(namespace)).query("fieldSelector", &selector)).await?;
    Ok(items(&pods, "/items").to_vec())
}

async fn pods_on(client: &Client, node: &str) -> anyhow::Result<Vec<Value>> {
    active_pods(client, "", &format!("spec.nodeName={node},")).await
}

async fn pods_of(client: &Client, name: &str) -> anyhow::Result<Vec<Value>> {
    let mut pods = active_pods(client, name.split('/').next().unwrap_or_default(), "").await?;
    pods.retain(|pod| workload(pod).is_some_and(|own| own == name));
    Ok(pods)
}

fn serving(pods: &[Value]) -> usize {
    pods.iter().filter(|pod| is_serving(pod)).count()
}

/// The lasting workloads that have a pod on the node.
pub(super) async fn workloads(client: &Client, node: &str) -> anyhow::Result<Workloads> {
    let pods = pods_on(client, node).await?;
    let mut all: Workloads =
        pods.iter().filter(|pod| !is_finite(pod)).filter_map(workload).map(|own| (own, 0)).collect();
    for (name, ready) in &mut all {
        *ready = serving(&pods_of(client, name).await?);
    }
    Ok(all)
}

/// Returns when each has as many ready pods as before, or has been scaled down and has no other.
pub(super) async fn await_workloads(client: &Client, before: &Workloads, options: &Options) -> anyhow::Result<()> {
    let (clock, deadline) = (&client.env().clock, client.env().clock.now() + options.timeout);
    for (name, wanted) in before {
        loop {
            let pods = pods_of(client, name).await?;
            let ready = serving(&pods);
            if ready >= pods.len().min(*wanted) {
                break;
            } else if clock.now() >= deadline {
                bail!("{name} has {ready} ready pods and had {wanted}; look at it, or give more time with --timeout");
            }
            clock.sleep(POLL).await;
        }
    }
    Ok(())
}

pub(super) async fn run(client: &Client, node: &str, options: &Options) -> anyhow::Result<()> {
    let clock = &client.env().clock;
    let (mut staying, mut without_room) = (Vec::new(), BTreeSet::new());
    for pod in await_finite_pods(client, node, options).await? {
        match workload(&pod)
            .filter(|name| may_evict(&pod, options.delete_emptydir_data) && !without_room.contains(name))
        {
            Some(name) if evict(client, &pod, &name, clock.now() + options.timeout).await? => {}
            Some(name) => drop(without_room.insert(name)),
            None => staying.push(pod),
        }
    }
    let deadline = clock.now() + options.timeout;
    while let Some(budget) = exceeded_budget(client, &staying).await? {
        if clock.now() >= deadline {
            bail!("the disruption budget {budget} does not allow the pods that must stay on it to restart; change it");
        }
        clock.sleep(POLL).await;
    }
    for pod in staying.iter().filter(|pod| controller(pod).is_none_or(|owner| owner["kind"] != "DaemonSet")) {
        let fate = if pod["spec"]["restartPolicy"] == "Never" { "fails" } else { "restarts" };
        options.frontend.say(&format!("pod {} is not moved, so it {fate} on {node}", described(pod)));
    }
    Ok(())
}

/// Returns the node's remaining pods.
async fn await_finite_pods(client: &Client, node: &str, options: &Options) -> anyhow::Result<Vec<Value>> {
    let (clock, deadline, mut told) = (&client.env().clock, client.env().clock.now() + options.timeout, String::new());
    loop {
        let pods = pods_on(client, node).await?;
        let Some(pod) = pods.iter().find(|pod| is_finite(pod) && !options.interrupt_jobs).map(described) else {
            return Ok(pods);
        };
        if clock.now() >= deadline {
            bail!("pod {pod} has not ended, and would lose its work; raise --timeout, or pass --interrupt-jobs");
        } else if told != pod {
            options.frontend.say(&format!("waiting for pod {pod} to end"));
            told = pod;
        }
        clock.sleep(POLL * 4).await;
    }
}

/// Returns when the pod is gone: true once its workload has as many ready pods as before, false if it has no room for them.
async fn evict(client: &Client, pod: &Value, workload: &str, deadline: Instant) -> anyhow::Result<bool> {
    let (clock, namespace, uid) = (&client.env().clock, text(pod, "/metadata/namespace"), &pod["metadata"]["uid"]);
    let before = pods_of(client, workload).await?;
    let metadata = json!({"namespace": namespace, "name": pod["metadata"]["name"]});
    let options = json!({"preconditions": {"uid": uid}});
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options});
    let request = Request::post(&format!("{}/eviction", PODS.path(namespace, text(pod, "/metadata/name"))), &eviction);
    loop {
        match client.attempt(&request).await {
            Err(error) if error.is_not_found() || error.is_conflict() => break,
            Err(error) if (error.is_throttled() || error.is_transient()) && clock.now() < deadline => {
                clock.sleep(POLL * 4).await;
            }
            Err(error) => {
                bail!("pod {} cannot be evicted: {error}; change its budget, or move it yourself", described(pod))
            }
            Ok(_) => break,
        }
    }
    let is_new = |pod: &&Value| before.iter().all(|known| known["metadata"]["uid"] != pod["metadata"]["uid"]);
    loop {
        clock.sleep(POLL).await;
        let now = pods_of(client, workload).await?;
        let is_gone = now.iter().all(|other| other["metadata"]["uid"] != *uid);
        // A Job may need no replacement.
        if is_gone && (serving(&now) >= serving(&before) || is_finite(pod)) {
            return Ok(true);
        } else if is_gone && now.iter().filter(is_new).any(|new| has_condition(new, "PodScheduled", "False")) {
            return Ok(false);
        } else if clock.now() >= deadline {
            let what = if is_gone { "has no ready replacement" } else { "has not ended" };
            bail!("pod {} {what}; look at its workload, or give more time with --timeout", described(pod));
        }
    }
}

/// A budget that the restart of all `pods` at once would exceed.
async fn exceeded_budget(client: &Client, pods: &[Value]) -> anyhow::Result<Option<String>> {
    if pods.is_empty() {
        return Ok(None);
    }
    let is_exceeded = |budget: &&Value| {
        let selector = LabelSelector::from_json(budget["spec"].get("selector"))
            .unwrap_or_else(|_unreadable| LabelSelector::nothing());
        let is_selected = |pod: &Value| {
            pod["metadata"]["namespace"] == budget["metadata"]["namespace"]
                && selector.matches(&StringMap::new(pod.pointer("/metadata/labels")))
        };
        let restarting = pods.iter().filter(|pod| is_serving(pod) && is_selected(pod)).count();
        restarting as u64 > budget["status"]["disruptionsAllowed"].as_u64().unwrap_or(0)
    };
    Ok(client.list(&BUDGETS, "", "").await?.items.iter().find(is_exceeded).map(described))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_eviction_destroys_a_pod_or_its_files_unasked() {
        let pod = |kind: &str, volumes: Value| json!({"metadata": {"ownerReferences": [{"kind": kind, "controller": true}]}, "spec": {"volumes": volumes}});
        let with_files = pod("ReplicaSet", json!([{"emptyDir": {}}]));
        assert!(may_evict(&pod("ReplicaSet", json!([{"secret": {}}])), false));
        assert_eq!([false, true].map(|asked| may_evict(&with_files, asked)), [false, true]);
        assert!(!may_evict(&pod("DaemonSet", json!([])), true) && !may_evict(&json!({}), true));
    }
}
