//! The cluster roles every cluster has: names and rules are upstream's interface, which manifests refer to.
//!
//! Written as rows of space-separated words; `core` stands for the legacy API group.

#[cfg(test)]
mod tests;

use quorate_api::quorate::routes::{JOIN_PATH, MEMBERS_PATH, STATUS_PATH, UPGRADE_PATH};
use quorate_apiserver_auth::authorize::rule_table::{NODE, READ, RuleRow, named, on, urls};

/// One default role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoleRow {
    pub(crate) name: &'static str,
    /// The role that takes in this one's rules (`admin`, `edit`, `view`), or nothing.
    pub(crate) aggregate_to: &'static str,
    /// The role takes its rules from those that aggregate to it.
    pub(crate) aggregates: bool,
    pub(crate) rules: &'static [RuleRow],
}

pub(super) const fn role(name: &'static str, rules: &'static [RuleRow]) -> RoleRow {
    RoleRow { name, aggregate_to: "", aggregates: false, rules }
}

const WRITE: &str = "create delete deletecollection patch update";
const ALL_VERBS: &str = "create delete deletecollection get list patch update watch";
pub(super) const EVENTS: RuleRow = on("create patch update", "core events.k8s.io", "events");

/// Roles that people and programs get, most general first.
pub(super) const USER_ROLES: &[RoleRow] = &[
    role("cluster-admin", &[on("*", "*", "*"), urls("*", "*")]),
    role(
        "system:discovery",
        &[urls("get", "/api /api/* /apis /apis/* /healthz /livez /openapi /openapi/* /readyz /version /version/")],
    ),
    role(
        "system:basic-user",
        &[
            on("create", "authorization.k8s.io", "selfsubjectaccessreviews selfsubjectrulesreviews"),
            on("create", "authentication.k8s.io", "selfsubjectreviews"),
        ],
    ),
    role("system:public-info-viewer", &[urls("get", "/healthz /livez /readyz /version /version/")]),
    role(
        "system:monitoring",
        &[
            urls("get", "/flagz /healthz /healthz/* /livez /livez/* /metrics /metrics/slis /readyz /readyz/* /statusz"),
            on("get", "core", "nodes/metrics"),
        ],
    ),
    RoleRow { name: "admin", aggregate_to: "", aggregates: true, rules: &[] },
    RoleRow { name: "edit", aggregate_to: "admin", aggregates: true, rules: &[] },
    RoleRow { name: "view", aggregate_to: "edit", aggregates: true, rules: &[] },
    RoleRow { name: "system:aggregate-to-admin", aggregate_to: "admin", aggregates: false, rules: ADMIN },
    RoleRow { name: "system:aggregate-to-edit", aggregate_to: "edit", aggregates: false, rules: EDIT },
    RoleRow { name: "system:aggregate-to-view", aggregate_to: "view", aggregates: false, rules: VIEW },
];

const ADMIN: &[RuleRow] = &[
    on("create", "authorization.k8s.io", "localsubjectaccessreviews"),
    on(ALL_VERBS, "rbac.authorization.k8s.io", "roles rolebindings"),
];

