//! The state of a Deployment, StatefulSet or DaemonSet. It is `Ready` only if `kubectl rollout status` would succeed.

use serde_json::Value;

use super::{condition, number, workload};

struct Progress {
    desired: u64,
    ready: u64,
    /// Pods of an earlier template are still to be replaced.
    has_old_pods: bool,
    /// Enough pods of the present template are available.
    is_complete: bool,
}

impl Progress {
    fn row(&self, object: &Value) -> Value {
        let is_observed = number(object, "/status/observedGeneration") >= number(object, "/metadata/generation");
        let is_stalled = condition(object, "Progressing")["reason"] == "ProgressDeadlineExceeded";

        let status = match (self.ready, self.desired) {
            _ if is_observed && is_stalled => "Stalled",
            (_, 0) => "ScaledToZero",
            (0, _) => "Unavailable",
            _ if !is_observed || self.has_old_pods => "Updating",
            _ if !self.is_complete => "Degraded",
            _ => "Ready",
        };
        workload(object, "/spec/template", status, Some((self.ready, self.desired)))
    }
}

pub(crate) fn deployment(object: &Value) -> Value {
    let count = |pointer| number(&object["status"], pointer);
    let desired = number(object, "/spec/replicas");
    let updated = count("/updatedReplicas");

    let progress = Progress {
        desired,
        ready: count("/readyReplicas"),
        has_old_pods: count("/replicas") > updated,
        is_complete: updated >= desired && count("/availableReplicas") >= updated,
    };
    progress.row(object)
}

pub(crate) fn stateful_set(object: &Value) -> Value {
    let status = &object["status"];
    let desired = number(object, "/spec/replicas");
    let ready = number(status, "/readyReplicas");

    let has_old_pods = match object.pointer("/spec/updateStrategy/rollingUpdate") {
        Some(rolling) => {
            let existing = number(status, "/replicas").min(desired);
            number(status, "/updatedReplicas") < existing.saturating_sub(number(rolling, "/partition"))
        }
        // With `OnDelete`, the current revision never advances.
        None if object["spec"]["updateStrategy"]["type"] == "OnDelete" => {
            number(status, "/updatedReplicas") < number(status, "/replicas")
        }
        None => status["updateRevision"] != status["currentRevision"],
    };
    Progress { desired, ready, has_old_pods, is_complete: ready >= desired }.row(object)
}

pub(crate) fn daemon_set(object: &Value) -> Value {
    let count = |pointer| number(&object["status"], pointer);
    let desired = count("/desiredNumberScheduled");
    let updated = count("/updatedNumberScheduled");

    let progress = Progress {
        desired,
        ready: count("/numberReady"),
        has_old_pods: count("/currentNumberScheduled") > updated,
        is_complete: updated.min(count("/numberAvailable")) >= desired,
    };
    progress.row(object)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(spec: &Value, mut status: Value) -> Value {
        status.as_object_mut().unwrap().entry("observedGeneration").or_insert(json!(2));
        json!({"metadata": {"generation": 2}, "spec": spec, "status": status})
    }

    #[test]
    fn a_deployment_is_ready_only_when_it_is_rolled_out() {
        // Desired, existing, updated, ready and available replicas.
        for ([desired, existing, updated, ready, available], expected) in [
            ([0, 0, 0, 0, 0], "ScaledToZero"),
            ([3, 3, 3, 0, 0], "Unavailable"),
            ([1, 2, 1, 1, 1], "Updating"),
            ([3, 3, 1, 3, 3], "Updating"),
            ([3, 3, 3, 3, 2], "Degraded"),
            ([6, 4, 4, 4, 4], "Degraded"),
            ([3, 3, 3, 3, 3], "Ready"),
        ] {
            let status = json!({
                "replicas": existing, "updatedReplicas": updated, "readyReplicas": ready, "availableReplicas": available,
            });
            assert_eq!(deployment(&object(&json!({ "replicas": desired }), status))["status"], expected);
        }
    }

    #[test]
    fn a_status_of_an_earlier_generation_says_nothing_about_the_rollout() {
        for (generation, expected) in [(1, "Updating"), (2, "Stalled")] {
            let status = json!({
                "observedGeneration": generation, "replicas": 1, "updatedReplicas": 1, "readyReplicas": 1,
                "availableReplicas": 1, "conditions": [{"type": "Progressing", "reason": "ProgressDeadlineExceeded"}],
            });
            assert_eq!(deployment(&object(&json!({"replicas": 1}), status))["status"], expected);
        }
    }

    #[test]
    fn a_stateful_set_is_rolled_out_up_to_its_partition() {
        for (strategy, updated, expected) in [
            (json!({"rollingUpdate": {"partition": 2}}), 1, "Ready"),
            (json!({"rollingUpdate": {"partition": 1}}), 1, "Updating"),
            (json!({"type": "RollingUpdate"}), 3, "Updating"),
            (json!({"type": "OnDelete"}), 2, "Updating"),
            (json!({"type": "OnDelete"}), 3, "Ready"),
        ] {
            let status = json!({
                "replicas": 3, "readyReplicas": 3, "updatedReplicas": updated, "currentRevision": "a", "updateRevision": "b",
            });
            let spec = json!({"replicas": 3, "updateStrategy": strategy});
            assert_eq!(stateful_set(&object(&spec, status))["status"], expected, "{spec}");
        }
    }

    #[test]
    fn a_daemon_set_needs_an_available_new_pod_on_each_node() {
        for (updated, available, expected) in [(2, 3, "Updating"), (3, 2, "Degraded"), (3, 3, "Ready")] {
            let status = json!({
                "desiredNumberScheduled": 3, "currentNumberScheduled": 3, "numberReady": 3,
                "updatedNumberScheduled": updated, "numberAvailable": available,
            });
            assert_eq!(daemon_set(&object(&json!({}), status))["status"], expected);
        }
    }
}
