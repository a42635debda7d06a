use super::*;

#[test]
fn a_pod_has_its_deployment_and_its_requests_but_no_environment() {
    let object = json!({
        "metadata": {"name": "web-5d-x", "namespace": "shop", "labels": {"pod-template-hash": "5d"},
            "ownerReferences": [{"kind": "ReplicaSet", "name": "web-5d", "controller": true}]},
        "spec": {"nodeName": "n", "containers": [{"name": "web", "env": [{"name": "PASSWORD", "value": "secret"}],
            "resources": {"requests": {"cpu": "0.5", "memory": "1Ki"}}}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"name": "web", "restartCount": 2, "state": {"running": {}}}]},
    });
    let expected = json!({
        "name": "web-5d-x", "namespace": "shop", "created": "", "node": "n", "phase": "Running", "status": "Running",
        "message": "", "ready": true, "restarts": 2, "cpu": 500, "memory": 1024, "owner": "Deployment/web",
        "uid": "", "labels": {"pod-template-hash": "5d"},
    });
    assert_eq!(pod(&object), expected);
    assert!(!detail::of(&object).to_string().contains("secret"));
}

#[test]
fn a_pod_status_names_what_is_wrong() {
    let waiting = |reason: &str| json!([{"state": {"waiting": {"reason": reason, "message": "why"}}}]);
    let unscheduled = json!([{"type": "PodScheduled", "status": "False", "message": "why"}]);
    let failed = json!([{"state": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}}]);
    for (status, expected) in [
        (json!({}), ("Pending", "")),
        (json!({"phase": "Pending", "conditions": unscheduled}), ("Pending", "why")),
        (json!({"phase": "Pending", "containerStatuses": waiting("PodInitializing")}), ("Pending", "")),
        (json!({"phase": "Pending", "initContainerStatuses": waiting("ErrImagePull")}), ("ErrImagePull", "why")),
        (json!({"phase": "Running", "containerStatuses": failed}), ("OOMKilled", "")),
        (json!({"phase": "Running"}), ("NotReady", "")),
        (json!({"phase": "Failed", "reason": "Evicted", "message": "why"}), ("Evicted", "why")),
        (json!({"phase": "Succeeded"}), ("Completed", "")),
    ] {
        assert_eq!(pod_status(&json!({"status": status})), (expected.0, expected.1.to_owned()));
    }
}

#[test]
fn a_heartbeat_does_not_change_a_node_row() {
    let at = |time: &str| {
        node(&json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": time}]}}))
    };
    assert_eq!(at("1"), at("2"));
    assert_eq!(at("1")["status"], "Ready");
}

#[test]
fn a_container_that_waits_to_restart_has_its_last_exit_code() {
    let status = json!({
        "name": "web", "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}},
    });
    let pod = json!({"spec": {"containers": [{"name": "web"}]}, "status": {"containerStatuses": [status]}});
    assert_eq!(detail::of(&pod)["containers"][0]["exit"], json!({"code": 137, "reason": "OOMKilled"}));
}
