//! How members tell each other about their backups.

use std::collections::BTreeSet;

use jiff::Timestamp;

use crate::cluster::peer::proto;
use crate::state::encryption::KeyId;

/// The keys that the copies in a destination need. None stands for copies that are not encrypted.
pub type KeptKeys = BTreeSet<Option<KeyId>>;

/// The key that new snapshots and the archive are encrypted for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyKeyStatus {
    pub id: KeyId,
    /// The flag that gave it.
    pub flag: String,
    /// The member that has the flag; none if it is gone.
    pub member: Option<String>,
}

/// What a member reports about one destination of its backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupReport {
    /// A directory or a URL.
    pub destination: String,
    /// The time of the last write that it holds; none without a usable snapshot.
    pub restorable_to: Option<Timestamp>,
    /// When a trial restore last succeeded.
    pub verified_at: Option<Timestamp>,
    /// What fails, and what to do; empty if nothing does.
    pub problem: String,
}

impl BackupReport {
    pub(crate) fn from_proto(sent: proto::Backup) -> Self {
        let time = |ms: Option<i64>| Timestamp::from_millisecond(ms?).ok();
        let (restorable_to, verified_at) = (time(sent.restorable_to_ms), time(sent.verified_at_ms));
        Self { destination: sent.destination, restorable_to, verified_at, problem: sent.problem }
    }

    pub(crate) fn into_proto(self) -> proto::Backup {
        proto::Backup {
            destination: self.destination,
            restorable_to_ms: self.restorable_to.map(Timestamp::as_millisecond),
            verified_at_ms: self.verified_at.map(Timestamp::as_millisecond),
            problem: self.problem,
        }
    }
}
