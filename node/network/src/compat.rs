//! Released items that the network has outgrown, and the released paths of modules that have moved. Each converts to its
//! successor at the edge. `node/tests/simulated/released.rs` and `node/tests/it/` test them.
#![expect(deprecated, reason = "the deprecated items are defined here")]

pub(crate) mod dns;
pub(crate) mod network;
pub(crate) mod proxy;
