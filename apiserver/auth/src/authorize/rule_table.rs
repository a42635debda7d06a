//! RBAC rules as rows of space-separated words, and the rules of nodes. `core` stands for the legacy API group.

use crate::authorize::rule::Rule;

#[derive(Clone, Copy, Debug)]
pub struct RuleRow {
    verbs: &'static str,
    groups: &'static str,
    resources: &'static str,
    names: &'static str,
    urls: &'static str,
}

impl RuleRow {
    pub fn rule(&self) -> Rule {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        Rule {
            api_groups: self
                .groups
                .split_whitespace()
                .map(|group| if group == "core" { "" } else { group }.to_owned())
                .collect(),
            resources: words(self.resources),
            resource_names: words(self.names),
            non_resource_urls: words(self.urls),
            verbs: words(self.verbs),
        }
    }
}

pub const fn on(verbs: &'static str, groups: &'static str, resources: &'static str) -> RuleRow {
    RuleRow { verbs, groups, resources, names: "", urls: "" }
}

pub const fn named(verbs: &'static str, groups: &'static str, resources: &'static str, names: &'static str) -> RuleRow {
    RuleRow { verbs, groups, resources, names, urls: "" }
}

pub const fn urls(verbs: &'static str, urls: &'static str) -> RuleRow {
    RuleRow { verbs, groups: "", resources: "", names: "", urls }
}

pub const READ: &str = "get list watch";

/// What a node may do. The Node authorizer narrows this to its own objects; nothing binds this role.
pub const NODE: &[RuleRow] = &[
    on("create", "authentication.k8s.io", "tokenreviews"),
    on("create", "authorization.k8s.io", "localsubjectaccessreviews subjectaccessreviews"),
    on(READ, "core", "services"),
    on("create get list watch", "core", "nodes"),
    on("patch update", "core", "nodes/status"),
    on("patch update", "core", "nodes"),
    on("create patch update", "core", "events"),
    on("create patch update", "events.k8s.io", "events"),
    on(READ, "core", "pods"),
    on("create delete", "core", "pods"),
    on("patch update", "core", "pods/status"),
    on("create", "core", "pods/eviction"),
    on(READ, "core", "configmaps secrets"),
    on("get", "core", "serviceaccounts"),
    on("get", "core", "persistentvolumeclaims persistentvolumes"),
    on("get patch update", "core", "persistentvolumeclaims/status"),
    on("get", "core", "endpoints"),
    on("create get list watch", "certificates.k8s.io", "certificatesigningrequests"),
    on("create delete get patch update", "coordination.k8s.io", "leases"),
    on("get", "storage.k8s.io", "volumeattachments"),
    on("create", "core", "serviceaccounts/token"),
    on(READ, "storage.k8s.io", "csidrivers"),
    on("create delete get patch update", "storage.k8s.io", "csinodes"),
    on(READ, "node.k8s.io", "runtimeclasses"),
    on("get", "resource.k8s.io", "resourceclaims"),
    on("create delete deletecollection get list patch update watch", "resource.k8s.io", "resourceslices"),
    on(READ, "certificates.k8s.io", "clustertrustbundles"),
    on("create get list watch", "certificates.k8s.io", "podcertificaterequests"),
    // What a node needs here beyond a kubelet, because it is proxy and DNS server too.
    on("list watch", "core", "endpoints namespaces"),
    on("list watch", "discovery.k8s.io", "endpointslices"),
    on("list watch", "networking.k8s.io", "networkpolicies"),
    on("list watch", "network.quorate.io", "podpeers"),
    on("watch", "network.quorate.io", "networkfeed peerfeed"),
    on("create", "network.quorate.io", "nodetunnels"),
];
