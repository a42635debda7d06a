//! Scenarios and scripts for the real clusters that the crate `quorate-demo` starts.
//!
//! Knows nothing of the crates it tests: it runs the `quorate` binary and unmodified clients, as a user does. Only the
//! differential tester uses `quorate-api`, for the schemas that it derives its requests from and for protobuf.
//!
//! Start at [`scenario`] (what is tested on a running cluster), then [`script`] (commands with their expected output).
//!
//! Flow: `Lab` (namespaces and addresses) → `Cluster::start` (processes) → a scenario → drop, which
//! ends every process and deletes every namespace, also after a failure. Beside that: [`peer`] (upstream's own programs),
//! [`differential`] (the same requests to kube-apiserver and to Quorate), [`etcd`] (the same words to etcd and to Quorate), [`figure`] (what needs a cluster to be measured).
//!
//! Invariants: nothing is left behind (`lab::leftovers` is checked at the end of each run); a scenario waits for
//! conditions with deadlines and never for a time.
//!
//! Tasks: one small tokio runtime per cluster for API clients. Bounds: every wait has a deadline, named where it is.
#![expect(clippy::disallowed_methods, reason = "a test harness lives in real time")]

pub mod differential;
pub mod etcd;
pub mod figure;
pub mod peer;
pub mod runner;
pub mod scenario;
pub mod script;
