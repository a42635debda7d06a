//! Decides which cached pods an agent manages before the API has listed them.
//!
//! The cache does not show what happened while no agent ran. Managing a pod that still runs adds no copy of it, but
//! restarting a stopped one would, if it has been replaced on another node.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Toleration};

use crate::pod_spec::origin::is_static;
use crate::pod_spec::spec;
use crate::runtime::{ContainerState, PodObservation};

const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// The shortest `--node-monitor-grace-period`, less the age that the last heartbeat may have had.
const TAINT_DELAY_MIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Takeover {
    Now,
    /// Unless the API lists the node's pods soon.
    Deferred,
    Never,
}

pub(super) fn decide(pod: &Pod, observed: &PodObservation, is_offline: bool, downtime: Duration) -> Takeover {
    let is_running = observed.containers.iter().any(|container| container.state == ContainerState::Running);

    if !observed.sandboxes.iter().any(|sandbox| sandbox.ready) {
        Takeover::Never
    } else if is_static(pod) || (is_running && is_offline) {
        Takeover::Now
    } else if is_running || !may_be_evicted(pod, downtime) {
        Takeover::Deferred
    } else {
        Takeover::Never
    }
}

fn may_be_evicted(pod: &Pod, downtime: Duration) -> bool {
    let applies = |toleration: &&Toleration| {
        matches!(toleration.key.as_deref(), None | Some("" | UNREACHABLE))
            && matches!(toleration.effect.as_deref(), None | Some("" | "NoExecute"))
    };
    let spec = spec(pod);
    let seconds = spec.tolerations.iter().flatten().find(applies).map_or(Some(0), |first| first.toleration_seconds);

    seconds.is_some_and(|seconds| downtime >= TAINT_DELAY_MIN + Duration::from_secs(seconds.max(0).unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_may_have_moved_once_its_toleration_has_expired() {
        for (toleration, expected) in [
            (json!({"key": "other"}), [false, true, true]),
            (json!({"key": UNREACHABLE, "effect": "NoExecute", "tolerationSeconds": 300}), [false, false, true]),
            (json!({"operator": "Exists"}), [false; 3]),
        ] {
            let pod = serde_json::from_value(json!({"spec": {"containers": [], "tolerations": [toleration]}})).unwrap();
            assert_eq!([9, 309, 310].map(|seconds| may_be_evicted(&pod, Duration::from_secs(seconds))), expected);
        }
    }
}
