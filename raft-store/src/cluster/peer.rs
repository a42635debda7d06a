//! Member to member: raft's messages, checkpoints, forwarded transactions, read indexes, introductions.

pub(crate) mod checkpoint;
pub(crate) mod convert;
mod dial;
pub(crate) mod link;
pub(crate) mod network;
pub(crate) mod probe;
pub(crate) mod server;
pub(crate) mod service;
pub(crate) mod simulated;
pub(crate) mod tls;

pub use simulated::{LinkFaults, SimulatedNetwork, Tally};

pub(crate) use crate::proto::peer as proto;
