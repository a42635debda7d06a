//! The limits of one container within its pod: what it inherits from pod-level resources, and its OOM score.

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};

use super::{linux_resources, oom_score};
use crate::host::huge_pages;
use crate::pod_spec::resources::{Amounts, inherit};
use crate::pod_spec::{ContainerKind, Qos, container, containers};
use crate::proto;

/// The priority of the class `system-node-critical`.
const NODE_CRITICAL_PRIORITY: i32 = 2_000_001_000;

pub(in crate::pod) fn of_container(
    pod: &Pod,
    name: &str,
    own: Option<&ResourceRequirements>,
    qos: Qos,
    node_memory_bytes: i64,
) -> proto::LinuxContainerResources {
    let spec = pod.spec.as_ref();
    let inherited = inherit(own, spec.and_then(|spec| spec.resources.as_ref()));
    let is_critical = spec.and_then(|spec| spec.priority).is_some_and(|priority| priority >= NODE_CRITICAL_PRIORITY);
    let class = if is_critical { Qos::Guaranteed } else { qos };
    let huge_page_limit = |(size, limit): (i64, i64)| proto::HugepageLimit {
        page_size: huge_pages::kernel_name(size),
        limit: limit.unsigned_abs(),
    };
    proto::LinuxContainerResources {
        hugepage_limits: huge_pages::of_container(pod, own).into_iter().map(huge_page_limit).collect(),
        oom_score_adj: oom_score(class, protected_memory(pod, name, own), node_memory_bytes),
        ..linux_resources(Some(&inherited), qos, node_memory_bytes)
    }
}

/// The memory request that counts for the OOM score. It includes an equal share of what the pod requests beyond its
/// containers, and a sidecar is not killed before the main containers that need it.
fn protected_memory(pod: &Pod, name: &str, own: Option<&ResourceRequirements>) -> i64 {
    let request = |resources: Option<&ResourceRequirements>| Amounts::of(resources).memory_request.unwrap_or(0);
    let mut all = containers(pod);
    all.retain(|(kind, _)| *kind != ContainerKind::Ephemeral);
    let of_kind = |wanted: ContainerKind| {
        all.iter().filter(move |(kind, _)| *kind == wanted).map(|(_, spec)| request(spec.resources.as_ref()))
    };
    let running = of_kind(ContainerKind::Main).chain(of_kind(ContainerKind::Sidecar)).fold(0, i64::saturating_add);
    let claimed = of_kind(ContainerKind::Init).fold(running, i64::max);
    let whole = request(pod.spec.as_ref().and_then(|spec| spec.resources.as_ref()));
    let share = whole.saturating_sub(claimed).max(0) / i64::try_from(all.len()).unwrap_or(i64::MAX).max(1);
    let is_sidecar = container(pod, name).is_some_and(|(kind, _)| kind == ContainerKind::Sidecar);
    let floor = of_kind(ContainerKind::Main).min().filter(|_| is_sidecar).unwrap_or(0);
    request(own).max(floor).saturating_add(share)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn sized(spec: Value, name: &str) -> proto::LinuxContainerResources {
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        let (_, own) = container(&pod, name).unwrap();
        of_container(&pod, name, own.resources.as_ref(), Qos::Burstable, 1000 << 20)
    }

    #[test]
    fn a_container_inherits_the_limits_that_it_lacks_and_a_share_of_the_request() {
        let spec = json!({
            "resources": {"limits": {"cpu": "2", "memory": "800Mi"}, "requests": {"memory": "500Mi"}},
            "containers": [
                {"name": "a", "resources": {"limits": {"cpu": "1"}, "requests": {"memory": "100Mi"}}}, {"name": "b"}],
        });
        let (a, b) = (sized(spec.clone(), "a"), sized(spec, "b"));
        assert_eq!((a.cpu_quota, a.memory_limit_in_bytes, a.oom_score_adj), (100_000, 800 << 20, 700));
        assert_eq!((b.cpu_quota, b.memory_limit_in_bytes, b.oom_score_adj), (200_000, 800 << 20, 800));
    }

    #[test]
    fn sidecars_and_node_critical_pods_are_killed_last() {
        let mut spec = json!({
            "initContainers": [{"name": "side", "restartPolicy": "Always"}],
            "containers": [{"name": "a", "resources": {"requests": {"memory": "100Mi"}}}],
        });
        assert_eq!(sized(spec.clone(), "side").oom_score_adj, 900);
        spec["priority"] = json!(NODE_CRITICAL_PRIORITY);
        assert_eq!(sized(spec, "a").oom_score_adj, -997);
    }
}
