//! Brings objects back into a running cluster, as a client of its API: `past` asks a member how they were, `plan` decides what
//! to do about each, and `apply` does it. `diff` compares two versions.

pub(crate) mod apply;
pub(crate) mod diff;
pub(crate) mod kinds;
pub(crate) mod live;
pub(crate) mod past;
pub(crate) mod plan;
