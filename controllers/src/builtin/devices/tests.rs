use serde_json::{Value, from_value, json};

use super::eviction::deadline;
use super::release::next_step;
use crate::informer::Cache;
use crate::objects::devices::{FINALIZER, ResourceClaim};
use crate::plan::Action;

#[test]
fn only_what_a_scheduler_allocated_and_no_pod_uses_is_deallocated() {
    let (pod, other) =
        (json!({"resource": "pods", "name": "p", "uid": "1"}), json!({"resource": "jobs", "name": "j", "uid": "2"}));
    let (kept, deleting) = (
        json!({"finalizers": [FINALIZER]}),
        json!({"finalizers": [FINALIZER], "deletionTimestamp": "2026-01-01T00:00:00Z"}),
    );
    let deallocation = json!({"reservedFor": [], "allocation": null});
    for (metadata, status, staying, written) in [
        (&kept, json!({"allocation": {}, "reservedFor": [pod]}), 0, deallocation.clone()),
        (&kept, json!({"allocation": {}, "reservedFor": [other, pod]}), 1, json!({"reservedFor": [other]})),
        (&json!({}), json!({"allocation": {}, "reservedFor": [pod]}), 0, json!({"reservedFor": []})),
        (&deleting, json!({"allocation": {}, "reservedFor": [pod]}), 1, Value::Null),
        (&deleting, json!({"allocation": {}}), 0, deallocation),
        (&deleting, json!({}), 0, json!([])),
        // Between kube-scheduler's two writes.
        (&kept, json!({}), 0, Value::Null),
    ] {
        let claim: ResourceClaim = from_value(json!({"metadata": metadata, "status": status})).unwrap();
        let remaining: Vec<_> = claim.status.reserved_for.iter().take(staying).collect();
        let found = match next_step(&Cache::default(), &claim, &remaining, false) {
            Some(Action::Patch(patch)) => {
                patch.body.get("status").unwrap_or(&patch.body["metadata"]["finalizers"]).clone()
            }
            None => Value::Null,
            Some(other) => panic!("{other:?}"),
        };
        assert_eq!(found, written, "{claim:?}");
    }
}

#[test]
fn a_toleration_delays_or_prevents_eviction() {
    let taint = from_value(json!({"key": "k", "effect": "NoExecute", "timeAdded": "1970-01-01T00:01:40Z"})).unwrap();
    let limited =
        |seconds: i64| json!({"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
    for (tolerations, second) in [
        (json!([]), Some(100)),
        (json!([{"key": "k", "operator": "Exists", "effect": "NoSchedule"}]), Some(100)),
        (json!([limited(60), limited(20)]), Some(120)),
        (json!([limited(60), {"operator": "Exists"}]), None),
    ] {
        assert_eq!(
            deadline(&from_value(json!({"tolerations": tolerations})).unwrap(), &taint),
            second,
            "{tolerations}"
        );
    }
}
