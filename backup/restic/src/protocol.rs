//! The leader's routes for nodes: subresources of `/apis/volumes.quorate.io/v1/backups/VOLUME`, absent from discovery.

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub const GROUP: &str = "volumes.quorate.io";
pub const RESOURCE: &str = "backups";

/// Takes [`Begin`], and answers with a [`BackupJob`], or null if no backup is wanted.
pub const BEGIN: &str = "begin";
/// Takes [`Finish`].
pub const FINISH: &str = "finish";
/// Answers with the [`RestoreJob`] for the latest backup.
pub const LOCATE: &str = "locate";
/// restic's REST protocol, below `proxy/REPOSITORY`. Under this name a transfer takes no seat from other API requests.
pub const PROXY: &str = "proxy";
/// On writes to a repository: [`BackupJob::upload`].
pub const UPLOAD_HEADER: &str = "quorate-upload";
/// The media type of a folder's listing in version 2 of restic's REST protocol.
pub const LISTING: &str = "application/vnd.x.restic.rest.v2";

/// Packs have about 8 MiB, but a directory with very many entries is one blob.
pub const MAX_OBJECT_BYTES: usize = 64 << 20;
/// For the transfer of one object.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_mins(4);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Begin {
    /// It shares a pod with a volume that is due, so it is wanted ahead of its own time.
    pub is_companion: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Access {
    pub repository: String,
    pub password: String,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Access").field("repository", &self.repository).finish_non_exhaustive()
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupJob {
    pub upload: String,
    pub access: Access,
    pub needs_init: bool,
    pub generation: u64,
    /// `NAMESPACE/NAME`.
    pub claim: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Finish {
    pub upload: String,
    pub outcome: Result<Snapshot, String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: String,
    pub bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RestoreJob {
    pub access: Access,
    pub snapshot: Snapshot,
}
