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

/// The younger kinds, whose status has nothing of metadata.
const STATUS_WITHOUT_METADATA: [(&str, &str); 17] = [
    ("admissionregistration.k8s.io", "validatingadmissionpolicies"),
    ("apiregistration.k8s.io", "apiservices"),
    ("certificates.k8s.io", "podcertificaterequests"),
    ("flowcontrol.apiserver.k8s.io", "flowschemas"),
    ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations"),
    ("internal.apiserver.k8s.io", "storageversions"),
    ("lifecycle.k8s.io", "evictionrequests"),
    ("lifecycle.k8s.io", "evictions"),
    ("networking.k8s.io", "servicecidrs"),
    ("resource.k8s.io", "devicetaintrules"),
    ("resource.k8s.io", "resourceclaims"),
    ("resource.k8s.io", "resourcepoolstatusrequests"),
    ("scheduling.k8s.io", "compositepodgroups"),
    ("scheduling.k8s.io", "podgroups"),
    ("storage.k8s.io", "csinodes"),
    ("storage.k8s.io", "volumeattachments"),
    ("storagemigration.k8s.io", "storageversionmigrations"),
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
        (_, _, "status") if STATUS_WITHOUT_METADATA.contains(&(group, plural)) => Filter::AllBut(&SPEC_AND_METADATA),
        (_, _, "status") if row.custom.is_some() => Filter::AllBut(&SPEC_AND_METADATA),
        (_, _, "status") => Filter::AllBut(&SPEC),
        (_, _, "") if row.has_status() => Filter::AllBut(&STATUS),
        _ => Filter::All,
    }
}
