//! Annotations that the API server validates and the scheduler obeys.

/// On a PodGroup: how many pods of each role must start together, as in `driver=1,executor=2`.
pub const ROLE_MIN_COUNTS_ANNOTATION: &str = "scheduling.quorate.io/role-min-counts";
