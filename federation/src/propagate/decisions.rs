//! Where an object runs, with how many replicas, and what each of its copies holds.
//!
//! These are pure functions. The planner gathers their inputs and carries out their results, and a preview calls the same
//! functions without a write.

pub(super) mod fit;
pub(super) mod homes;
pub(super) mod mistakes;
pub(super) mod moving;
pub(super) mod next_record;
pub(super) mod ordinals;
pub(super) mod placing;
pub(super) mod rbac;
pub(super) mod release;
pub(super) mod render;
pub(super) mod shares;
pub(super) mod usage;
