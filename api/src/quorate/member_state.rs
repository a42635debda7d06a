//! The word for a member's state. `quorate status` and the console both take it from here, so they cannot disagree.

use serde::{Deserialize, Serialize};

pub const NOT_STARTED: &str = "not started";
pub const DEAD: &str = "dead";

/// What part a member has in decisions.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    #[default]
    Voter,
    Joining,
    Learner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// It was added, but has never joined.
    Never,
    /// Its peers have declared it dead.
    Lost,
    /// The observer has lost it, and its peers have not yet.
    Doubtful,
    Alive,
}

/// What an observer knows about one member.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, which `state` ranks")]
pub struct Facts {
    pub role: Role,
    pub contact: Contact,
    pub is_fenced: bool,
    pub is_ready: bool,
    pub is_leader: bool,
    pub is_witness: bool,
}

impl Facts {
    /// The fact that needs the most attention.
    pub fn state(self) -> &'static str {
        match (self.contact, self.role) {
            (Contact::Never, _) => NOT_STARTED,
            (Contact::Lost, _) => DEAD,
            _ if self.is_fenced => "fenced",
            (Contact::Doubtful, _) => "unreachable",
            (_, Role::Joining) => "catching up",
            _ if !self.is_ready => "not ready",
            _ if self.is_leader => "leader",
            (_, Role::Learner) => "learner",
            (_, Role::Voter) if self.is_witness => "witness",
            (_, Role::Voter) => "follower",
        }
    }
}
