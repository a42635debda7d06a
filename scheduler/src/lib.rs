//! Chooses a node for each pending pod: `schedule(profile, view, pod) → decision`, the queue, and the loop that feeds both.
//!
//! Knows nothing of storage and of the API server's internals: it reads and writes through [`kube::Client`]s only, and
//! trusts the store's guarded binding (409) rather than its own view to keep nodes from being over-committed.
//!
//! Start at `schedule::schedule` (the pure decision), then [`run()`] (the loop).
//!
//! Flow: watches (`view::Source`) → `view::View` and `queue::Queue` → `schedule::schedule` → `filter` → `score` →
//! `pods/binding` → the watch brings the bound pod back into the view. What fits nowhere waits in the queue until
//! something that could turn one of the rules against it has changed, and its event says what was in the way.
//!
//! Beside the loop, [`tenancy::run`] runs quota pools, reservations and the policies of [`reschedule`].
//!
//! Invariants:
//! - a decision depends on view, pod and sequence number only (`schedule::tests::same_input_same_decision`);
//! - a chosen node passes every filter (`schedule::tests::a_chosen_node_passes_every_filter`);
//! - incremental counts give the decisions of a fresh view, and sampling misses no feasible node (`schedule::scale_tests`);
//! - a victim is evicted only if its claimant then fits, and would not fit beside it (`planner::tests`);
//! - a pod waits in at most one place of the queue (`queue::tests`);
//! - an assumed placement stands until the watch shows the binding or the API denies it (`run::tests`);
//! - a device is never given to two claims, and a pod that leaves gives its devices back (`devices::tests`);
//! - a panic holds back only the workload or the object that caused it (`run::tests::a_panic_holds_back_only_its_workload`);
//! - no event or condition holds up a decision (`run::tests::notes_that_hang_hold_nothing_up`).
//!
//! Tasks: [`run()`] owns the watches, the note writer, the requests in flight and the loop; all end with its scope. Bounds:
//! `queue::MAX_BACKOFF`, `run::ASSUMED_LIMIT`, `run::BINDINGS_IN_FLIGHT`, `run::report::WAITING`.
//!
//! # Module order
//! A module imports only from the lines above its own.
//! 1. `constraint`, `metrics`, `resources`
//! 2. `pod`
//! 3. `api`, `gang`, `node`
//! 4. `devices`, `mirror`, `preemption_state`, `reservation`, `storage`
//! 5. `link`, `view`
//! 6. `filter`, `score`
//! 7. `profile`, `queue`
//! 8. `sample`
//! 9. `victims`
//! 10. `preemption`
//! 11. `explain`, `schedule`
//! 12. `planner`
//! 13. `reclaim`
//! 14. `quota`
//! 15. `run`
//! 16. `reschedule`
//! 17. `tenancy`

mod api;
mod constraint;
mod devices;
mod explain;
mod filter;
mod gang;
mod link;
mod metrics;
mod mirror;
mod node;
mod planner;
mod pod;
mod preemption;
mod preemption_state;
pub mod profile;
mod queue;
mod quota;
mod reclaim;
pub mod reschedule;
mod reservation;
mod resources;
mod run;
mod sample;
mod schedule;
mod score;
mod storage;
pub mod tenancy;
mod victims;
mod view;

pub use metrics::Metrics;
pub use pod::Unreadable;
pub use run::{Loss, Settings, Standby, WhyError, feasible_nodes, loss, run, why};
