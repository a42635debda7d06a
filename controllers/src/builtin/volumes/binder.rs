//! The claim's side of binding: find a volume or ask a provisioner for one, then complete the binding.
//!
//! The volume's `claimRef` is written first and conditionally on its version, so two claims never get the same volume.

use std::cmp::Reverse;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_api::quantity::Quantity;
use serde_json::{Value, json};

use super::offers::Offers;
use super::{BOUND_BY_CONTROLLER, LOCAL_PROVISIONER, at_uid, at_version, matching, normal, target, warning};
use crate::builtin::reference;
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change, Link};
use crate::kind::Kind;
use crate::objects::Projected;
use crate::objects::persistent::{
    PersistentVolume, PersistentVolumeClaim, SELECTED_NODE, STORAGE_PROVISIONER, StorageClass,
};
use crate::plan::{Action, Plan};

const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
const BETA_STORAGE_PROVISIONER: &str = "volume.beta.kubernetes.io/storage-provisioner";
/// On volumes: the size of the file system while an expansion is unfinished.
const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";
/// The watch does not tell a claim that the volume of its choice has been deleted.
const CHOICE_CHECK: Duration = Duration::from_secs(1);

/// Keys are claims, and free volumes.
#[derive(Debug, Default)]
pub(crate) struct Binder(Mutex<Offers>);

impl Binder {
    fn offers(&self) -> MutexGuard<'_, Offers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn plan(&self, cache: &Cache, key: &ObjectKey) -> Plan {
        if key.namespace.is_none() {
            let claims = |count| cache.volumes.get(key).map_or_default(|volume| takers(cache, &volume, count));
            return self.offers().offer(key, claims);
        }

        let Some(claim) = cache.claims.get(key) else { return Plan::nothing() };
        let mut plan = Plan::of(actions(cache, &claim));
        let is_choice = |action: &Action| matches!(action, Action::Patch(patch) if patch.target.namespace.is_none());
        if claim.spec.volume_name.is_empty() && plan.actions.iter().any(is_choice) {
            plan.look_again_in(CHOICE_CHECK);
        }
        plan
    }
}

impl Controller for Binder {
    fn name(&self) -> &'static str {
        "persistentvolume_claims"
    }

    fn account(&self) -> &'static str {
        "persistent-volume-binder"
    }

    fn component(&self) -> &'static str {
        "persistentvolume-controller"
    }

    fn take_due(&self) -> Vec<ObjectKey> {
        self.offers().take_due()
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(if key.namespace.is_some() { Kind::PersistentVolumeClaim } else { Kind::PersistentVolume }, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        let claims = |link: Link| cache.claims.linked(&link).into_iter().map(|claim| claim.key());
        match change {
            Change::PersistentVolumeClaim(delta) => vec![delta.key.clone()],
            Change::PersistentVolume(delta) => {
                let mut keys: Vec<ObjectKey> = claims(Link::Volume(delta.key.name.clone())).collect();
                keys.extend(delta.states().filter_map(|volume| Some(volume.spec.claim_ref.as_ref()?.key())));
                keys.extend(delta.new.as_deref().is_some_and(PersistentVolume::is_free).then(|| delta.key.clone()));
                keys
            }
            // Claims without a class may wait for a default one.
            Change::StorageClass(delta) => {
                [&delta.key.name, ""].into_iter().flat_map(|name| claims(Link::Unbound(name.to_owned()))).collect()
            }
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move { Ok(self.plan(&pass.cache, &key)) })
    }
}

/// The waiting claims that could take the volume: all of them, or more than `count`.
fn takers(cache: &Cache, volume: &PersistentVolume, count: usize) -> Vec<ObjectKey> {
    let class = cache.storage_classes.get(&ObjectKey::cluster(volume.class()));
    if !volume.is_free() || class.is_some_and(|class| class.waits_for_consumer()) {
        return Vec::new();
    }

    let mut claims = matching::claims_for(cache, volume, count);
    claims.sort_by_cached_key(|claim| rank(claim, volume));
    claims.iter().map(|claim| claim.key()).collect()
}

