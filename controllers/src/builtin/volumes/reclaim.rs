//! Deletes released volumes of the built-in provisioner.
//!
//! A node may read only the volumes of its own pods, so it cannot see that one was released. The request and its answer
//! are therefore an annotation of the Node object, `delete.volumes.quorate.io/NAME`, which also says how long the data stays
//! in the node's trash. A node deletes nothing without such a request.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};
use quorate_api::name::ObjectKey;
use quorate_api::quorate::volumes::node::{self, DELETE_PREFIX, DONE, Deletion, REQUESTED};
use quorate_api::quorate::volumes::volume::{self, Fill, TRASH_SECONDS, VolumeId};
use serde_json::json;

use super::{LOCAL_ACCOUNT, LOCAL_FINALIZER, at_version, claim_name, target, warning};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change, Link};
use crate::kind::Kind;
use crate::objects::persistent::{PersistentVolume, StorageClass};
use crate::objects::{Node, Projected};
use crate::plan::{Action, Delete, Plan};

/// On classes: how long a deleted volume stays in the trash.
const TRASH_RETENTION: &str = "volumes.quorate.io/trash-retention";
const DEFAULT_TRASH_SECONDS: u32 = 24 * 60 * 60;
const CLONE_POLL: Duration = Duration::from_secs(5);

/// Keys are volumes.
pub(crate) fn controller() -> Pure {
    Pure {
        name: "local_reclaim",
        kind: Kind::PersistentVolume,
        account: LOCAL_ACCOUNT,
        component: LOCAL_ACCOUNT,
        wakes,
        plan,
    }
}

fn node_of(volume: &PersistentVolume) -> Option<&String> {
    volume::owner(volume.annotations())
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::PersistentVolume(delta) if delta.states().any(|own| node_of(own).is_some()) => vec![delta.key.clone()],
        Change::Node(delta) => {
            let annotations = delta.states().flat_map(|node| node.annotations().keys());
            let mut keys: Vec<ObjectKey> =
                annotations.filter_map(|key| key.strip_prefix(DELETE_PREFIX)).map(ObjectKey::cluster).collect();
            if delta.old.is_none() {
                keys.extend(cache.volumes.on_node(&delta.key.name).iter().map(|own| own.key()));
            }
            keys
        }
        _ => Vec::new(),
    }
}

pub(super) fn annotate(node: &Node, request: &str, value: Option<&str>) -> Action {
    Action::merge(target(node), json!({"metadata": {"annotations": {request: value}}}))
}

/// The phase alone is not enough: it lags behind an administrator who hands the volume to another claim.
pub(super) fn is_to_be_deleted(cache: &Cache, volume: &PersistentVolume) -> bool {
    let Some(claim_ref) = volume.spec.claim_ref.as_ref().filter(|own| !own.uid.is_empty()) else { return false };
    let is_wanted = cache.claims.get(&claim_ref.key()).is_some_and(|claim| {
        claim.uid() == claim_ref.uid && (claim.spec.volume_name.is_empty() || claim.spec.volume_name == volume.name())
    });
    volume.status.phase == "Released" && volume.spec.persistent_volume_reclaim_policy == "Delete" && !is_wanted
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let cache = &pass.cache;
    let request = format!("{DELETE_PREFIX}{}", key.name);
    let withdraw = |node: &Node| node.annotations().contains_key(&request).then(|| annotate(node, &request, None));
    let Some(volume) = cache.volumes.get(key) else {
        let nodes = cache.nodes.linked(&Link::Volume(key.name.clone()));
        return Plan::of(nodes.iter().filter_map(|node| withdraw(node)).collect());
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
    if let Some(clone) = pending_clone(cache, volume) {
        let text = format!("claim {clone} has yet to be copied from this volume; wait for it, or delete it");
        let mut plan = Plan::of(vec![warning(volume, "VolumeFailedDelete", text)]);
        plan.look_again_in(CLONE_POLL);
        return plan;
    }
    Plan::of(match node.annotations().get(&request).map(String::as_str) {
        None => vec![annotate(&node, &request, Some(&deletion(cache, volume)))],
        Some(REQUESTED) => Vec::new(),
        Some(DONE) if volume.is_deleting() => finalize(volume).into_iter().collect(),
        Some(DONE) => {
            // An undo may just have given the volume a new claim.
            let resource_version = volume.metadata.resource_version.clone();
            vec![Action::Delete(Delete {
                resource_version,
                ..Delete::of(target(volume), Some(volume.uid().to_owned()))
            })]
        }
        Some(answer) => {
            let error = node::decode::<Deletion>(answer).map_or_else(|| Some(answer.to_owned()), |own| own.error);
            let text = error.map(|error| format!("node {node_name:?}: {error}"));
            text.map(|text| warning(volume, "VolumeFailedDelete", text)).into_iter().collect()
        }
    })
}

/// The claim of a volume that waits for a copy of `source`.
fn pending_clone(cache: &Cache, source: &PersistentVolume) -> Option<String> {
    let fill = Some(Fill::Clone(VolumeId::of(source.name(), source.annotations())));
    let clones = cache.volumes.linked(&Link::Volume(source.name().to_owned()));
    clones.iter().find(|own| Fill::of(own.annotations()) == fill).map(|own| claim_name(own))
}

/// The value of the request.
fn deletion(cache: &Cache, volume: &PersistentVolume) -> String {
    let of_volume = volume.annotations().get(TRASH_SECONDS).and_then(|text| text.parse().ok());
    let class = cache.storage_classes.get(&ObjectKey::cluster(volume.class()));
    // An invalid retention may have meant any length, so it expires nothing.
    let of_class = class.as_deref().map(|class| trash_seconds(class).unwrap_or(u32::MAX));
    let keep_seconds = of_volume.or(of_class).unwrap_or(DEFAULT_TRASH_SECONDS);
    if keep_seconds == 0 {
        return REQUESTED.to_owned();
    }

    let generation = volume::generation(volume.annotations());
    node::encode(&Deletion { claim: claim_name(volume), generation, keep_seconds, error: None })
}

pub(super) fn trash_seconds(class: &StorageClass) -> Result<u32, String> {
    let Some(text) = class.annotations().get(TRASH_RETENTION) else { return Ok(DEFAULT_TRASH_SECONDS) };

    parse_retention(text).ok_or_else(|| {
        format!(
            "invalid {TRASH_RETENTION} {text:?} (examples: 0, 90m, 7d); deleted volumes are kept until they are purged"
        )
    })
}

fn parse_retention(text: &str) -> Option<u32> {
    let span = if text == "0" { Span::new() } else { text.parse().ok()? };
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    u32::try_from(duration.as_secs()).ok()
}

/// Validates how long a StorageClass keeps deleted volumes.
pub fn validate_class_annotation(key: &str, value: &str) -> Result<(), String> {
    if key == TRASH_RETENTION && parse_retention(value).is_none() {
        return Err("expected a duration (examples: 0, 90m, 7d)".to_owned());
    }
    Ok(())
}

/// Lets a volume go that is being deleted.
fn finalize(volume: &PersistentVolume) -> Option<Action> {
    let all = volume.metadata.finalizers.as_deref().unwrap_or_default();
    let others: Vec<&String> = all.iter().filter(|name| *name != LOCAL_FINALIZER).collect();
    let patch = at_version(volume, json!({"metadata": {"finalizers": others}}));
    (volume.is_deleting() && others.len() < all.len()).then(|| Action::merge(target(volume), patch))
}
