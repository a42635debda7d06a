//! Deletes released volumes of the built-in provisioner.
//!
//! A node may read only the volumes of its own pods, so it cannot see that one was released. The request and its answer
//! are therefore an annotation of the Node object: `delete.volumes.quorate.io/NAME` goes from `requested` to `done`, or
//! to an error message. A node deletes nothing without such a request.

use quorate_api::name::ObjectKey;
use serde_json::json;

use super::{LOCAL_ACCOUNT, LOCAL_FINALIZER, LOCAL_NODE, LOCAL_PROVISIONER, at_version, target, warning};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change};
use crate::objects::persistent::{PROVISIONED_BY, PersistentVolume};
use crate::objects::{Node, Projected};
use crate::plan::{Action, Delete, Plan};

const REQUEST_PREFIX: &str = "delete.volumes.quorate.io/";
const REQUESTED: &str = "requested";
const DONE: &str = "done";

/// Keys are volumes.
pub(crate) fn controller() -> Pure {
    Pure { name: "local_reclaim", account: LOCAL_ACCOUNT, component: LOCAL_ACCOUNT, wakes, plan }
}

fn node_of(volume: &PersistentVolume) -> Option<&String> {
    let is_ours = volume.annotations().get(PROVISIONED_BY).is_some_and(|name| name == LOCAL_PROVISIONER);
    volume.annotations().get(LOCAL_NODE).filter(|_| is_ours)
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::PersistentVolume(delta) if delta.states().any(|own| node_of(own).is_some()) => vec![delta.key.clone()],
        Change::Node(delta) => {
            let annotations = delta.states().flat_map(|node| node.annotations().keys());
            let mut keys: Vec<ObjectKey> =
                annotations.filter_map(|key| key.strip_prefix(REQUEST_PREFIX)).map(ObjectKey::cluster).collect();
            if delta.old.is_none() {
                let volumes = cache.volumes.all();
                keys.extend(volumes.iter().filter(|own| node_of(own) == Some(&delta.key.name)).map(|own| own.key()));
            }
            keys
        }
        _ => Vec::new(),
    }
}

fn annotate(node: &Node, request: &str, value: Option<&str>) -> Action {
    Action::merge(target(node), json!({"metadata": {"annotations": {request: value}}}))
}

/// The phase alone is not enough: it lags behind an administrator who hands the volume to another claim.
fn is_to_be_deleted(cache: &Cache, volume: &PersistentVolume) -> bool {
    let Some(claim_ref) = volume.spec.claim_ref.as_ref().filter(|own| !own.uid.is_empty()) else { return false };
    let is_wanted = cache.claims.get(&claim_ref.key()).is_some_and(|claim| {
        claim.uid() == claim_ref.uid && (claim.spec.volume_name.is_empty() || claim.spec.volume_name == volume.name())
    });
    volume.status.phase == "Released" && volume.spec.persistent_volume_reclaim_policy == "Delete" && !is_wanted
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let cache = &pass.cache;
    let request = format!("{REQUEST_PREFIX}{}", key.name);
    let withdraw = |node: &Node| node.annotations().contains_key(&request).then(|| annotate(node, &request, None));
    let Some(volume) = cache.volumes.get(key) else {
        return Plan::of(cache.nodes.all().iter().filter_map(|node| withdraw(node)).collect());
    };
    let volume = volume.as_ref();
    let Some(node_name) = node_of(volume) else { return Plan::nothing() };
    let node = cache.nodes.get(&ObjectKey::cluster(node_name));
    if !is_to_be_deleted(cache, volume) {
        let mut actions: Vec<Action> = node.as_deref().and_then(withdraw).into_iter().collect();
        if volume.status.phase != "Bound" {
            actions.extend(finalize(volume));
        }
        return Plan::of(actions);
    }
    let Some(node) = node else {
        let text = format!(
            "node {node_name:?} does not exist; the data is deleted when it returns, or delete this volume to abandon it"
        );
        return Plan::of(vec![finalize(volume).unwrap_or_else(|| warning(volume, "VolumeFailedDelete", text))]);
    };
    Plan::of(match node.annotations().get(&request).map(String::as_str) {
        None => vec![annotate(&node, &request, Some(REQUESTED))],
        Some(REQUESTED) => Vec::new(),
        Some(DONE) if volume.is_deleting() => finalize(volume).into_iter().collect(),
        Some(DONE) => vec![Action::Delete(Delete::of(target(volume), Some(volume.uid().to_owned())))],
        Some(error) => vec![warning(volume, "VolumeFailedDelete", format!("node {node_name:?}: {error}"))],
    })
}

/// Lets a volume go that is being deleted.
fn finalize(volume: &PersistentVolume) -> Option<Action> {
    let all = volume.metadata.finalizers.as_deref().unwrap_or_default();
    let others: Vec<&String> = all.iter().filter(|name| *name != LOCAL_FINALIZER).collect();
    let patch = at_version(volume, json!({"metadata": {"finalizers": others}}));
    (volume.is_deleting() && others.len() < all.len()).then(|| Action::merge(target(volume), patch))
}
