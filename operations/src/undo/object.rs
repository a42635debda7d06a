//! An object from the history, and what its kind and metadata mean for an undo.

use std::fmt;

use quorate_reflector::client::{Resource, items, text};
use quorate_terminal::escape;
use serde_json::Value;

use super::outline::outline;
use super::past::Item;

/// The annotations in which client-go and Patroni record a leader.
pub(crate) const LEADER_ANNOTATIONS: [&str; 2] = ["control-plane.alpha.kubernetes.io/leader", "leader"];

/// The order in which objects are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// With its Pod Security labels.
    Namespace,
    /// ServiceAccounts and Roles.
    Identity,
    /// What pods mount and connect to, RoleBindings and NetworkPolicies.
    Data,
    /// Quotas, LimitRanges and custom policies. The claims and Secrets before them may be older than they are.
    Limits,
    /// Whatever else starts no pods, and so may configure them.
    Other,
    Workload,
    HelmRecord,
}

/// An object as it was, or its outline.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub(crate) resource: Resource,
    pub(crate) object: Value,
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.resource.kind.to_ascii_lowercase();
        let group = self.resource.group();
        write!(f, "{kind}{}{group}/{}", if group.is_empty() { "" } else { "." }, escape::line(self.name()))
    }
}

impl Wanted {
    pub(crate) fn new(Item { resource, object, .. }: Item) -> Self {
        Self::of(resource, object)
    }

    /// For a look at an item's kind and metadata.
    pub(crate) fn outline_of(item: &Item) -> Self {
        Self::of(item.resource.clone(), outline(&item.object).unwrap_or_else(|| item.object.clone()))
    }

    fn of(plural: String, object: Value) -> Self {
        let [api_version, kind] = ["/apiVersion", "/kind"].map(|field| text(&object, field).to_owned());
        Self { resource: Resource::owned(api_version, plural, kind), object }
    }

    pub(crate) fn uid(&self) -> &str {
        text(&self.object, "/metadata/uid")
    }

    pub(crate) fn name(&self) -> &str {
        text(&self.object, "/metadata/name")
    }

    pub(crate) fn namespace(&self) -> &str {
        text(&self.object, "/metadata/namespace")
    }

    pub(crate) fn path(&self) -> String {
        self.resource.path(self.namespace(), self.name())
    }

    pub(crate) fn kind(&self) -> (&str, &str) {
        (self.resource.group(), &self.resource.kind)
    }

    pub(crate) fn is_claim(&self) -> bool {
        self.kind() == ("", "PersistentVolumeClaim")
    }

    pub(crate) fn is_service(&self) -> bool {
        self.kind() == ("", "Service")
    }

    pub(crate) fn is_stateful_set(&self) -> bool {
        self.kind() == ("apps", "StatefulSet")
    }

    pub(crate) fn is_custom(&self) -> bool {
        let built_in = quorate_api::resource::table().rows();
        !built_in.iter().any(|row| (row.group.as_str(), row.kind.as_str()) == self.kind())
    }

    /// Whether writing it may start pods.
    pub(crate) fn is_workload(&self) -> bool {
        matches!(self.kind(), ("apps" | "batch", _) | ("", "Pod" | "ReplicationController")) || self.is_custom()
    }

    pub(crate) fn runs_once(&self) -> bool {
        matches!(self.kind(), ("", "Pod") | ("batch", "Job"))
    }

    /// Whether it has contents that its controller could not derive again.
    pub(crate) fn holds_data(&self) -> bool {
        matches!(self.kind(), ("", "PersistentVolumeClaim" | "Secret" | "ConfigMap"))
    }

    pub(crate) fn records_leader(&self, version: &Value) -> bool {
        matches!(self.kind(), ("", "ConfigMap" | "Endpoints"))
            && LEADER_ANNOTATIONS.iter().any(|key| version["metadata"]["annotations"][key].is_string())
    }

    pub(crate) fn is_helm_record(&self) -> bool {
        matches!(self.kind(), ("", "Secret" | "ConfigMap"))
            && self.object["metadata"]["labels"]["owner"] == "helm"
            && self.name().starts_with("sh.helm.release.v1.")
    }

    /// Describes a moment, or is made anew by a controller.
    pub(crate) fn is_transient(&self) -> bool {
        let metadata = &self.object["metadata"];
        match self.kind() {
            ("" | "events.k8s.io", "Event") | ("coordination.k8s.io", "Lease") => true,
            ("", "Pod") | ("discovery.k8s.io", "EndpointSlice") => controller(&self.object).is_some(),
            ("", "Endpoints") => metadata["labels"]["endpoints.kubernetes.io/managed-by"].is_string(),
            ("", "ConfigMap") => self.name() == "kube-root-ca.crt",
            _ => false,
        }
    }

    pub(crate) fn has_finished(&self, version: &Value) -> bool {
        let is_final = |condition: &Value| {
            matches!(text(condition, "/type"), "Complete" | "Failed" | "SuccessCriteriaMet" | "FailureTarget")
                && condition["status"] == "True"
        };
        match self.kind() {
            ("", "Pod") => matches!(text(version, "/status/phase"), "Succeeded" | "Failed"),
            ("batch", "Job") => items(version, "/status/conditions").iter().any(is_final),
            _ => false,
        }
    }

    /// Whether pods that run without it have more rights or resources than they should.
    pub(crate) fn restricts_pods(&self) -> bool {
        let (group, kind) = self.kind();
        matches!((group, kind), ("", "LimitRange" | "ResourceQuota"))
            || kind.ends_with("NetworkPolicy")
            || kind == "AuthorizationPolicy"
    }

    /// Whether it decides what a new pod may do.
    pub(crate) fn precedes_pods(&self) -> bool {
        self.restricts_pods() || self.rank() <= Rank::Identity || self.kind().0 == "rbac.authorization.k8s.io"
    }

    /// The plan raises a custom resource to [`Rank::Workload`] if it had pods or claims.
    pub(crate) fn rank(&self) -> Rank {
        match self.kind() {
            _ if self.is_helm_record() => Rank::HelmRecord,
            ("", "Namespace") => Rank::Namespace,
            ("", "ServiceAccount") | ("rbac.authorization.k8s.io", "Role") => Rank::Identity,
            ("", "Pod" | "ReplicationController") | ("apps" | "batch" | "autoscaling", _) => Rank::Workload,
            ("", "ResourceQuota" | "LimitRange") => Rank::Limits,
            ("" | "rbac.authorization.k8s.io" | "networking.k8s.io", _) => Rank::Data,
            _ if self.restricts_pods() => Rank::Limits,
            _ => Rank::Other,
        }
    }
}

pub(crate) fn owners(object: &Value) -> &[Value] {
    items(object, "/metadata/ownerReferences")
}

pub(crate) fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

pub(crate) fn controller(object: &Value) -> Option<&Value> {
    owners(object).iter().find(|owner| owner["controller"] == true)
}

pub(crate) fn uid(object: &Value) -> &str {
    text(object, "/metadata/uid")
}

pub(crate) fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}