/// An arbitrary order. Claims that are bound at the same time would else all choose the first of equal volumes, and volumes
/// the first claim.
fn rank(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((claim.uid(), volume.name()))
}

fn actions(cache: &Cache, claim: &PersistentVolumeClaim) -> Vec<Action> {
    let is_completed = claim.annotations().contains_key(BIND_COMPLETED);
    let name = &claim.spec.volume_name;
    if name.is_empty() && !is_completed {
        return unbound(cache, claim);
    }
    let Some(volume) = cache.volumes.get(&ObjectKey::cluster(name)) else {
        let text = "Bound claim has lost its PersistentVolume. Data on the volume is lost!";
        let waits =
            || vec![normal(claim, "FailedBinding", format!("waiting for volume {name:?}, which does not exist"))];
        return if is_completed { lost(claim, "ClaimLost", text) } else { waits() };
    };
    if volume.is_for(claim) || (is_completed && volume.spec.claim_ref.is_none()) {
        return bind(&volume, claim);
    }
    if is_completed {
        return lost(claim, "ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly");
    }
    if volume.spec.claim_ref.is_some() {
        return vec![warning(claim, "FailedBinding", format!("volume {name:?} already bound to a different claim."))];
    }
    match mismatch(&volume, claim).or_else(|| other_class(&volume, claim)) {
        Some(why) => vec![warning(claim, "VolumeMismatch", format!("Cannot bind to requested volume {name:?}: {why}"))],
        None => bind(&volume, claim),
    }
}

/// Why the volume cannot serve the claim, even if it is reserved for it.
fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<&'static str> {
    let checks = [
        (volume.is_deleting(), "the volume is marked for deletion"),
        (volume.bytes() < claim.bytes(), "requested PV is too small"),
        (
            volume.spec.volume_attributes_class_name != claim.spec.volume_attributes_class_name,
            "volumeAttributesClassName does not match",
        ),
        (volume.spec.is_block() != claim.spec.is_block(), "incompatible volumeMode"),
        (
            !claim.spec.access_modes.iter().all(|mode| volume.spec.access_modes.contains(mode)),
            "incompatible accessMode",
        ),
    ];
    checks.into_iter().find_map(|(fails, why)| fails.then_some(why))
}

fn other_class(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<&'static str> {
    (volume.class() != claim.class().unwrap_or_default()).then_some("storageClassName does not match")
}

/// A reserved volume comes first; of the free ones, the smallest with the fewest access modes. With delayed binding the
/// scheduler chooses among the free ones.
fn best_match(cache: &Cache, claim: &PersistentVolumeClaim, is_delayed: bool) -> Option<Arc<PersistentVolume>> {
    let mut candidates = cache.volumes.linked(&Link::Claim(claim.key()));
    candidates.retain(|volume| volume.is_for(claim));
    if !is_delayed {
        candidates.extend(matching::volumes_for(cache, claim));
    }

    candidates.into_iter().filter(|volume| mismatch(volume, claim).is_none()).min_by_key(|volume| {
        (!volume.is_for(claim), volume.spec.access_modes.len(), volume.bytes(), rank(claim, volume))
    })
}

fn unbound(cache: &Cache, claim: &PersistentVolumeClaim) -> Vec<Action> {
    let name = claim.class().unwrap_or_default();
    let class = cache.storage_classes.get(&ObjectKey::cluster(name));
    let is_delayed = class.as_ref().is_some_and(|class| class.waits_for_consumer());
    if let Some(volume) = best_match(cache, claim, is_delayed) {
        return bind(&volume, claim);
    }
    if claim.is_deleting() {
        return Vec::new();
    }
    if claim.class().is_none() {
        let defaults = cache.storage_classes.all().into_iter().filter(|class| class.is_default());
        if let Some(newest) = defaults.min_by_key(|class| Reverse(class.created())) {
            let patch = json!({"spec": {"storageClassName": newest.name()}});
            return vec![Action::merge(target(claim), at_version(claim, patch))];
        }
    }
    match class {
        None if name.is_empty() => {
            let text = "no persistent volumes available for this claim and no storage class is set";
            vec![normal(claim, "FailedBinding", text)]
        }
        None => vec![warning(claim, "ProvisioningFailed", format!("storageclass.storage.k8s.io {name:?} not found"))],
        Some(_) if is_delayed && !claim.annotations().contains_key(SELECTED_NODE) => {
            vec![normal(claim, "WaitForFirstConsumer", "waiting for first consumer to be created before binding")]
        }
        Some(class) => ask_provisioner(claim, &class),
    }
}

