//! A random administrator's steps, beside the other workloads and among the faults.
//!
//! In one cluster it drains and replaces nodes, and deletes a namespace to give its name to another tenant. On a hub it
//! pauses member clusters. Drains, restores and renames of clusters are in `nemesis::hub`, and undos in `undo`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use futures::future::join_all;
use http::{Method, StatusCode};
use quorate_env::Random;
use quorate_federation::cluster::API_VERSION as FEDERATION;
use serde_json::{Value, json};

use super::manifests::{deployment, namespace, object};
use super::reclaims::BORROWER;
use super::{Users, path};
use crate::history::{Deletion, NAMESPACES, NODES, PODS};
use crate::node::Node;
use crate::object::{self, is_finished, items, name, node_name, uid};
use crate::plan::{pick, up_to};

const REUSED: &str = "reused";
const POLL: Duration = Duration::from_secs(1);
/// A drain that takes longer is abandoned, as with `kubectl drain --timeout`.
const DRAIN_MAX: Duration = Duration::from_secs(20);
const PAUSE_MAX: Duration = Duration::from_secs(12);
/// It outlasts every outage that a plan can have, and a node's back-off after it.
const STEP_LIMIT: Duration = Duration::from_mins(4);

pub(super) async fn act(users: &Users<'_>, round: u32, random: &Random) -> anyhow::Result<()> {
    if !users.managed.is_empty() {
        let cluster = pick(random, users.managed).name;
        set_paused(users, cluster, true).await?;
        users.context.clock.sleep(up_to(random, PAUSE_MAX)).await;
        return set_paused(users, cluster, false).await;
    }

    let node = pick(random, &users.cluster.nodes);
    match random.below(3) {
        0 => reuse_namespace(users, round).await,
        step => {
            set_cordoned(users, node, true).await?;
            if drain(users, node, up_to(random, DRAIN_MAX)).await && step == 1 {
                replace(users, node, up_to(random, PAUSE_MAX)).await?;
            }
            set_cordoned(users, node, false).await
        }
    }
}

/// A restored hub has the pauses of its backup.
pub(super) async fn end_pauses(users: &Users<'_>) -> anyhow::Result<()> {
    for cluster in users.managed {
        set_paused(users, cluster.name, false).await?;
    }
    Ok(())
}

async fn set_paused(users: &Users<'_>, cluster: &str, is_paused: bool) -> anyhow::Result<()> {
    let path = format!("/apis/{FEDERATION}/clusters/{cluster}");
    users.admin.update(&path, &|object| object["spec"]["paused"] = json!(is_paused)).await.map(drop)
}

async fn set_cordoned(users: &Users<'_>, node: &Node, is_cordoned: bool) -> anyhow::Result<()> {
    let path = format!("/api/v1/nodes/{}", node.host);
    users.admin.update(&path, &|node| node["spec"]["unschedulable"] = json!(is_cordoned)).await.map(drop)
}

fn current(users: &Users<'_>, resource: &str, key: &str) -> Option<Value> {
    users.context.recorder.cluster(users.cluster.name).state.get(resource, key).cloned()
}

/// Returns whether only the pods of DaemonSets are left. Those without a controller are not evicted, but waited for.
async fn drain(users: &Users<'_>, node: &Node, timeout: Duration) -> bool {
    let clock = &users.context.clock;
    let deadline = clock.now() + timeout;
    let controller = |pod: &Value| items(&pod["metadata"]["ownerReferences"]).first().map(|it| it["kind"].clone());
    let must_go = |pod: &&Value| {
        node_name(pod) == node.host && !is_finished(pod) && controller(pod).is_none_or(|kind| kind != "DaemonSet")
    };
    // The check of reclaims blames a QuotaPool for each eviction of a borrower.
    let is_evicted = |pod: &&Value| controller(pod).is_some() && object::namespace(pod) != BORROWER;

    while clock.now() < deadline {
        let pods: Vec<Value> =
            users.context.recorder.cluster(users.cluster.name).state.all(PODS).filter(must_go).cloned().collect();
        if pods.is_empty() {
            return true;
        }

        let evictions = pods.iter().filter(is_evicted).map(|pod| async move {
            let eviction = json!({
                "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name(pod)},
                "deleteOptions": {"preconditions": {"uid": uid(pod)}},
            });
            users.admin.send(Method::POST, &format!("{}/eviction", path(pod)), &eviction).await
        });
        join_all(evictions).await;
        clock.sleep(POLL).await;
    }
    false
}

/// Turns the machine off, deletes its Node, and lets it register again.
async fn replace(users: &Users<'_>, node: &Arc<Node>, pause: Duration) -> anyhow::Result<()> {
    let Ok(_turn) = node.turn.try_lock() else { return Ok(()) };
    node.cut_power().await;

    let clock = &users.context.clock;
    let deleted = delete(users, NODES, &node.host).await;
    clock.sleep(pause).await;
    node.start_agent().await;

    // It returns cordoned, so it must be there to be uncordoned.
    let registered = async {
        while current(users, NODES, &node.host).is_none() {
            clock.sleep(POLL).await;
        }
    };
    ensure!(clock.timeout(STEP_LIMIT, registered).await.is_ok(), "{} does not register again", node.host);
    deleted
}

/// Resolves when the object is gone. The precondition keeps a delayed request from deleting its successor.
async fn delete(users: &Users<'_>, resource: &str, name: &str) -> anyhow::Result<()> {
    let Some(original) = current(users, resource, name) else { return Ok(()) };
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid(&original)}});
    let clock = &users.context.clock;
    let deadline = clock.now() + STEP_LIMIT;

    let deletion = Deletion { uid: uid(&original).to_owned(), sent: users.context.recorder.now(), cascades: true };
    users.context.recorder.history().deletions.push(deletion);

    let mut is_accepted = false;
    while current(users, resource, name).is_some_and(|found| uid(&found) == uid(&original)) {
        ensure!(clock.now() < deadline, "{resource} {name} is not deleted");
        if !is_accepted {
            let answer = users.admin.send(Method::DELETE, &path(&original), &options).await;
            is_accepted = matches!(answer, Some((StatusCode::OK | StatusCode::ACCEPTED, _)));
        }
        clock.sleep(POLL).await;
    }
    Ok(())
}

fn tenant(number: u32) -> [Value; 3] {
    let name = format!("tenant-{number}");
    [namespace(REUSED), object("v1", "Secret", REUSED, &name, Value::Null), deployment(REUSED, &name, 2)]
}

async fn reuse_namespace(users: &Users<'_>, round: u32) -> anyhow::Result<()> {
    for number in [round * 2, round * 2 + 1] {
        delete(users, NAMESPACES, REUSED).await?;
        let left = left_behind(users);
        ensure!(left.is_empty(), "{left:?} outlive their namespace");

        for object in tenant(number) {
            users.create(object).await?;
        }
        users.context.clock.sleep(POLL).await;
    }
    Ok(())
}

fn left_behind(users: &Users<'_>) -> Vec<String> {
    let cluster = users.context.recorder.cluster(users.cluster.name);
    let inside = cluster.state.everything().filter(|(_, found)| object::namespace(found) == REUSED);
    inside.map(|(resource, found)| format!("{resource} {}", name(found))).collect()
}
