use serde_json::{Value, json};

use super::*;

fn plan(pod: &Pod, taints: &[Taint], first_seen: Timestamp, now: Timestamp) -> Plan {
    let since: Vec<_> = taints.iter().map(|taint| (taint.clone(), by_timestamps(pod, taint, first_seen))).collect();
    decide(pod, &since, now)
}

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

fn pod(tolerations: &Value) -> Pod {
    serde_json::from_value(json!({
        "metadata": {"name": "p", "namespace": "a", "uid": "p", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"nodeName": "n", "tolerations": tolerations},
    }))
    .unwrap()
}

fn taint(key: &str, added: Option<&str>) -> Taint {
    serde_json::from_value(json!({"key": key, "effect": "NoExecute", "timeAdded": added})).unwrap()
}

fn patience(seconds: Option<i64>) -> Value {
    json!([{"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}])
}

#[test]
fn the_intolerant_go_at_once() {
    let planned = plan(&pod(&json!([])), &[taint("k", None)], at("2026-01-01T00:01:00Z"), at("2026-01-01T00:01:00Z"));
    let [Action::Event(note), Action::Patch(patch), Action::Delete(delete)] = &planned.actions[..] else {
        panic!("{planned:?}")
    };
    assert_eq!(note.text, "Marking for deletion Pod a/p");
    assert_eq!(patch.body["status"]["conditions"][0]["reason"], "DeletionByTaintManager");
    assert_eq!(patch.body["status"]["conditions"][0]["observedGeneration"], pod(&json!([])).generation());
    assert_eq!(delete.uid.as_deref(), Some("p"));
}

#[test]
fn patience_counts_from_the_taint() {
    let (pod, taints) = (pod(&patience(Some(5))), [taint("k", Some("2026-01-01T00:01:00Z"))]);
    let early = plan(&pod, &taints, at("2026-01-01T00:01:02Z"), at("2026-01-01T00:01:02Z"));
    assert_eq!(early, Plan::waiting(Duration::from_secs(3)));
    assert_eq!(plan(&pod, &taints, at("2026-01-01T00:01:02Z"), at("2026-01-01T00:01:05Z")).actions.len(), 3);
}

#[test]
fn endless_patience_and_one_taint_too_many() {
    let (now, patient) = (at("2026-01-01T00:01:00Z"), pod(&patience(None)));
    assert_eq!(plan(&patient, &[taint("k", None)], now, now), Plan::nothing());
    assert_eq!(plan(&patient, &[taint("k", None), taint("other", None)], now, now).actions.len(), 3);
}

#[test]
fn a_shutdown_evicts_only_stopped_pods_that_can_be_replaced() {
    let node = |name: &str, status: &str, message: &str| -> Node {
        let ready = json!({"type": "Ready", "status": status, "message": message});
        serde_json::from_value(json!({"metadata": {"name": name}, "status": {"conditions": [ready]}})).unwrap()
    };
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true});
    let stopped = json!({
        "metadata": {"name": "p", "ownerReferences": [owner]},
        "spec": {"tolerations": [{"key": NOT_READY, "operator": "Exists", "tolerationSeconds": 300}]},
        "status": {"containerStatuses": [{"name": "c"}], "conditions": [], "reason": ""},
    });
    let cache = Cache::default();
    let is_evicted = |pod: &Value, message| {
        shutdown::needs_replacement(&serde_json::from_value(pod.clone()).unwrap(), &node("n", "False", message), &cache)
    };

    let mut tainted = node("tainted", "True", "");
    tainted.spec.taints.push(taint("k", None));
    cache.nodes.put(tainted);
    assert!(!is_evicted(&stopped, "node is shutting down"));
    cache.nodes.put(node("other", "True", ""));
    assert!(is_evicted(&stopped, "node is shutting down"));
    assert!(!is_evicted(&stopped, "container runtime is down"));

    for (field, value) in [
        ("/metadata/ownerReferences", json!([])),
        ("/spec/tolerations/0/tolerationSeconds", json!(3600)),
        ("/status/conditions", json!([{"type": "Ready", "status": "True"}])),
        ("/status/reason", json!("Terminated")),
        ("/status/containerStatuses", json!([])),
    ] {
        let mut pod = stopped.clone();
        *pod.pointer_mut(field).unwrap() = value;
        assert!(!is_evicted(&pod, "node is shutting down"), "{pod}");
    }
}
