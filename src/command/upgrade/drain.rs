//! Moves a node's pods away within their disruption budgets, one at a time.
//!
//! A pod that an eviction would destroy, or that could run nowhere else, stays and restarts with its node.

use anyhow::bail;
use quorate_api::object::StringMap;
use quorate_api::selector::LabelSelector;
use quorate_env::clock::Instant;
use quorate_reflector::client::{Client, Request, Resource, items, text};
use serde_json::{Value, json};

use super::members::POLL;
use super::{Upgrade, say};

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

fn may_evict(pod: &Value, deletes_empty_dirs: bool) -> bool {
    let is_replaced = controller(pod).is_some_and(|owner| owner["kind"] != "DaemonSet" && owner["kind"] != "Node");
    is_replaced && (deletes_empty_dirs || items(pod, "/spec/volumes").iter().all(|volume| volume["emptyDir"].is_null()))
}

fn described(pod: &Value) -> String {
    format!("{}/{}", text(pod, "/metadata/namespace"), text(pod, "/metadata/name"))
}

pub(super) async fn run(client: &Client, node: &str, flags: &Upgrade) -> anyhow::Result<()> {
    let selector = format!("spec.nodeName={node},status.phase!=Succeeded,status.phase!=Failed");
    let pods = client.request(&Request::get(&PODS.collection("")).query("fieldSelector", &selector)).await?;
    let (going, staying): (Vec<&Value>, Vec<&Value>) =
        items(&pods, "/items").iter().partition(|pod| may_evict(pod, flags.delete_emptydir_data));
    let clock = &client.env().clock;
    for pod in going {
        evict(client, pod, clock.now() + flags.timeout).await?;
    }
    let deadline = clock.now() + flags.timeout;
    while let Some(budget) = exceeded_budget(client, &staying).await? {
        if clock.now() >= deadline {
            bail!(
                "the disruption budget {budget} does not allow its pods on this node to restart; change it, or move them"
            );
        }
        clock.sleep(POLL).await;
    }
    for pod in staying.iter().filter(|pod| controller(pod).is_none_or(|owner| owner["kind"] != "DaemonSet")) {
        say(&format!("pod {} has no controller or has an emptyDir, so it restarts on {node}", described(pod)))?;
    }
    Ok(())
}

/// Returns when the pod is gone, and its controller has as many ready pods as before or cannot have them now.
async fn evict(client: &Client, pod: &Value, deadline: Instant) -> anyhow::Result<()> {
    let (clock, namespace, uid) = (&client.env().clock, text(pod, "/metadata/namespace"), &pod["metadata"]["uid"]);
    let siblings = async || {
        let mut all = client.list(&PODS, namespace, "").await?.items;
        all.retain(|other| controller(other).map(|owner| &owner["uid"]) == controller(pod).map(|owner| &owner["uid"]));
        anyhow::Ok(all)
    };
    let serving = |pods: &[Value]| pods.iter().filter(|pod| is_serving(pod)).count();
    let before = serving(&siblings().await?);
    let metadata = json!({"namespace": namespace, "name": pod["metadata"]["name"]});
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": {"preconditions": {"uid": uid}}});
    let request = Request::post(&format!("{}/eviction", PODS.path(namespace, text(pod, "/metadata/name"))), &eviction);
    loop {
        match client.attempt(&request).await {
            Err(error) if error.is_not_found() || error.is_conflict() => break,
            Err(error) if (error.is_throttled() || error.is_transient()) && clock.now() < deadline => {
                clock.sleep(POLL * 4).await
            }
            Err(error) => {
                bail!("pod {} cannot be evicted: {error}; change its budget, or move it yourself", described(pod))
            }
            Ok(_) => break,
        }
    }
    loop {
        clock.sleep(POLL).await;
        let now = siblings().await?;
        let is_gone = now.iter().all(|other| other["metadata"]["uid"] != *uid);
        let is_placed_nowhere = now.iter().any(|other| has_condition(other, "PodScheduled", "False"));
        // A Job may need no replacement.
        let is_finite = controller(pod).is_some_and(|owner| owner["kind"] == "Job");
        if is_gone && (serving(&now) >= before || is_placed_nowhere || is_finite) {
            return Ok(());
        }
        if clock.now() >= deadline {
            let what = if is_gone { "has no ready replacement" } else { "has not ended" };
            bail!("pod {} {what}; look at its workload, or give more time with --timeout", described(pod));
        }
    }
}

/// A budget that the restart of all `pods` at once would exceed.
async fn exceeded_budget(client: &Client, pods: &[&Value]) -> anyhow::Result<Option<String>> {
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
