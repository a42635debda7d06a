//! The rows of a hub's kinds.

use quorate_api::quorate::federation::{CLUSTER_KEY, DRAIN_TAINT};
use serde_json::{Value, json};

use super::{amounts, condition, holds, items, message, number, row, text};

/// On the EndpointSlices of an imported service: the cluster that their endpoints lead to.
pub(crate) const SOURCE_LABEL: &str = "multicluster.kubernetes.io/source-cluster";

pub(crate) fn cluster(cluster: &Value) -> Value {
    let (ready, condition) = (holds(cluster, "Ready"), condition(cluster, "Ready"));
    let is_drained = items(cluster, "/spec/taints").iter().any(|taint| taint["key"] == DRAIN_TAINT);
    let status = match (ready, is_drained) {
        (false, _) => condition["reason"].as_str().unwrap_or("Pending"),
        (true, true) => "Drained",
        (true, false) => "Ready",
    };
    let fields = json!({
        "ready": ready, "status": status, "message": if ready { String::new() } else { message(condition) },
        "region": text(cluster, "/spec/region"), "mode": text(cluster, "/spec/mode"),
        "version": text(cluster, "/status/version"),
        "nodes": number(cluster, "/status/nodes"), "readyNodes": number(cluster, "/status/readyNodes"),
        "allocatable": amounts(cluster.pointer("/status/allocatable")), "free": amounts(cluster.pointer("/status/free")),
    });
    row(cluster, fields)
}

/// `Ready`, or the reason and message of the first condition that is not as wanted.
fn summary(object: &Value, wanted: &[(&str, &str)]) -> Value {
    let conditions = wanted.iter().map(|(kind, status)| (condition(object, kind), status));
    let problem = conditions.clone().find(|(it, status)| !it.is_null() && it["status"] != **status);
    let fields = match problem {
        Some((problem, _)) => json!({"status": text(problem, "/reason"), "message": message(problem)}),
        None => json!({"status": if holds(object, "Ready") { "Ready" } else { "Pending" }, "message": ""}),
    };
    row(object, fields)
}

/// A Placement or ClusterPlacement.
pub(crate) fn placement(placement: &Value) -> Value {
    let mut row =
        summary(placement, &[("Scheduled", "True"), ("RolledOut", "True"), ("Applied", "True"), ("Ready", "True")]);
    row["strategy"] = placement["spec"]["strategy"].as_str().unwrap_or("Duplicate").into();
    row
}

pub(crate) fn decision(decision: &Value) -> Value {
    json!({
        "placement": {"namespace": text(decision, "/spec/placement/namespace"), "name": text(decision, "/spec/placement/name")},
        "namespace": text(decision, "/spec/namespace"), "reason": text(decision, "/spec/reason"),
        "clusters": items(decision, "/status/clusters"), "copies": items(decision, "/status/copies"),
        "omitted": number(decision, "/status/omitted"),
        "revision": number(decision, "/spec/rollout/latest"), "stages": items(decision, "/spec/rollout/stages"),
    })
}

pub(crate) fn export(export: &Value) -> Value {
    summary(export, &[("Valid", "True"), ("Ready", "True"), ("Conflict", "False")])
}

/// An imported EndpointSlice, whose ready endpoints are those that get traffic.
pub(crate) fn route(slice: &Value) -> Value {
    let (metadata, endpoints) = (&slice["metadata"], items(slice, "/endpoints"));
    json!({
        "namespace": text(metadata, "/namespace"),
        "name": text(metadata, "/labels/multicluster.kubernetes.io~1service-name"),
        "from": text(&metadata["annotations"][CLUSTER_KEY], ""),
        "to": metadata["labels"][SOURCE_LABEL],
        "ports": items(slice, "/ports").iter().map(|port| text(port, "/name")).collect::<Value>(),
        "inUse": endpoints.iter().filter(|endpoint| endpoint["conditions"]["ready"] == true).count(),
        "endpoints": endpoints.len(),
        // Set if the endpoints are nodes.
        "pods": text(metadata, "/annotations/federation.quorate.io~1ready-pods").parse::<u64>().ok(),
    })
}