const EDIT: &[RuleRow] = &[
    on(READ, "core", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy"),
    on("impersonate", "core", "serviceaccounts"),
    on(WRITE, "core", "pods pods/attach pods/exec pods/portforward pods/proxy"),
    on("create", "core", "pods/eviction"),
    on(
        WRITE,
        "core",
        "configmaps persistentvolumeclaims replicationcontrollers replicationcontrollers/scale secrets \
         serviceaccounts services services/proxy",
    ),
    on("create", "core", "serviceaccounts/token"),
    on(WRITE, "core events.k8s.io", "events"),
    on(
        WRITE,
        "apps",
        "daemonsets deployments deployments/rollback deployments/scale replicasets replicasets/scale statefulsets \
         statefulsets/scale",
    ),
    on(WRITE, "autoscaling", "horizontalpodautoscalers"),
    on(WRITE, "batch", "cronjobs jobs"),
    on(
        WRITE,
        "extensions",
        "daemonsets deployments deployments/rollback deployments/scale ingresses networkpolicies replicasets \
         replicasets/scale replicationcontrollers/scale",
    ),
    on(WRITE, "policy", "poddisruptionbudgets"),
    on(WRITE, "networking.k8s.io", "ingresses networkpolicies"),
    on(ALL_VERBS, "coordination.k8s.io", "leases"),
    on(WRITE, "resource.k8s.io", "resourceclaims resourceclaimtemplates"),
    on(WRITE, "scheduling.k8s.io", "podgroups workloads"),
];

const VIEW: &[RuleRow] = &[
    on(
        READ,
        "core",
        "configmaps endpoints persistentvolumeclaims persistentvolumeclaims/status pods replicationcontrollers \
         replicationcontrollers/scale serviceaccounts services services/status",
    ),
    on(
        READ,
        "core",
        "bindings limitranges namespaces/status pods/log pods/status replicationcontrollers/status \
         resourcequotas resourcequotas/status",
    ),
    on(READ, "core", "namespaces"),
    on(READ, "core events.k8s.io", "events"),
    on(READ, "discovery.k8s.io", "endpointslices"),
    on(
        READ,
        "apps",
        "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status \
         replicasets replicasets/scale replicasets/status statefulsets statefulsets/scale statefulsets/status",
    ),
    on(READ, "autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status"),
    on(READ, "batch", "cronjobs cronjobs/status jobs jobs/status"),
    on(
        READ,
        "extensions",
        "daemonsets daemonsets/status deployments deployments/scale deployments/status ingresses ingresses/status \
         networkpolicies replicasets replicasets/scale replicasets/status replicationcontrollers/scale",
    ),
    on(READ, "policy", "poddisruptionbudgets poddisruptionbudgets/status"),
    on(READ, "networking.k8s.io", "ingresses ingresses/status networkpolicies"),
    on(READ, "resource.k8s.io", "resourceclaims resourceclaims/status resourceclaimtemplates"),
    on(READ, "scheduling.k8s.io", "podgroups podgroups/status workloads"),
];

const SCHEDULER: &[RuleRow] = &[
    EVENTS,
    on("create", "coordination.k8s.io", "leases"),
    named("get list update watch", "coordination.k8s.io", "leases", "kube-scheduler"),
    on(ALL_VERBS, "coordination.k8s.io", "leasecandidates"),
    on(READ, "core", "namespaces nodes"),
    on("delete get list watch", "core", "pods"),
    on("create", "core", "bindings pods/binding"),
    on("patch update", "core", "pods/status"),
    on(READ, "core", "replicationcontrollers services"),
    on(READ, "apps extensions", "replicasets"),
    on(READ, "apps", "statefulsets"),
    on(READ, "policy", "poddisruptionbudgets"),
    on(READ, "core", "persistentvolumeclaims persistentvolumes"),
    on("create", "authentication.k8s.io", "tokenreviews"),
    on("create", "authorization.k8s.io", "subjectaccessreviews"),
    on(READ, "storage.k8s.io", "csidrivers csinodes csistoragecapacities volumeattachments"),
    on(READ, "resource.k8s.io", "deviceclasses devicetaintrules resourceslices"),
    on("create delete get list patch update watch", "resource.k8s.io", "resourceclaims"),
    on("get list patch update watch", "resource.k8s.io", "resourceclaims/status"),
    on("patch update", "resource.k8s.io", "resourceclaims/binding"),
    on("update", "core", "pods/finalizers"),
    on(READ, "scheduling.k8s.io", "podgroups priorityclasses workloads"),
    on("patch update", "scheduling.k8s.io", "podgroups/status"),
    on("create", "guard.quorate.io", "gangbindings"),
];

const CONTROLLER_MANAGER: &[RuleRow] = &[
    EVENTS,
    on("create", "coordination.k8s.io", "leases"),
    named("get update", "coordination.k8s.io", "leases", "kube-controller-manager"),
    on("create", "core", "secrets serviceaccounts"),
    on("delete", "core", "secrets"),
    on("get", "core", "configmaps namespaces secrets serviceaccounts"),
    on("update", "core", "secrets serviceaccounts"),
    on("create", "authentication.k8s.io", "tokenreviews"),
    on("create", "authorization.k8s.io", "subjectaccessreviews"),
    on("list watch", "*", "*"),
    on("create", "core", "serviceaccounts/token"),
];

const SIGNERS: &str = "certificates.k8s.io";

/// Roles of the cluster's own parts and of add-ons.
pub(super) const SYSTEM_ROLES: &[RoleRow] = &[
    role("system:node", NODE),
    role(
        "system:node-proxier",
        &[
            on("list watch", "core", "endpoints services"),
            on(READ, "core", "nodes"),
            EVENTS,
            on("list watch", "discovery.k8s.io", "endpointslices"),
            on("list watch", "networking.k8s.io", "servicecidrs"),
        ],
    ),
    role("system:node-problem-detector", &[on("get", "core", "nodes"), on("patch", "core", "nodes/status"), EVENTS]),
    role(
        "system:kubelet-api-admin",
        &[
            on(READ, "core", "nodes"),
            on("proxy", "core", "nodes"),
            on(
                "*",
                "core",
                "nodes/checkpoint nodes/configz nodes/healthz nodes/log nodes/metrics nodes/pods nodes/proxy \
                 nodes/spec nodes/stats",
            ),
        ],
    ),
    role(
        "system:node-bootstrapper",
        &[on("create get list watch", "certificates.k8s.io", "certificatesigningrequests")],
    ),
    role(
        "system:auth-delegator",
        &[
            on("create", "authentication.k8s.io", "tokenreviews"),
            on("create", "authorization.k8s.io", "subjectaccessreviews"),
        ],
    ),
    role("system:kube-aggregator", &[on(READ, "core", "endpoints services")]),
    role("system:kube-controller-manager", CONTROLLER_MANAGER),
    role("system:kube-scheduler", SCHEDULER),
    role(
        "system:kube-dns",
        &[
            on("list watch", "core", "endpoints namespaces pods services"),
            on("list watch", "discovery.k8s.io", "endpointslices"),
        ],
    ),
    role("system:heapster", &[on(READ, "core", "events namespaces nodes pods"), on(READ, "extensions", "deployments")]),
    role(
        "system:persistent-volume-provisioner",
        &[
            on("create delete get list watch", "core", "persistentvolumes"),
            on("get list update watch", "core", "persistentvolumeclaims"),
            on(READ, "storage.k8s.io", "storageclasses"),
            on("watch", "core", "events"),
            EVENTS,
        ],
    ),
    role(
        "system:volume-scheduler",
        &[
            on("get list patch update watch", "core", "persistentvolumes"),
            on(READ, "storage.k8s.io", "storageclasses"),
            on("get list patch update watch", "core", "persistentvolumeclaims"),
        ],
    ),
    role(
        "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        &[on("create", "certificates.k8s.io", "certificatesigningrequests/nodeclient")],
    ),
    role(
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        &[on("create", "certificates.k8s.io", "certificatesigningrequests/selfnodeclient")],
    ),
    role(
        "system:certificates.k8s.io:legacy-unknown-approver",
        &[named("approve", SIGNERS, "signers", "kubernetes.io/legacy-unknown")],
    ),
    role(
        "system:certificates.k8s.io:kubelet-serving-approver",
        &[named("approve", SIGNERS, "signers", "kubernetes.io/kubelet-serving")],
    ),
    role(
        "system:certificates.k8s.io:kube-apiserver-client-approver",
        &[named("approve", SIGNERS, "signers", "kubernetes.io/kube-apiserver-client")],
    ),
    role(
        "system:certificates.k8s.io:kube-apiserver-client-kubelet-approver",
        &[named("approve", SIGNERS, "signers", "kubernetes.io/kube-apiserver-client-kubelet")],
    ),
    role(
        "system:service-account-issuer-discovery",
        &[urls(
            "get",
            "/.well-known/openid-configuration /.well-known/openid-configuration/ /openid/v1/jwks /openid/v1/jwks/",
        )],
    ),
    // A machine that holds a bootstrap token joins as a node; a node renews its certificates, and finds the members.
    role(
        "quorate:token-controller",
        &[on("delete patch", "core", "secrets"), on("get patch", "core", "serviceaccounts")],
    ),
    role(
        "quorate:local-provisioner",
        &[
            on("create delete patch", "core", "persistentvolumes"),
            on("patch", "core", "nodes persistentvolumeclaims persistentvolumeclaims/status"),
            on("create delete patch", "storage.k8s.io", "storageclasses"),
            on("delete", "core", "pods"),
            EVENTS,
        ],
    ),
    role(
        "quorate:tenancy",
        &[
            on("list watch", "apiextensions.k8s.io", "customresourcedefinitions"),
            on(READ, "scheduling.quorate.io", "quotapools reschedulepolicies"),
            on(READ, "resource.k8s.io", "deviceclasses devicetaintrules resourceclaims resourceslices"),
            on("patch", "scheduling.quorate.io", "quotapools/status reschedulepolicies/status reservations/status"),
            on("create delete get list watch", "scheduling.quorate.io", "reservations"),
            on(
                READ,
                "core",
                "namespaces nodes persistentvolumeclaims persistentvolumes pods replicationcontrollers services",
            ),
            on(READ, "apps", "replicasets statefulsets"),
            on(READ, "batch", "jobs"),
            on(READ, "policy", "poddisruptionbudgets"),
            on(READ, "scheduling.k8s.io", "podgroups"),
            on(READ, "storage.k8s.io", "csidrivers csinodes csistoragecapacities storageclasses"),
            on("patch", "core", "nodes pods/status"),
            // Pods only as a dry run.
            on("create", "core", "pods pods/eviction"),
            named("create get patch", "core", "configmaps", "rescheduler-moves"),
            EVENTS,
        ],
    ),
    role("quorate:node-joiner", &[urls("post", JOIN_PATH)]),
    role("quorate:member-reader", &[urls("get", MEMBERS_PATH), urls("get", STATUS_PATH)]),
    role("quorate:upgrade-downloader", &[urls("get", UPGRADE_PATH)]),
    role("system:cluster-trust-bundle-discovery", &[on(READ, "certificates.k8s.io", "clustertrustbundles")]),
];
