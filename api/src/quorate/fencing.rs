//! The label and annotations of the at-most-one protocol, on which a federation hub and the nodes must agree.

/// Set to `true` on a node that enforces Leases, and on the Lease objects of the protocol.
pub const FENCING_LABEL: &str = "federation.quorate.io/fencing";
/// On a pod: the workload, as `KIND/NAME`, whose Lease it needs. The Lease belongs to the workload rather than to the
/// decision, so that it also holds when one Placement replaces another.
pub const WORKLOAD_ANNOTATION: &str = "federation.quorate.io/at-most-one";
/// On a pod: the PlacementDecision that assigns its Lease.
pub const DECISION_ANNOTATION: &str = "federation.quorate.io/lease-decision";
/// On a node's Lease object: the node's latest request, as JSON.
pub const REQUEST_ANNOTATION: &str = "federation.quorate.io/lease-request";
/// On a node's Lease object: the hub's latest answer, as JSON.
pub const ANSWER_ANNOTATION: &str = "federation.quorate.io/lease-answer";
