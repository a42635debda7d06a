//! The volume's side of binding: its phase, and its release when the claim is gone.
//!
//! `Released` lets a provisioner delete the data. It is therefore written only after the API itself, not the cache, has
//! confirmed that the claim is gone.

use quorate_api::name::ObjectKey;
use serde_json::json;

use super::{BOUND_BY_CONTROLLER, at_version, target, warning};
use crate::control_loop::Pure;
use crate::informer::{Cache, Change, Link};
use crate::kind::Kind;
use crate::objects::Projected;
use crate::objects::persistent::{PROVISIONED_BY, PersistentVolume, PersistentVolumeClaim};
use crate::plan::{Action, Plan, Target};

pub(crate) fn controller() -> Pure {
    Pure {
        name: "persistentvolume_volumes",
        kind: Kind::PersistentVolume,
        account: "persistent-volume-binder",
        component: "persistentvolume-controller",
        wakes,
        plan: |pass, key| {
            pass.cache.volumes.get(key).map_or_else(Plan::nothing, |volume| Plan::of(actions(&pass.cache, &volume)))
        },
    }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::PersistentVolume(delta) => vec![delta.key.clone()],
        Change::PersistentVolumeClaim(delta) => {
            if let (Some(old), Some(new)) = (&delta.old, &delta.new)
                && (old.uid(), &old.spec.volume_name) == (new.uid(), &new.spec.volume_name)
            {
                return Vec::new();
            }
            cache.volumes.linked(&Link::Claim(delta.key.clone())).iter().map(|volume| volume.key()).collect()
        }
        _ => Vec::new(),
    }
}

pub(super) fn set_phase(volume: &PersistentVolume, phase: &str, message: Option<&str>) -> Action {
    Action::merge_status(target(volume), at_version(volume, json!({"status": {"phase": phase, "message": message}})))
}

fn actions(cache: &Cache, volume: &PersistentVolume) -> Vec<Action> {
    let enter = |phase| if volume.status.phase == phase { Vec::new() } else { vec![set_phase(volume, phase, None)] };
    let Some(claim_ref) = volume.spec.claim_ref.as_ref().filter(|own| !own.uid.is_empty()) else {
        return enter("Available");
    };
    match cache.claims.get(&claim_ref.key()) {
        None => {
            let target =
                Target::namespaced(Kind::PersistentVolumeClaim.resource(), &claim_ref.namespace, &claim_ref.name);
            release(volume, Action::ConfirmAbsent { target })
        }
        Some(other) if other.uid() != claim_ref.uid => release(volume, confirm(&other)),
        Some(claim) if claim.spec.volume_name == volume.name() => enter("Bound"),
        Some(claim) if claim.spec.volume_name.is_empty() => {
            if claim.spec.is_block() == volume.spec.is_block() {
                return Vec::new();
            }
            let (own, wanted) = (volume.name(), claim.name());
            let text =
                format!("Cannot bind PersistentVolume {own:?} to claim {wanted:?} due to incompatible volumeMode.");
            vec![warning(volume, "VolumeMismatch", text.clone()), warning(claim.as_ref(), "VolumeMismatch", text)]
        }
        // The claim was bound to another volume in the meantime.
        Some(claim) => {
            let annotations = volume.annotations();
            if annotations.contains_key(PROVISIONED_BY) && volume.spec.persistent_volume_reclaim_policy == "Delete" {
                return release(volume, confirm(&claim));
            }
            let patch = if annotations.contains_key(BOUND_BY_CONTROLLER) {
                json!({"metadata": {"annotations": {BOUND_BY_CONTROLLER: null}}, "spec": {"claimRef": null}})
            } else {
                json!({"spec": {"claimRef": {"uid": null}}})
            };
            vec![Action::merge(target(volume), at_version(volume, patch))]
        }
    }
}

fn confirm(claim: &PersistentVolumeClaim) -> Action {
    Action::ConfirmOwner { target: target(claim), uid: claim.uid().to_owned() }
}

fn release(volume: &PersistentVolume, confirmation: Action) -> Vec<Action> {
    match volume.status.phase.as_str() {
        "Failed" => return Vec::new(),
        "Released" => {}
        _ => return vec![confirmation, set_phase(volume, "Released", None)],
    }
    let provisioner = volume.annotations().get(PROVISIONED_BY);
    let has_deleter = volume.spec.csi.is_some() || provisioner.is_some_and(|name| !name.starts_with("kubernetes.io/"));
    let (reason, text) = match volume.spec.persistent_volume_reclaim_policy.as_str() {
        "Delete" if !has_deleter => (
            "VolumeFailedDelete",
            "no deletable volume plugin matched: no provisioner created this volume; delete it and its data by hand",
        ),
        "Recycle" => (
            "VolumeFailedRecycle",
            "the reclaim policy Recycle is not supported; empty the volume and remove its spec.claimRef to reuse it",
        ),
        _ => return Vec::new(),
    };
    vec![set_phase(volume, "Failed", Some(text)), warning(volume, reason, text)]
}
