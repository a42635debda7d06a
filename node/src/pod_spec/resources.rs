//! The resources of a container: its CPU and memory in the kernel's units, and its extended resources.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ContainerExtendedResourceRequest, Pod, ResourceRequirements};
use quorate_api::quantity::Quantity;

/// The kernel's scheduling period for processor quotas, in microseconds.
pub(crate) const CPU_PERIOD_US: i64 = 100_000;
const CPU_QUOTA_MIN_US: i64 = 1000;
const CPU_SHARES_MIN: i64 = 2;
/// The kernel's limit.
const CPU_SHARES_MAX: i64 = 262_144;
const CPU_SHARES_PER_CORE: i64 = 1024;

/// What one container asks for and may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub cpu_request_milli: Option<i64>,
    pub cpu_limit_milli: Option<i64>,
    pub memory_request: Option<i64>,
    pub memory_limit: Option<i64>,
}

impl Amounts {
    pub(crate) fn of(requirements: Option<&ResourceRequirements>) -> Self {
        let Some(requirements) = requirements else { return Self::default() };
        let get = |list: &Option<BTreeMap<String, _>>, name: &str| {
            let quantity: &k8s_openapi::apimachinery::pkg::api::resource::Quantity = list.as_ref()?.get(name)?;
            Quantity::parse(&quantity.0).ok()
        };
        Self {
            cpu_request_milli: get(&requirements.requests, "cpu").map(|quantity| quantity.milli_value()),
            cpu_limit_milli: get(&requirements.limits, "cpu").map(|quantity| quantity.milli_value()),
            memory_request: get(&requirements.requests, "memory").map(|quantity| quantity.value()),
            memory_limit: get(&requirements.limits, "memory").map(|quantity| quantity.value()),
        }
    }
}

/// Whether this names a resource outside Kubernetes' own domain, such as `example.com/gpu`.
pub(crate) fn is_extended(name: &str) -> bool {
    name.contains('/')
        && !name.contains("kubernetes.io/")
        && !name.starts_with("requests.")
        && quorate_api::validate::qualified_name(&format!("requests.{name}")).is_empty()
}

/// The pod's requests for extended resources that a ResourceClaim serves, and not the node's capacity.
pub(crate) fn from_claim(pod: &Pod) -> impl Iterator<Item = &ContainerExtendedResourceRequest> {
    let claim = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref());
    claim.into_iter().flat_map(|claim| &claim.request_mappings)
}

pub(crate) fn cpu_shares(milli: i64) -> i64 {
    (milli.saturating_mul(CPU_SHARES_PER_CORE) / 1000).clamp(CPU_SHARES_MIN, CPU_SHARES_MAX)
}

pub(crate) fn cpu_quota(milli: i64) -> i64 {
    if milli <= 0 { 0 } else { (milli.saturating_mul(CPU_PERIOD_US) / 1000).max(CPU_QUOTA_MIN_US) }
}

/// A container's resources, with the pod's CPU and memory limits where it has none. Runtimes such as the JVM size
/// themselves by the limits of their own cgroup.
pub(crate) fn inherit(
    own: Option<&ResourceRequirements>,
    of_pod: Option<&ResourceRequirements>,
) -> ResourceRequirements {
    let mut own = own.cloned().unwrap_or_default();
    let limits = of_pod.into_iter().flat_map(|whole| whole.limits.iter().flatten());
    for (name, limit) in limits.filter(|(name, _)| ["cpu", "memory"].contains(&name.as_str())) {
        own.limits.get_or_insert_default().entry(name.clone()).or_insert_with(|| limit.clone());
    }
    own
}
