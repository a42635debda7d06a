//! `quorate-chaos scenario`: a user's application under load and faults, with verdicts and reports.
//!
//! Knows the `quorate` binary's flags and the public API. Of a node's internals it knows the names of its pods'
//! interfaces, and where its data directory has volumes, pod addresses and DNS settings.
//!
//! Start at `spec` (what a scenario file says), then `run` (the phases of a run).
//!
//! Flow: `spec::read` → `validate` and `images` refuse bad input → `plan` draws the random faults → `testbed` builds the
//! clusters, or `existing` connects to one → `load`, `observe` and `fault` write a `recording` → `verdict` → `report`.
//! `task` runs the user's own steps, `operator` injects API faults, and `explore` generates and runs scenarios of both.
//! `up` only builds a topology, and keeps it.
//! Reading, validation, planning, verdicts and reports are pure.
//!
//! Invariants, and who checks them:
//! - bad input is refused with its line before anything starts (`spec::tests`);
//! - a fault that lapses or has no evidence, or a load without requests, fails the run (`verdict::tests`, `tests/chaos/`);
//! - no fault begins once the run has failed, and active ones are healed (`verdict::tests`, `tests/chaos/`);
//! - users' text is escaped in every report (`report::tests`);
//! - nothing is left behind, also after an interruption (`tests/chaos/`).
//!
//! Tasks: scoped threads, one for each load, request in flight, observed member and parallel fault. Bounds: the `MAX_` constants
//! of `yaml`, `spec`, `plan` and `load`; every wait has a named deadline.

mod api;
pub mod command;
mod excerpt;
mod existing;
pub mod explore;
mod fault;
mod halt;
mod heartbeat;
mod images;
mod input;
mod load;
mod local;
mod manifests;
mod observe;
mod operator;
mod pattern;
mod plan;
mod recording;
mod report;
mod run;
mod spec;
mod task;
mod testbed;
mod trace;
pub mod up;
mod validate;
mod verdict;
mod workspace;
mod world;
mod yaml;
