//! Pods that a node stops for its shutdown do not wait out the default toleration, if they can be replaced elsewhere.
//!
//! The node cannot decide this: a single node must keep its pods. They are deleted while its agent still runs and can
//! confirm their end, which a StatefulSet waits for.

use super::{NOT_READY, has_default_toleration};
use crate::builtin::nodefit::repels;
use crate::informer::Cache;
use crate::objects::{Node, Pod, Projected, Taint, condition};

/// In the Ready condition, of a kubelet too.
const MESSAGE: &str = "node is shutting down";

pub(super) fn is_shutting_down(node: &Node) -> bool {
    condition(&node.status.conditions, "Ready").is_some_and(|ready| ready.status == "False" && ready.message == MESSAGE)
}

pub(super) fn needs_replacement(pod: &Pod, node: &Node, cache: &Cache) -> bool {
    // A critical pod stays ready until its turn has come.
    if !is_shutting_down(node) || pod.is_ready() || pod.is_deleting() || pod.is_finished() {
        return false;
    }

    // The node itself fails the pods that it will not restart, and a Job counts those.
    let is_failing = pod.status.reason == "Terminated";
    let not_ready = Taint { key: NOT_READY.to_owned(), effect: "NoExecute".to_owned(), ..Taint::default() };
    // A template that names this node would have its replacements evicted in a loop.
    let has_started = !pod.status.container_statuses.is_empty();
    let admits =
        |other: &Node| !other.spec.unschedulable && !repels(&pod.spec.tolerations, other, &["NoSchedule", "NoExecute"]);

    !is_failing
        && has_started
        && pod.controller().is_some()
        && has_default_toleration(pod, &not_ready)
        && cache.nodes.all().iter().any(|other| other.is_ready() && admits(other))
}
