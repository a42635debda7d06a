//! Ways to the API that commands and nodes share.

pub(crate) mod failover;
pub(crate) mod members;
pub(crate) mod multiplexed;
