//! The schemas and levels that every cluster has, with upstream's names and numbers, in their stored form.
//! Those named `quorate-*` are additions.

use std::sync::LazyLock;

use quorate_apiserver_pki::identity::{
    AUTHENTICATED, CLUSTER_ADMINS, MASTERS, NODES, SERVICE_ACCOUNTS, UNAUTHENTICATED,
};
use serde_json::{Value, json};

pub const GROUP: &str = "flowcontrol.apiserver.k8s.io";
pub const EXEMPT: &str = "exempt";
pub const CATCH_ALL: &str = "catch-all";
/// The level of administrators, who upstream share `global-default` with all other users.
pub const ADMINISTRATORS: &str = "quorate-administrators";
/// `"false"` leaves the spec of a suggested object to the administrator.
pub const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";

/// Name, shares, lendable percent, queues, hand size.
const QUEUING_LEVELS: [(&str, u32, u32, u32, u32); 7] = [
    ("leader-election", 10, 0, 16, 4),
    ("node-high", 40, 25, 64, 6),
    ("system", 30, 33, 64, 6),
    ("workload-high", 40, 50, 128, 6),
    ("workload-low", 100, 90, 128, 6),
    ("global-default", 20, 50, 128, 6),
    (ADMINISTRATORS, 20, 50, 128, 6),
];

pub fn is_mandatory(name: &str) -> bool {
    matches!(name, EXEMPT | CATCH_ALL)
}

pub fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

pub fn levels() -> &'static [Value] {
    static LEVELS: LazyLock<Vec<Value>> = LazyLock::new(|| {
        let limited = |shares: u32, lendable: u32, response: Value| {
            let share =
                json!({"nominalConcurrencyShares": shares, "lendablePercent": lendable, "limitResponse": response});
            json!({"type": "Limited", "limited": share})
        };
        let mandatory = [
            (EXEMPT, json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}})),
            (CATCH_ALL, limited(5, 0, json!({"type": "Reject"}))),
        ];
        let suggested = QUEUING_LEVELS.map(|(name, shares, lendable, queues, hand)| {
            let queuing = json!({"queues": queues, "handSize": hand, "queueLengthLimit": 50});
            (name, limited(shares, lendable, json!({"type": "Queue", "queuing": queuing})))
        });
        mandatory
            .into_iter()
            .chain(suggested)
            .map(|(name, spec)| object("PriorityLevelConfiguration", name, spec))
            .collect()
    });
    &LEVELS
}

pub fn schemas() -> &'static [Value] {
    static SCHEMAS: LazyLock<Vec<Value>> = LazyLock::new(make_schemas);
    &SCHEMAS
}

fn make_schemas() -> Vec<Value> {
    let group = |name: &str| json!({"kind": "Group", "group": {"name": name}});
    let user = |name: &str| json!({"kind": "User", "user": {"name": name}});
    let everybody = json!([group(UNAUTHENTICATED), group(AUTHENTICATED)]);
    let (manager, scheduler) = (user("system:kube-controller-manager"), user("system:kube-scheduler"));
    let system = json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": "kube-system", "name": "*"}});

    let anywhere = |group: &str, resources: &[&str]| json!({"verbs": ["*"], "apiGroups": [group], "resources": resources, "namespaces": ["*"], "clusterScope": true});
    let leases = |verbs: &[&str]| json!({"verbs": verbs, "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "namespaces": ["*"]});
    let paths = |verb: &str, paths: &[&str]| json!([{"verbs": [verb], "nonResourceURLs": paths}]);
    let all = json!({"resourceRules": [anywhere("*", &["*"])], "nonResourceRules": paths("*", &["*"])});
    let probes = json!({"nonResourceRules": paths("get", &["/healthz", "/readyz", "/livez"])});
    let election = json!({"resourceRules": [leases(&["get", "create", "update"])]});
    let heartbeats = json!({"resourceRules": [anywhere("", &["nodes", "nodes/status"]), leases(&["*"])]});

    let admins = json!([group(CLUSTER_ADMINS)]);
    let node_controller =
        json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": "kube-system", "name": "node-controller"}});
    let mut node_leases = leases(&["get", "create", "update", "patch"]);
    node_leases["namespaces"] = json!(["kube-node-lease"]);
    let node_health = json!({"resourceRules": [anywhere("", &["nodes/status"]), node_leases]});
    let mut reports = json!({"resourceRules": [anywhere("", &["events", "pods/status"])]});
    reports["resourceRules"][0]["verbs"] = json!(["create", "patch"]);

    let (by_user, by_namespace) = (Some("ByUser"), Some("ByNamespace"));
    let table = [
        (1, EXEMPT, EXEMPT, None, json!([group(MASTERS)]), &all),
        (2, "probes", EXEMPT, None, everybody.clone(), &probes),
        (100, "system-leader-election", "leader-election", by_user, json!([manager, scheduler, system]), &election),
        (400, "system-node-high", "node-high", by_user, json!([group(NODES)]), &heartbeats),
        (500, "system-nodes", "system", by_user, json!([group(NODES)]), &all),
        (800, "kube-controller-manager", "workload-high", by_namespace, json!([manager]), &all),
        (800, "kube-scheduler", "workload-high", by_namespace, json!([scheduler]), &all),
        (850, "quorate-node-controller", "node-high", by_user, json!([node_controller]), &node_health),
        (900, "kube-system-service-accounts", "workload-high", by_namespace, json!([system]), &all),
        (9000, "service-accounts", "workload-low", by_user, json!([group(SERVICE_ACCOUNTS)]), &all),
        // Simulated nodes act as an administrator. These come late, so that a user's own schemas still match first.
        (9870, "quorate-simulated-node-high", "node-high", by_user, admins.clone(), &node_health),
        (9880, "quorate-simulated-nodes", "system", by_user, admins.clone(), &reports),
        (9890, ADMINISTRATORS, ADMINISTRATORS, by_user, admins, &all),
        (9900, "global-default", "global-default", by_user, everybody.clone(), &all),
        (10_000, CATCH_ALL, CATCH_ALL, by_user, everybody, &all),
    ];
    let schemas = table.map(|(precedence, name, level, method, subjects, rule)| {
        let mut spec =
            json!({"matchingPrecedence": precedence, "priorityLevelConfiguration": {"name": level}, "rules": [rule]});
        spec["rules"][0]["subjects"] = subjects;
        if let Some(method) = method {
            spec["distinguisherMethod"] = json!({"type": method});
        }
        object("FlowSchema", name, spec)
    });
    schemas.into()
}

fn object(kind: &str, name: &str, spec: Value) -> Value {
    let metadata = json!({"name": name, "annotations": {AUTO_UPDATE: "true"}});
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": kind, "metadata": metadata, "spec": spec})
}
