//! Has the nodes put a built-in volume's data where its PersistentVolume says: the owner fills the directory from the trash,
//! another volume or a backup, and former owners set theirs aside.
//!
//! This controller never chooses another owner. A node that is merely silent may have newer data than any backup.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_api::name::ObjectKey;
use quorate_api::quorate::volumes::holdings::{HOLDING_PREFIX, Holding};
use quorate_api::quorate::volumes::node::{self, Outcome, REQUEST_PREFIX, Request, Task, TrashEntry};
use quorate_api::quorate::volumes::volume::{
    self, BACKUP_REQUEST, FILL, FORMER_NODES, Fill, INSTALLATION, MOVED_FROM, MOVING_UNTIL, Spec, VolumeId,
};
use serde_json::{Value, json};

use super::reclaim::{annotate, is_to_be_deleted};
use super::{LOCAL_ACCOUNT, answers_requests, at_version, claim_name, generations, normal, target, warning};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change, Link, volume_named_by};
use crate::kind::Kind;
use crate::objects::persistent::{PersistentVolume, PersistentVolumeClaim};
use crate::objects::{Node, Projected};
use crate::plan::{Action, Delete, Plan};

/// Keys are volumes.
pub(crate) fn controller() -> Pure {
    Pure {
        name: "local_placement",
        kind: Kind::PersistentVolume,
        account: LOCAL_ACCOUNT,
        component: LOCAL_ACCOUNT,
        wakes,
        plan,
    }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::PersistentVolume(delta) if delta.states().any(|own| volume::owner(own.annotations()).is_some()) => {
            vec![delta.key.clone()]
        }
        Change::Node(delta) => {
            let Some(new) = delta.new.as_deref() else { return volumes_concerning(cache, delta.old.as_deref()) };
            if !answers_requests(new) {
                return Vec::new();
            }
            let old = delta.old.as_deref().filter(|node| answers_requests(node) && node.uid() == new.uid());
            let is_changed = |key: &str| old.and_then(|old| old.annotations().get(key)) != new.annotations().get(key);

            let changed = delta.states().flat_map(|node| node.annotations().keys()).filter(|key| is_changed(key));
            let mut keys: Vec<ObjectKey> =
                changed.filter_map(|key| volume_named_by(key)).map(|name| ObjectKey::cluster(&name)).collect();
            if is_changed(INSTALLATION) || old.and_then(generations::cluster_of) != generations::cluster_of(new) {
                keys.extend(volumes_concerning(cache, Some(new)));
            }
            keys
        }
        _ => Vec::new(),
    }
}

fn volumes_concerning(cache: &Cache, node: Option<&Node>) -> Vec<ObjectKey> {
    let Some(node) = node else { return Vec::new() };
    let held = node.annotations().keys().filter_map(|key| key.strip_prefix(HOLDING_PREFIX));

    let mut volumes = cache.volumes.on_node(node.name());
    volumes.extend(cache.volumes.linked(&Link::FormerNode(node.name().to_owned())));
    volumes.extend(held.filter_map(|name| cache.volumes.get(&ObjectKey::cluster(name))));
    volumes.iter().filter(|own| concerns(own, node)).map(|own| own.key()).collect()
}

/// The nodes that may have something to do for the volume, or a request to withdraw.
fn nodes_concerned(cache: &Cache, key: &ObjectKey, volume: Option<&PersistentVolume>) -> BTreeMap<String, Arc<Node>> {
    let annotations = volume.map(Projected::annotations);
    let owner = annotations.and_then(volume::owner).map(String::as_str);
    let named = annotations.into_iter().flat_map(volume::former_nodes).chain(owner);

    let nodes = named.filter_map(|name| cache.nodes.get(&ObjectKey::cluster(name)));
    let nodes = nodes.chain(cache.nodes.linked(&Link::Volume(key.name.clone())));
    nodes.filter(|node| answers_requests(node)).map(|node| (node.name().to_owned(), node)).collect()
}

fn is_owned_by(volume: &PersistentVolume, node: &str) -> bool {
    volume::owner(volume.annotations()).is_some_and(|owner| owner == node)
}

