//! Chooses the pod to evict, in the kubelet's order, and words the reason.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_api::quantity::{Format, Quantity};
use quorate_api::requests::MEMORY;

use super::monitor::Breach;
use crate::host::thresholds::Signal;
use crate::pod::admission::requests;
use crate::pod_spec::{PodKey, container, is_critical};
use crate::runtime::Disk;
use crate::usage::stats::PodStats;

const EPHEMERAL_STORAGE: &str = "ephemeral-storage";

/// The name of what a signal measures, as events and messages spell it.
pub(super) fn resource(signal: Signal) -> &'static str {
    match signal {
        Signal::MemoryAvailable => MEMORY,
        Signal::NodefsAvailable | Signal::ImagefsAvailable => EPHEMERAL_STORAGE,
        Signal::NodefsInodesFree | Signal::ImagefsInodesFree => "inodes",
        Signal::PidAvailable => "pids",
    }
}

/// Pods without statistics go first, then those that use more than they request, then the lower priority, then the
/// larger excess. Critical pods are never chosen. `stats` is keyed by pod uid.
pub(super) fn choose<'a>(
    pods: &'a [Arc<Pod>],
    stats: &BTreeMap<String, PodStats>,
    signal: Signal,
    has_image_fs: bool,
) -> Option<&'a Arc<Pod>> {
    pods.iter().filter(|pod| !is_critical(pod)).min_by_key(|pod| {
        let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
        let Some(stats) = stats.get(&PodKey::of(pod).uid) else { return (false, false, priority, Reverse(0)) };
        let request = requests(pod).get(resource(signal));
        let excess = i128::from(used(stats, signal, has_image_fs)) - i128::from(request);
        (true, excess <= 0 && signal != Signal::PidAvailable, priority, Reverse(excess))
    })
}

/// Where images have a file system of their own, it holds the writable layers, and the node's holds logs and volumes.
fn used(stats: &PodStats, signal: Signal, has_image_fs: bool) -> u64 {
    let disk = |on_image_fs: bool| -> Disk {
        match (has_image_fs, on_image_fs) {
            (false, _) => stats.rootfs() + stats.logs_and_volumes(),
            (true, true) => stats.rootfs(),
            (true, false) => stats.logs_and_volumes(),
        }
    };
    match signal {
        Signal::MemoryAvailable => stats.memory_bytes,
        Signal::PidAvailable => stats.processes.unwrap_or(0),
        Signal::NodefsAvailable => disk(false).bytes,
        Signal::NodefsInodesFree => disk(false).inodes,
        Signal::ImagefsAvailable => disk(true).bytes,
        Signal::ImagefsInodesFree => disk(true).inodes,
    }
}

/// Tools parse this text, so it has the kubelet's form.
pub(super) fn message(pod: &Pod, stats: Option<&PodStats>, breach: Breach) -> String {
    let resource = resource(breach.signal);
    let is_bytes = matches!(resource, MEMORY | EPHEMERAL_STORAGE);
    let shown = |amount: i64| Quantity::new(amount, if is_bytes { Format::BinarySi } else { Format::DecimalSi });
    let (threshold, available) = (shown(breach.threshold), shown(breach.available));
    let head =
        format!("The node was low on resource: {resource}. Threshold quantity: {threshold}, available: {available}. ");
    let containers = stats.filter(|_| is_bytes).into_iter().flat_map(|stats| &stats.containers);
    let offenders = containers.filter_map(|stats| {
        let (_, spec) = container(pod, &stats.name)?;
        let request = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get(resource));
        let request = request.and_then(|request| Quantity::parse(&request.0).ok()).unwrap_or_default();
        let used = if resource == MEMORY { stats.usage.memory_bytes } else { (stats.rootfs + stats.logs).bytes };
        let used = i64::try_from(used).ok().filter(|used| *used > request.value()).map(shown)?;
        let name = &stats.name;
        Some(format!("Container {name} was using {used}, request is {request}, has larger consumption of {resource}. "))
    });
    std::iter::once(head).chain(offenders).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The order in which pods (name, priority, requested Mi, used Mi or processes) are evicted.
    fn order(signal: Signal, pods: &[(&str, i32, u64, Option<u64>)]) -> Vec<String> {
        let mut stats = BTreeMap::new();
        let mut left: Vec<Arc<Pod>> = Vec::new();
        for (name, priority, request, used) in pods {
            let containers = json!([{"name": "c", "resources": {"requests": {"memory": format!("{request}Mi")}}}]);
            let pod = json!({"metadata": {"uid": name}, "spec": {"priority": priority, "containers": containers}});
            left.push(Arc::new(serde_json::from_value(pod).unwrap()));
            let usage =
                used.map(|used| PodStats { memory_bytes: used << 20, processes: Some(used), ..Default::default() });
            stats.extend(usage.map(|usage| ((*name).to_owned(), usage)));
        }
        let mut order = Vec::new();
        while let Some(victim) = choose(&left, &stats, signal, false).cloned() {
            left.retain(|pod| !Arc::ptr_eq(pod, &victim));
            order.push(PodKey::of(&victim).uid);
        }
        order
    }

    #[test]
    fn victims_are_ranked_by_excess_over_requests_and_by_priority() {
        let pods = [
            ("guaranteed", 0, 200, Some(100)),
            ("best-effort", 0, 0, Some(50)),
            ("important", 9, 0, Some(900)),
            ("burstable", 0, 50, Some(300)),
            ("critical", 2_000_000_000, 0, Some(999)),
            ("pending", 5, 0, None),
        ];
        assert_eq!(
            order(Signal::MemoryAvailable, &pods),
            ["pending", "burstable", "best-effort", "important", "guaranteed"]
        );
        assert_eq!(
            order(Signal::PidAvailable, &pods),
            ["pending", "burstable", "guaranteed", "best-effort", "important"]
        );
    }
}
