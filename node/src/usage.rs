//! What pods use, and their eviction when the node runs low.

pub(crate) mod eviction;
pub(crate) mod pod_resources;
pub(crate) mod stats;
