//! Annotations that the node agent writes or obeys.

/// On a node's Lease: when the client certificate that its agent uses expires.
pub const CERTIFICATE_EXPIRY_ANNOTATION: &str = "quorate.io/certificate-expiry";
/// On a pod of a simulated node: its containers exit after so many seconds.
pub const RUN_SECONDS_ANNOTATION: &str = "simulated.quorate.io/run-seconds";
