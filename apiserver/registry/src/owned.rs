//! What comes to be owned through each door of a kind. What a strategy resets there is nobody's.

use std::sync::LazyLock;

use quorate_api::ownership::{FieldSet, Filter};

use super::Row;

type Fields = LazyLock<FieldSet>;

static STATUS: Fields = LazyLock::new(|| FieldSet::of_fields(["status"]));
static SPEC: Fields = LazyLock::new(|| FieldSet::of_fields(["spec"]));
static SPEC_AND_STATUS: Fields = LazyLock::new(|| FieldSet::of_fields(["spec", "status"]));
static SPEC_AND_METADATA: Fields = LazyLock::new(|| FieldSet::of_fields(["spec", "metadata"]));
static SPEC_AND_LABELS: Fields = LazyLock::new(|| FieldSet::of_fields(["spec", "metadata.labels"]));
static SPEC_AND_OWNERS: Fields =
    LazyLock::new(|| FieldSet::of_fields(["spec", "metadata.deletionTimestamp", "metadata.ownerReferences"]));
static SPEC_AND_CONDITIONS: Fields = LazyLock::new(|| FieldSet::of_fields(["spec", "status.conditions"]));
static SPEC_AND_CERTIFICATE: Fields = LazyLock::new(|| FieldSet::of_fields(["spec", "status.certificate"]));

/// The oldest kinds, whose status subresource can own metadata. No newer kind does, so the list is closed.
const STATUS_WITH_METADATA: [(&str, &str); 16] = [
    ("", "namespaces"),
    ("", "nodes"),
    ("", "persistentvolumeclaims"),
    ("", "persistentvolumes"),
    ("", "replicationcontrollers"),
    ("", "resourcequotas"),
    ("", "services"),
    ("apiextensions.k8s.io", "customresourcedefinitions"),
    ("apps", "daemonsets"),
    ("apps", "replicasets"),
    ("apps", "statefulsets"),
    ("autoscaling", "horizontalpodautoscalers"),
    ("batch", "cronjobs"),
    ("batch", "jobs"),
    ("networking.k8s.io", "ingresses"),
    ("policy", "poddisruptionbudgets"),
];

/// `subresource` is empty for the object itself.
pub fn door(row: &Row, subresource: &str) -> Filter<'static> {
    let (group, plural) = (row.resource.group.as_str(), row.resource.plural.as_str());
    match (group, plural, subresource) {
        ("certificates.k8s.io", "certificatesigningrequests", "") => Filter::AllBut(&SPEC_AND_STATUS),
        ("certificates.k8s.io", "certificatesigningrequests", "status") => Filter::AllBut(&SPEC_AND_CONDITIONS),
        ("certificates.k8s.io", "certificatesigningrequests", "approval") => Filter::AllBut(&SPEC_AND_CERTIFICATE),
        ("", "namespaces", "finalize") => Filter::AllBut(&STATUS),

        ("", "pods", "status") => Filter::AllBut(&SPEC_AND_OWNERS),
        ("apps", "deployments", "status") => Filter::AllBut(&SPEC_AND_LABELS),
        (_, _, "status") if row.custom.is_none() && STATUS_WITH_METADATA.contains(&(group, plural)) => {
            Filter::AllBut(&SPEC)
        }
        (_, _, "status") => Filter::AllBut(&SPEC_AND_METADATA),
        (_, _, "") if row.has_status() => Filter::AllBut(&STATUS),
        _ => Filter::All,
    }
}
