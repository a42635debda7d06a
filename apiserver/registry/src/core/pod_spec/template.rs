//! Pod templates inside workloads, and the metadata of templates.

use quorate_api::object::StringMap;
use quorate_api::validate as names;

use super::super::super::rules::{At, Errors};
use super::super::super::selectors;
use super::annotations::json_list;
use super::{Owner, profiles, tolerations, validate as validate_spec};

/// Carried by the API's image of a pod that a node runs of its own accord.
pub const MIRROR: &str = "kubernetes.io/config.mirror";
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const NOT_EMBEDDED: &[&str] = &[
    "name",
    "generateName",
    "namespace",
    "selfLink",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "ownerReferences",
    "finalizers",
    "managedFields",
];
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// A template that a controller makes pods from.
pub(crate) fn validate(template: &At<'_>, errors: &mut Errors) {
    metadata(template, errors);
    let spec = template.field("spec");
    validate_spec(&spec, Owner::Template, errors);
    profiles::match_fields(&template.field("metadata").field("annotations"), &spec, errors);
    if !spec.field("ephemeralContainers").is_empty() {
        errors.forbidden(&spec.field("ephemeralContainers"), "ephemeral containers not allowed in pod template");
    }
}

/// Labels and annotations of a template, and what the annotations say of its pods.
pub(crate) fn metadata(template: &At<'_>, errors: &mut Errors) {
    let metadata = template.field("metadata");
    selectors::labels(&metadata.field("labels").filed_under(&template.field("labels")), errors);
    let notes = metadata.field("annotations").filed_under(&template.field("annotations"));
    annotations(&notes, errors);
    pod_annotations(&notes, &template.field("spec"), errors);
}

fn annotations(at: &At<'_>, errors: &mut Errors) {
    errors.extend(names::annotations(StringMap::new(at.value()), at.path()));
}

/// Annotations that mean something for a pod.
pub(crate) fn pod_annotations(at: &At<'_>, spec: &At<'_>, errors: &mut Errors) {
    let mirror = at.key(MIRROR);
    if mirror.is_set() && spec.field("nodeName").is_empty() {
        errors.invalid(&mirror, "must set spec.nodeName if mirror pod annotation is set");
    }
    json_list(at, TOLERATIONS, "Toleration", tolerations, errors);
    let cost = at.key(DELETION_COST);
    if cost.is_set() && !is_deletion_cost(cost.text()) {
        errors.invalid(&cost, "must be a 32bit integer");
    }
    profiles::validate(at, spec, errors);
}

/// A 32-bit number written plainly: no sign, no leading zero.
fn is_deletion_cost(text: &str) -> bool {
    let plain = !text.starts_with('+') && (text.len() == 1 || !text.starts_with('0'));
    plain && text.parse::<i32>().is_ok()
}

/// Of a template's metadata only labels and annotations may be given.
pub(crate) fn embedded_metadata(metadata: &At<'_>, errors: &mut Errors) {
    annotations(&metadata.field("annotations"), errors);
    selectors::labels(&metadata.field("labels"), errors);
    for name in NOT_EMBEDDED.iter().filter(|name| metadata.field(name).is_set()) {
        // Upstream makes the path from Go's name of the field.
        errors.forbidden(&metadata.field(if *name == "uid" { "uID" } else { name }), "cannot be set");
    }
}