fn ask_provisioner(claim: &PersistentVolumeClaim, class: &StorageClass) -> Vec<Action> {
    let provisioner = &class.provisioner;
    if provisioner.starts_with("kubernetes.io/") {
        let text = format!(
            "no volume plugin matched name: {provisioner}; create a PersistentVolume for this claim, or use a class \
             with a CSI driver"
        );
        return vec![warning(claim, "ProvisioningFailed", text)];
    }
    if claim.annotations().get(STORAGE_PROVISIONER) == Some(provisioner) {
        return Vec::new();
    }
    let annotations = json!({STORAGE_PROVISIONER: provisioner, BETA_STORAGE_PROVISIONER: provisioner});
    let mut actions =
        vec![Action::merge(target(claim), at_uid(claim, json!({"metadata": {"annotations": annotations}})))];
    if provisioner != LOCAL_PROVISIONER {
        let text = format!(
            "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the \
             system administrator. If this takes long, check that the provisioner is running."
        );
        actions.push(normal(claim, "ExternalProvisioning", text));
    }
    actions
}

fn lost(claim: &PersistentVolumeClaim, reason: &'static str, text: &str) -> Vec<Action> {
    if claim.status.phase == "Lost" {
        return Vec::new();
    }
    let status =
        json!({"phase": "Lost", "accessModes": null, "capacity": null, "currentVolumeAttributesClassName": null});
    vec![
        Action::merge_status(target(claim), at_version(claim, json!({"status": status}))),
        warning(claim, reason, text),
    ]
}

fn bind(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Vec<Action> {
    // The claim is written only once the cache shows that the volume is its own.
    if volume.spec.claim_ref.as_ref().is_none_or(|own| own.uid != claim.uid()) {
        let mut patch = json!({"spec": {"claimRef": reference(Kind::PersistentVolumeClaim, claim)}});
        if !volume.is_for(claim) {
            patch["metadata"]["annotations"][BOUND_BY_CONTROLLER] = json!("yes");
        }
        return vec![Action::merge(target(volume), at_version(volume, patch))];
    }
    let mut actions = Vec::new();
    if volume.status.phase != "Bound" {
        actions.push(super::lifecycle::set_phase(volume, "Bound", None));
    }
    if !claim.annotations().contains_key(BIND_COMPLETED) {
        let mut patch =
            json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": volume.name()}});
        if claim.spec.volume_name.is_empty() {
            patch["metadata"]["annotations"][BOUND_BY_CONTROLLER] = json!("yes");
        }
        actions.push(Action::merge(target(claim), at_uid(claim, patch)));
    }
    let status = bound_status(volume, claim).map(|status| at_uid(claim, json!({"status": status})));
    actions.extend(status.map(|patch| Action::merge_status(target(claim), patch)));
    actions
}

/// The capacity is copied only once: afterwards it belongs to the resizer and the node.
fn bound_status(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<Value> {
    let mut status = json!({"phase": "Bound", "accessModes": volume.spec.access_modes});
    if claim.status.phase == "Bound" {
        return (claim.status.access_modes != volume.spec.access_modes).then_some(status);
    }
    let before_resize = volume.annotations().get(PRE_RESIZE_CAPACITY);
    status["capacity"] = match before_resize.filter(|size| size.parse::<Quantity>().is_ok()) {
        Some(size) => json!({"storage": size}),
        None => json!(volume.spec.capacity),
    };
    if !volume.spec.volume_attributes_class_name.is_empty() {
        status["currentVolumeAttributesClassName"] = json!(volume.spec.volume_attributes_class_name);
    }
    Some(status)
}
