//! The demo, and the real clusters that it runs on: members, nodes and clients as processes, on addresses of their own.
//! The tests use the same clusters, and run the same steps.
//!
//! Knows nothing of the product's crates: it runs the `quorate` binary and an unmodified kubectl, as a user does.
//!
//! Start at [`cluster::Cluster`] and [`scenario`] (the first act), then [`federation`] and [`federation_demo`] (the second).
//!
//! Flow: `Lab` (namespaces and addresses) → [`cluster::Cluster::start`] (processes) → the steps → drop, which ends every
//! process and deletes every namespace, also after a failure.
//!
//! Invariants: nothing is left behind (`leftovers` is checked at the end of each run); a step waits for conditions, never
//! for a time.
//!
//! Tasks: one small tokio runtime per cluster for API clients. Bounds: every wait has a deadline, named where it is.
#![expect(clippy::disallowed_methods, reason = "the demo runs in real time")]

pub mod backoff;
pub mod cluster;
pub mod federation;
pub mod federation_demo;
pub mod history;
pub mod kubectl;
pub mod scenario;
pub mod tools;
