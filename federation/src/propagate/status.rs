//! What flows back from the members: whether a copy is ready, and the status of templates, decisions and policies.
//!
//! These modules only compute. The planner stores their results.

pub(super) mod class;
pub(super) mod merge;
pub(super) mod readiness;
pub mod report;