fn concerns(volume: &PersistentVolume, node: &Node) -> bool {
    // A restored store may not know that the node has had the volume.
    let has_outdated = Holding::of(node.annotations(), volume.name())
        .is_some_and(|holding| holding.has_data && holding.generation < volume::generation(volume.annotations()));
    has_outdated || is_owned_by(volume, node.name()) || volume::former_nodes(volume.annotations()).contains(node.name())
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let cache = &pass.cache;
    let volume = cache.volumes.get(key).filter(|own| volume::owner(own.annotations()).is_some());
    let annotation = format!("{REQUEST_PREFIX}{}", key.name);

    let mut plan = Plan::nothing();
    let mut is_superseded = false;
    if let Some(volume) = &volume {
        let newer = generations::newer_generation(cache, volume);
        plan.actions.extend(generations::mark(cache, volume, newer));
        is_superseded = newer.is_some();
        if is_superseded {
            generations::stop_pods(cache, volume, &mut plan);
        }

        plan.actions.extend(delete_stranded_pods(cache, volume));
        end_abandoned_move(volume, pass.now, &mut plan);
    }

    for node in nodes_concerned(cache, key, volume.as_deref()).values() {
        let wanted =
            volume.as_deref().filter(|_| !is_superseded).and_then(|volume| Some((volume, task(cache, volume, node)?)));
        match (wanted, Request::of(node.annotations(), &key.name)) {
            (Some((volume, task)), Some(request)) if request.task == task => {
                plan.actions.extend(follow_up(cache, volume, node, &request));
            }
            (Some((_, task)), _) => {
                let request = node::encode(&Request { task, outcome: None });
                plan.actions.push(annotate(node, &annotation, Some(&request)));
            }
            // The volume may be deleted before its former node returns, whose copy must still be listed.
            (None, Some(request @ Request { task: Task::Retire { .. }, .. }))
                if volume.is_none() && !request.is_done() => {}
            (None, Some(_)) => plan.actions.push(annotate(node, &annotation, None)),
            (None, None) => {}
        }
    }
    plan
}

/// What the node has to do for the volume.
fn task(cache: &Cache, volume: &PersistentVolume, node: &Node) -> Option<Task> {
    if !concerns(volume, node) {
        return None;
    }
    let created = volume.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let spec = Spec::new(volume.annotations(), claim_name(volume), created);
    if !is_owned_by(volume, node.name()) {
        let is_moving = spec.fill == Some(Fill::Backup) || volume.annotations().contains_key(MOVING_UNTIL);
        let is_source = volume.annotations().get(MOVED_FROM).is_some_and(|source| source == node.name());
        let may_return = is_moving && is_source && !is_to_be_deleted(cache, volume);
        return (!may_return).then_some(Task::Retire { claim: spec.claim, generation: spec.generation });
    }

    let is_in_trash = TrashEntry::of(node.annotations(), &VolumeId::of(volume.name(), volume.annotations())).is_some();
    let is_reinstalled = spec.may_have_backup && spec.installation.as_ref() != node.annotations().get(INSTALLATION);
    let is_needed = (spec.awaits_fill() || is_in_trash || is_reinstalled) && !is_to_be_deleted(cache, volume);
    is_needed.then_some(Task::Provide(spec))
}

