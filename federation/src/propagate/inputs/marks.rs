//! What a copy says about whether it may be deleted, stopped or scaled down.

use serde_json::Value;

use super::kinds::{self, Kind};
use super::template::POD_SECURITY;
use crate::client::{items, text};
use crate::fencing::{self, NO_PODS_ANNOTATION};
use crate::object::Meta;
use crate::propagate::FIELD_MANAGER;
use crate::propagate::decisions::render;

pub(crate) const ADOPTED: &str = "adopted";
pub(crate) const CREATED: &str = "created";
/// Replaces the hash of a copy that the hub has stopped, until the next apply.
pub(crate) const STOPPED: &str = "stopped";
/// The fields of a claim that can be edited, once it is bound.
pub(crate) const CLAIM_EDITS: [&str; 2] = ["/spec/resources/requests/storage", "/spec/volumeAttributesClassName"];
/// Parts of the names of the field managers that also write to objects that the hub has created.
const COMPONENTS: [&str; 5] = [FIELD_MANAGER, "controller", "scheduler", "kubelet", "provisioner"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    #[default]
    Created,
    Adopted,
    /// An earlier release wrote it, and so has a client in the member.
    Unknown,
}

#[derive(Debug, Default)]
pub(crate) struct Marks {
    pub origin: Origin,
    /// See [`render::IMPORTED`].
    pub is_imported: bool,
    /// Its retention policy deletes claims, when it is deleted or scaled down.
    pub deletes_claims: bool,
    /// It can be stopped without deleting a claim.
    pub is_stoppable: bool,
    pub was_stopped: bool,
    /// It has no replicas, or is suspended.
    pub is_idle: bool,
    pub is_fenced: bool,
    /// An Ingress or Service that serves only once it has an address.
    pub is_load_balancer: bool,
    /// It is labelled with the Pod Security level `baseline`.
    pub is_baseline: bool,
    pub has_finalizers: bool,
    pub runs_no_pods: bool,
    /// The template's replicas and generation when the copy was written. Boxed, as few copies have it.
    pub scale: Option<Box<(u32, i64)>>,
    /// The newest revision that the hub had seen when the copy was written.
    pub seen_revision: u64,
    /// How many overrides the copy was written with.
    pub overrides: usize,
    /// Of the whole copy and of its pod template, as they were last rendered.
    pub hash: Option<u64>,
    pub pod_hash: Option<u64>,
    pub ordinal_offset: Option<u32>,
    pub first_ordinal: u32,
    /// The values of [`CLAIM_EDITS`], if it is a claim that is not bound.
    pub unbound_claim: Option<Box<[Value; 2]>>,
}

impl Marks {
    pub(crate) fn of(kind: &Kind, meta: &Meta, object: &Value) -> Self {
        let annotation = |name: &str| meta.annotation(name);
        let is_client = |entry: &Value| {
            let manager = text(entry, "/manager");
            entry["subresource"].is_null() && !COMPONENTS.iter().any(|component| manager.contains(component))
        };
        let origin = match annotation(render::ORIGIN) {
            ADOPTED => Origin::Adopted,
            "" if items(object, "/metadata/managedFields").iter().any(is_client) => Origin::Unknown,
            _ => Origin::Created,
        };
        let scale = annotation(render::SCALE).split_once('@');
        let revision = |name| annotation(name).parse::<u64>().unwrap_or_default();
        let hash = |name| u64::from_str_radix(annotation(name), 16).ok();
        let is_unbound = &*kind.id == kinds::CLAIM && matches!(text(object, "/status/phase"), "Pending" | "Lost");
        Self {
            origin,
            is_imported: annotation(render::IMPORTED) == "true",
            deletes_claims: deletes_claims(object, "whenDeleted") || deletes_claims(object, "whenScaled"),
            is_stoppable: stop_field(kind).is_some() && !deletes_claims(object, "whenScaled"),
            was_stopped: annotation(render::HASH) == STOPPED,
            is_idle: stop_field(kind).is_some_and(|(field, stopped)| object["spec"][field] == stopped),
            is_fenced: fencing::is_decorated(object),
            is_baseline: meta.labels.get(POD_SECURITY).is_some_and(|level| level == "baseline"),
            is_load_balancer: &*kind.id == "ingress.networking.k8s.io"
                || &*kind.id == kinds::SERVICE && object["spec"]["type"] == "LoadBalancer",
            has_finalizers: !meta.finalizers.is_empty(),
            runs_no_pods: annotation(NO_PODS_ANNOTATION) == "true",
            scale: scale
                .and_then(|(count, generation)| Some(Box::new((count.parse().ok()?, generation.parse().ok()?)))),
            seen_revision: revision(render::SEEN_REVISION).max(revision(render::REVISION)),
            overrides: annotation(render::OVERRIDES).parse().unwrap_or_default(),
            hash: hash(render::HASH),
            pod_hash: hash(render::POD_HASH),
            ordinal_offset: annotation(render::ORDINAL_OFFSET).parse().ok(),
            first_ordinal: first_ordinal(object),
            unbound_claim: is_unbound
                .then(|| Box::new(CLAIM_EDITS.map(|it| object.pointer(it).cloned().unwrap_or_default()))),
        }
    }

    /// Whether its pods run without anything being started for it. Those of a fenced copy need a Lease.
    pub(crate) fn is_running(&self) -> bool {
        !self.is_idle && !self.is_fenced
    }

    /// `adopts` is the Placement's `adopt`.
    pub(crate) fn is_adopted(&self, adopts: bool) -> bool {
        self.origin == Origin::Adopted || self.origin == Origin::Unknown && adopts
    }
}

pub(crate) fn first_ordinal(set: &Value) -> u32 {
    set["spec"]["ordinals"]["start"].as_u64().and_then(|start| start.try_into().ok()).unwrap_or_default()
}

/// `when` is a field of a StatefulSet's retention policy.
pub(crate) fn deletes_claims(object: &Value, when: &str) -> bool {
    object["spec"]["persistentVolumeClaimRetentionPolicy"][when] == "Delete"
        && !items(object, "/spec/volumeClaimTemplates").is_empty()
}

/// The field of the spec that stops a workload, with its value. Many operators delete the claims of replicas that are
/// scaled away, so a custom resource has none.
pub(crate) fn stop_field(kind: &Kind) -> Option<(&'static str, Value)> {
    match &*kind.id {
        "job.batch" | "cronjob.batch" => Some(("suspend", true.into())),
        id if kinds::pod_spec(id).is_some() && kind.replicas.is_some() => Some(("replicas", 0.into())),
        _ => None,
    }
}
