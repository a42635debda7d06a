//! Chooses a node for each pending pod: `schedule(view, pod) → decision`, the queue, and the loop that feeds both.
//!
//! Knows nothing of storage and of the API server's internals: it reads and writes through [`kube::Client`]s only, and
//! trusts the store's guarded binding (409) rather than its own view to keep nodes from being over-committed.
//!
//! Start at [`schedule::schedule`] (the pure decision), then [`run`] (the loop).
//!
//! Flow: watches ([`view::Source`]) → [`view::View`] and [`queue::Queue`] → [`schedule::schedule`] → [`filter`] →
//! [`score`] → `pods/binding` → the watch brings the bound pod back into the view. What fits nowhere waits in the queue
//! until something that could turn one of the rules against it has changed, and its event says what was in the way.
//!
//! Beside the loop, [`tenancy::run`] runs quota pools, reservations and the policies of [`reschedule`].
//!
//! Invariants:
//! - a decision depends on view, pod and sequence number only (`schedule::tests::same_input_same_decision`);
//! - a chosen node passes every filter (`schedule::tests::a_chosen_node_passes_every_filter`);
//! - incremental counts give the decisions of a fresh view, and sampling misses no feasible node (`schedule::scale_tests`);
//! - a pod waits in at most one place of the queue (`queue::tests`);
//! - an assumed placement stands until the watch shows the binding or the API denies it (`run::tests`);
//! - no event or condition holds up a decision (`run::tests::notes_that_hang_hold_nothing_up`).
//!
//! Tasks: [`run::run`] owns the watches, the note writer, the requests in flight and the loop; all end with its scope. Bounds:
//! `queue::MAX_BACKOFF`, `run::ASSUMED_LIMIT`, `run::BINDINGS_IN_FLIGHT`, `run::report::WAITING`.

pub mod constraint;
pub mod explain;
pub mod filter;
mod gang;
pub mod metrics;
pub mod node;
pub mod pod;
pub mod preemption;
pub mod profile;
pub mod queue;
mod quota;
pub mod reschedule;
pub mod resources;
pub mod run;
mod sample;
pub mod schedule;
pub mod score;
mod storage;
mod tally;
pub mod tenancy;
pub mod view;

pub use run::{Config, Options, WhyError, feasible_nodes, run, run_with, why};
pub use schedule::{Decision, schedule};
