//! Released items that the agent has outgrown, and the released paths of modules that have moved down. Each converts to
//! its successor at the edge. `tests/simulated/released.rs` tests them.
#![expect(deprecated, reason = "the deprecated items are defined here")]

pub(crate) mod agent;
pub(crate) mod network;
pub(crate) mod pod;
pub(crate) mod probes;
pub(crate) mod runtime;
pub(crate) mod volumes;
