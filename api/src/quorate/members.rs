//! The body of a POST to [`MEMBERS_PATH`](super::routes::MEMBERS_PATH). A member refuses unknown fields.

use serde::{Deserialize, Serialize};

/// Members are named; their addresses are those of their stores.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "camelCase", deny_unknown_fields)]
pub enum Change {
    Add {
        name: String,
        address: String,
        #[serde(default)]
        learner: bool,
    },
    /// Lets one machine join as a member, if it shows what has this SHA-256 digest. `?tokenUid=` names the Secret of its
    /// bootstrap token.
    Invite {
        digest: String,
    },
    Promote {
        name: String,
    },
    Update {
        name: String,
        address: String,
    },
    Remove {
        name: String,
        #[serde(default)]
        force: bool,
    },
    /// By a learner that has caught up.
    Replace {
        name: String,
        by: String,
    },
    /// Hands leadership to this member. Only the leader can.
    Transfer {
        name: String,
    },
}