/// Records the node's answer.
fn follow_up(cache: &Cache, volume: &PersistentVolume, node: &Node, request: &Request) -> Vec<Action> {
    let Some(outcome) = &request.outcome else { return Vec::new() };
    let claim = volume.spec.claim_ref.as_ref().and_then(|own| cache.claims.get(&own.key()));
    let claim = claim.as_deref().filter(|claim| volume.is_for(claim));
    let name = node.name();

    match (&request.task, outcome) {
        (Task::Retire { .. }, Outcome::Failed(error)) => {
            vec![warning(volume, "VolumeFailedRetire", format!("former node {name:?}: {error}"))]
        }
        (Task::Retire { .. }, _) => {
            let mut former = volume::former_nodes(volume.annotations());
            former.remove(name);
            vec![set_annotations(volume, json!({FORMER_NODES: volume::former_nodes_value(former)}))]
        }
        (Task::Provide(_), Outcome::Failed(error)) => {
            let Some(claim) = claim else { return Vec::new() };
            let failure = warning(claim, "VolumeFillFailed", format!("node {name:?}: {error}"));
            // The node knows only how to give the data up.
            let advice = way_back(cache, volume, claim).map(|text| warning(claim, "VolumeCopyFound", text));
            std::iter::once(failure).chain(advice).collect()
        }
        (Task::Provide(spec), _) => {
            let installation = node.annotations().get(INSTALLATION);
            let is_recorded = !spec.awaits_fill() && spec.installation.as_ref() == installation;
            if is_recorded && *outcome == Outcome::Done {
                return Vec::new();
            }

            let filled = set_annotations(volume, json!({FILL: Fill::Done.to_string(), INSTALLATION: installation}));
            let event = claim.map(|claim| match outcome {
                Outcome::Restored => {
                    warning(claim, "VolumeRestored", format!("node {name:?} restored the newest backup"))
                }
                _ => normal(claim, "VolumeFilled", format!("the data is in place on node {name:?}")),
            });
            (!is_recorded).then_some(filled).into_iter().chain(event).collect()
        }
    }
}

/// The command for a volume whose backup cannot be restored, once a former node has returned with its copy.
fn way_back(cache: &Cache, volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<String> {
    if Fill::of(volume.annotations()) != Some(Fill::Backup) {
        return None;
    }

    let since = |node: &Node| {
        let mut copies = node::trash(node.annotations()).into_iter().filter(|(id, _)| id.name == volume.name());
        copies.next_back().map(|(_, entry)| entry.since)
    };
    let nodes = cache.nodes.linked(&Link::Volume(volume.name().to_owned()));
    let (_, holder) = nodes.iter().filter_map(|node| Some((since(node)?, node.name()))).max()?;
    Some(format!(
        "node {holder:?} has a copy in its trash; to use that, run `quorate volume recover {} --namespace {} --from-node {holder}`",
        claim.name(),
        claim.namespace(),
    ))
}

fn set_annotations(volume: &PersistentVolume, annotations: Value) -> Action {
    Action::merge(target(volume), at_version(volume, json!({"metadata": {"annotations": annotations}})))
}

/// After a change of owner, pods on another node can never mount the volume. They get no grace period: their node is lost,
/// or a move has kept them from starting.
fn delete_stranded_pods(cache: &Cache, volume: &PersistentVolume) -> Vec<Action> {
    let claim = volume.spec.claim_ref.as_ref().and_then(|own| cache.claims.get(&own.key()));
    let has_new_owner = matches!(Fill::of(volume.annotations()), Some(Fill::Backup | Fill::Kept));
    let Some(claim) = claim.as_deref().filter(|claim| has_new_owner && volume.is_for(claim)) else { return Vec::new() };

    let stranded = cache.pods_of_claim(&claim.key(), |pod| {
        let node = &pod.spec.node_name;
        !node.is_empty() && !is_owned_by(volume, node) && !pod.is_finished() && pod.uses(claim)
    });
    let deletions = stranded.iter().map(|pod| Delete::of(target(pod.as_ref()), Some(pod.uid().to_owned())));
    deletions.map(|delete| Action::Delete(Delete { grace_seconds: Some(0), ..delete })).collect()
}

/// Lets the pods start again on the present owner, if `quorate volume move` has stopped renewing its deadline.
fn end_abandoned_move(volume: &PersistentVolume, now: Timestamp, plan: &mut Plan) {
    let Some(deadline) = volume.annotations().get(MOVING_UNTIL) else { return };
    let deadline: Timestamp = deadline.parse().unwrap_or(now);

    match Duration::try_from(deadline.duration_since(now)) {
        Ok(left) if !left.is_zero() => plan.look_again_in(left),
        _ => plan.actions.extend([
            set_annotations(volume, json!({MOVING_UNTIL: null, BACKUP_REQUEST: null})),
            warning(
                volume,
                "VolumeMoveAbandoned",
                "`quorate volume move` did not finish; the volume stays on its present node",
            ),
        ]),
    }
}
