//! The kinds of the resource group: devices, classes of them, and claims on them. Many of their rules are declared
//! (`devices/declared.rs`); who may ask for admin access or change a claim's status is in admission's `rights/claims.rs`.

mod capacity;
pub(crate) mod claim;
pub mod claim_status;
pub(crate) mod class;
mod declared;
pub(super) mod names;
pub(crate) mod slice;
pub(crate) mod taint;

use k8s_openapi::api::resource::v1;

use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::DeviceTaintRule>(&taint::RULE).declared(declared::DEVICE_TAINT_RULE_RULES),
    Kind::of::<v1::DeviceClass>(&class::STRATEGY).declared(declared::DEVICE_CLASS_RULES),
    Kind::of::<v1::ResourceClaim>(&claim::STRATEGY).declared(declared::RESOURCE_CLAIM_RULES).gated(&[
        "spec/devices/requests/*/exactly/derivedAttributes",
        "spec/devices/requests/*/firstAvailable/*/derivedAttributes",
        "status/allocation/devices/results/*/skipNodeOperations",
    ]),
    Kind::of::<v1::ResourceClaimTemplate>(&claim::TEMPLATE).declared(declared::RESOURCE_CLAIM_TEMPLATE_RULES).gated(&[
        "spec/spec/devices/requests/*/exactly/derivedAttributes",
        "spec/spec/devices/requests/*/firstAvailable/*/derivedAttributes",
    ]),
    Kind::of::<v1::ResourceSlice>(&slice::STRATEGY).declared(declared::RESOURCE_SLICE_RULES).gated(&[
        "spec/devices/*/consumesCounters/*/compatibilityGroups",
        "spec/devices/*/attributes/*/bools|ints|strings|versions",
        "spec/devices/*/nodeAllocatableResources",
        "spec/partitionTypeAttribute",
        "spec/skipNodeOperations",
    ]),
];

/// How many items lists may have.
pub(super) mod limits {
    pub(crate) const REQUESTS: usize = 32;
    pub(crate) const SUBREQUESTS: usize = 8;
    pub(crate) const SELECTORS: usize = 32;
    pub(crate) const CONSTRAINTS: usize = 32;
    pub(crate) const CONFIGS: usize = 32;
    /// A class's and a claim's.
    pub(crate) const ALLOCATED_CONFIGS: usize = 2 * CONFIGS;
    pub(crate) const CONSUMERS: usize = 256;
    pub(crate) const CONDITIONS: usize = 8;
    pub(crate) const BINDING_CONDITIONS: usize = 4;
    pub(crate) const IPS: usize = 16;
    pub(crate) const COUNTER_SETS: usize = 8;
    pub(crate) const COUNTERS: usize = 32;
    pub(crate) const CONSUMPTIONS: usize = 2;
}
