//! What a federation hub and its clients both name.

/// Names an object's member cluster: as an annotation on every object in the hub's view, and as a term of a label selector.
pub const CLUSTER_KEY: &str = "federation.quorate.io/cluster";
/// The taint of a drained Cluster. It cannot be tolerated.
pub const DRAIN_TAINT: &str = "federation.quorate.io/drain";
