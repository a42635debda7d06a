//! Brings objects back into a running cluster, as a client of its API: `past` asks a member how they were, `plan` decides what
//! to do about each, and `apply` does it. `diff` compares two versions.

pub mod apply;
pub mod diff;
pub mod kinds;
pub mod live;
pub mod past;
pub mod plan;
