//! Member to member: raft's messages, checkpoints, forwarded transactions, read indexes, introductions.

pub(crate) mod checkpoint;
pub(crate) mod convert;
mod dial;
pub(crate) mod link;
pub(crate) mod network;
pub(crate) mod server;
pub(crate) mod service;
pub(crate) mod simulated;
pub(crate) mod tls;

pub use simulated::{LinkFaults, SimulatedNetwork, Tally};
pub use tls::{PeerIdentity, PeerIdentityError, PeerTls};

/// The generated protocol.
pub(crate) mod proto {
    #![expect(
        clippy::pedantic,
        clippy::allow_attributes,
        clippy::allow_attributes_without_reason,
        unused_qualifications,
        unreachable_pub,
        reason = "generated code"
    )]
    tonic::include_proto!("quorate.peer.v1");
}
