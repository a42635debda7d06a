//! The token by which a list is continued: a revision and the key to go on from.

use quorate_api::continuation::Token;
use quorate_api::status::Status;
use quorate_raft_store::Revision;

/// Where a list goes on. Opaque to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Continuation {
    /// The snapshot that all pages show; `None` to go on at whatever is newest (after the snapshot expired).
    pub revision: Option<Revision>,
    /// The first key wanted, relative to the resource's prefix.
    pub start: String,
}

impl Continuation {
    pub fn encode(&self) -> String {
        Token { revision: self.revision.map(|revision| revision.0), start: self.start.clone() }.encode()
    }

    pub fn decode(token: &str) -> Result<Self, Status> {
        Token::decode(token).map(|token| Self { revision: token.revision.map(Revision), start: token.start })
    }
}
