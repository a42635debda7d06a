//! The kinds of the resource group: devices, classes of them, and claims on them. Many of their rules are declared
//! (`declared/kinds.rs`); who may ask for admin access or change a claim's status is in `admission/rights/claims.rs`.

mod capacity;
pub(crate) mod claim;
pub(crate) mod claim_status;
pub(crate) mod class;
pub(super) mod names;
pub(crate) mod slice;
pub(crate) mod taint;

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
