//! Huge pages: those of the machine, and those that a pod requests. Maps go from a page size to an amount, both in bytes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use quorate_api::quantity::{Format, Quantity};
use quorate_api::requests::pod_requests;
use serde_json::{Map, json};

pub(crate) const PREFIX: &str = "hugepages-";
const MEDIUM: &str = "HugePages";
const POOLS: &str = "/sys/kernel/mm/hugepages";

/// Every size that the kernel supports, with the memory that is set aside in it. Blocks.
pub(crate) fn of_machine() -> BTreeMap<i64, i64> {
    let pool = |entry: std::fs::DirEntry| {
        let kib: i64 = entry.file_name().to_str()?.strip_prefix(PREFIX)?.strip_suffix("kB")?.parse().ok()?;
        let pages: i64 = std::fs::read_to_string(entry.path().join("nr_hugepages")).ok()?.trim().parse().ok()?;
        Some((kib << 10, (kib << 10).saturating_mul(pages)))
    };
    std::fs::read_dir(POOLS).into_iter().flatten().flatten().filter_map(pool).collect()
}

pub(crate) fn of_pod(pod: &Pod) -> BTreeMap<i64, i64> {
    let Some(spec) = &pod.spec else { return BTreeMap::new() };
    let of_containers = spec.containers.iter().chain(spec.init_containers.iter().flatten()).map(|own| &own.resources);
    let mut names = of_containers.chain([&spec.resources]).flatten().flat_map(|own| own.limits.iter().flatten());
    // Most pods have none, and need not be serialized.
    if !names.any(|(name, _)| name.starts_with(PREFIX)) {
        return BTreeMap::new();
    }
    let requests = pod_requests(&Map::from_iter([("spec".to_owned(), json!(spec))])).unwrap_or_default();
    requests.iter().filter_map(|(name, amount)| Some((bytes(name.strip_prefix(PREFIX)?)?, amount))).collect()
}

/// A container's own limits, else the pod-level ones, else 0, for each size that the pod requests.
pub(crate) fn of_container(pod: &Pod, own: Option<&ResourceRequirements>) -> BTreeMap<i64, i64> {
    let mut all: BTreeMap<i64, i64> = of_pod(pod).into_keys().map(|size| (size, 0)).collect();
    let of_pod = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let limits = of_pod.into_iter().chain(own).flat_map(|resources| resources.limits.iter().flatten());
    all.extend(limits.filter_map(|(name, amount)| Some((bytes(name.strip_prefix(PREFIX)?)?, bytes(&amount.0)?))));
    all
}

/// The page size of an `emptyDir`, or `None` if its medium is not huge pages.
pub(crate) fn of_medium(pod: &Pod, medium: Option<&str>) -> Result<Option<i64>, String> {
    let Some(suffix) = medium.and_then(|medium| medium.strip_prefix(MEDIUM)) else { return Ok(None) };
    let named = suffix.strip_prefix('-').and_then(bytes);
    let mut sizes = of_pod(pod).into_keys().filter(|size| suffix.is_empty() || named == Some(*size));
    match (sizes.next(), sizes.next()) {
        (Some(size), None) => Ok(Some(size)),
        (Some(_), Some(_)) => Err(format!("the pod requests several page sizes; name one, as in {MEDIUM}-2Mi")),
        (None, _) => Err(format!("{MEDIUM}{suffix} needs a request for such pages, as in {PREFIX}2Mi: 64Mi")),
    }
}

fn bytes(text: &str) -> Option<i64> {
    Quantity::parse(text).ok().map(|quantity| quantity.value())
}

/// As the API writes an amount of bytes: `2Mi`.
pub(crate) fn quantity(bytes: i64) -> String {
    Quantity::new(bytes, Format::BinarySi).to_string()
}

/// As cgroups and the CRI write a page size: `2MB`.
pub(crate) fn kernel_name(size: i64) -> String {
    let (shift, unit) = [(30, "GB"), (20, "MB")].into_iter().find(|(shift, _)| size >> shift > 0).unwrap_or((10, "KB"));
    format!("{}{unit}", size >> shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;

    fn pod(amounts: &[serde_json::Value]) -> Pod {
        let container = |amounts| json!({"name": "c", "resources": {"requests": amounts, "limits": amounts}});
        let containers: Vec<_> = amounts.iter().map(container).collect();
        serde_json::from_value(json!({"metadata": {}, "spec": {"containers": containers}})).unwrap()
    }

    #[test]
    fn a_container_gets_none_of_its_neighbours_pages() {
        let pod = pod(&[json!({"hugepages-2Mi": "4Mi"}), json!({"hugepages-2Mi": "2Mi", "hugepages-1Gi": "1Gi"})]);
        assert_eq!(of_pod(&pod), [(2 * MIB, 6 * MIB), (1024 * MIB, 1024 * MIB)].into());
        let first = pod.spec.as_ref().unwrap().containers[0].resources.as_ref();
        assert_eq!(of_container(&pod, first), [(2 * MIB, 4 * MIB), (1024 * MIB, 0)].into());
        assert_eq!([64 << 10, 2 * MIB, 1024 * MIB].map(kernel_name), ["64KB", "2MB", "1GB"]);
    }

    #[test]
    fn a_medium_needs_one_requested_size() {
        let (one, two) =
            (pod(&[json!({"hugepages-2Mi": "4Mi"})]), pod(&[json!({"hugepages-2Mi": "2Mi", "hugepages-1Gi": "1Gi"})]));
        assert_eq!(of_medium(&one, Some("Memory")), Ok(None));
        assert_eq!(of_medium(&one, Some("HugePages")), Ok(Some(2 * MIB)));
        assert_eq!(of_medium(&two, Some("HugePages-1Gi")), Ok(Some(1024 * MIB)));
        assert!(of_medium(&two, Some("HugePages")).unwrap_err().contains("several"));
        assert!(of_medium(&one, Some("HugePages-1Gi")).unwrap_err().contains("needs a request"));
    }
}
