//! What a copy says about whether it may be deleted, stopped or scaled down.

use serde_json::Value;

use super::kinds::{self, Kind};
use super::ownership::{self, is_client};
use super::template::{POD_SECURITY, remove};
use crate::client::{items, text};
use crate::fencing::{self, NO_PODS_ANNOTATION};
use crate::object::Meta;
use crate::propagate::FIELD_MANAGER;
use crate::propagate::decisions::render;

pub(crate) const ADOPTED: &str = "adopted";
pub(crate) const CREATED: &str = "created";
/// Replaces the hash of a copy that the hub has stopped, until the next apply.
pub(crate) const STOPPED: &str = "stopped";
/// Keeps a copy that the hub deletes until its claims are safe.
pub(crate) const CLAIMS_FINALIZER: &str = "federation.quorate.io/keep-claims";
/// The fields of a claim that can be edited, once it is bound.
pub(crate) const CLAIM_EDITS: [&str; 2] = ["/spec/resources/requests/storage", "/spec/volumeAttributesClassName"];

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
    /// Other than the hub's.
    pub has_finalizers: bool,
    /// It has [`CLAIMS_FINALIZER`].
    pub is_guarded: bool,
    /// Another manager has fields outside the subresources.
    pub is_shared: bool,
    /// The first field that a client has added, with that client.
    pub addition: Option<Box<str>>,
    /// A custom resource whose status names no generation, and is older than the hub's last write.
    pub has_old_status: bool,
    /// A ResourceQuota whose status, which admission goes by, lacks its present limits.
    pub is_unenforced: bool,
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
        let managers = items(object, "/metadata/managedFields");
        let is_other = |entry: &Value| !text(entry, "/manager").starts_with(FIELD_MANAGER);
        let origin = match annotation(render::ORIGIN) {
            ADOPTED => Origin::Adopted,
            "" if managers.iter().any(is_client) => Origin::Unknown,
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
            is_shared: managers.iter().any(|entry| is_other(entry) && entry["subresource"].is_null()),
            addition: addition(managers, origin),
            has_old_status: kind.definition.is_some() && has_old_status(&object["status"], managers),
            is_unenforced: &*kind.id == kinds::QUOTA && object["spec"]["hard"] != object["status"]["hard"],
            has_finalizers: meta.finalizers.iter().any(|name| name != CLAIMS_FINALIZER),
            is_guarded: meta.has_finalizer(CLAIMS_FINALIZER),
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

/// The times in `managedFields` are the member's, in whole seconds, and sort as text.
fn has_old_status(status: &Value, managers: &[Value]) -> bool {
    let mut holders = std::iter::once(status).chain(items(status, "/conditions"));
    let writers = managers.iter().filter(|entry| entry["fieldsV1"]["f:status"].is_object());
    let reported = writers.map(|entry| text(entry, "/time")).max();
    let applied = managers.iter().find(|entry| ownership::is_hubs(entry)).map(|entry| text(entry, "/time"));

    holders.all(|it| it["observedGeneration"].is_null()) && reported.is_some() && reported < applied
}

fn addition(managers: &[Value], origin: Origin) -> Option<Box<str>> {
    let own = managers.iter().find(|entry| ownership::is_hubs(entry))?;
    // The creator of an adopted object has its defaults.
    let is_edit = |entry: &&Value| origin == Origin::Created || text(entry, "/time") > text(own, "/time");

    managers.iter().filter(|entry| is_client(entry)).filter(is_edit).find_map(|entry| {
        let mut fields = entry["fieldsV1"].clone();
        // Clients and operators keep their notes there.
        remove(&mut fields, "/f:metadata/f:annotations");
        if fields["f:metadata"].as_object().is_some_and(serde_json::Map::is_empty) {
            remove(&mut fields, "/f:metadata");
        }

        let path = ownership::first_addition(&fields, &own["fieldsV1"])?;
        Some(format!("{:.100} added {path:.200}", text(entry, "/manager")).into())
    })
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
