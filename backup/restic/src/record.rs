//! What the API's objects say about a volume's backups.

use jiff::Timestamp;
use quorate_api::quorate::volumes::volume::BACKUPS;
use quorate_reflector::client::{items, text};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// On a StorageClass: how often its volumes are backed up.
pub const INTERVAL: &str = "volumes.quorate.io/backup-interval";
/// On a claim: `false` opts out of the class's interval.
pub const ENABLED: &str = "volumes.quorate.io/backup";
/// The type of a claim's [`Condition`].
pub const CONDITION: &str = "BackedUp";

/// Written by the leader alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    pub last: Option<Backup>,
    /// The latest backup that passed a trial restore.
    pub verified: Option<Backup>,
    /// Of the attempts since `last`.
    pub failure: Option<Failure>,
    /// Of the trial restore or the pruning.
    pub maintenance_failure: Option<Failure>,
    /// The only writer that the repository accepts.
    pub upload: Option<Upload>,
    /// Whether old backups have yet to be removed after the latest trial restore.
    pub needs_pruning: bool,
    /// A repository that failed a trial restore, and gets no further backup.
    pub damaged_repository: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Backup {
    /// By the leader's clock, just before the node copied the volume.
    #[serde(with = "rfc3339")]
    pub time: Timestamp,
    pub duration_seconds: u64,
    pub snapshot: String,
    pub repository: String,
    /// The disk space that the volume took.
    pub bytes: u64,
    /// The value of the volume's backup request when it began.
    pub request: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failure {
    #[serde(with = "rfc3339")]
    pub time: Timestamp,
    pub message: String,
    pub request: String,
    /// Failures in a row.
    pub count: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Upload {
    pub id: String,
    #[serde(with = "rfc3339")]
    pub time: Timestamp,
    pub repository: String,
    pub request: String,
    /// Of the volume, which gets a new one when it changes nodes.
    pub generation: u64,
}

impl Record {
    /// An unreadable record counts as empty: the catalog in the bucket decides what is restored and removed.
    pub fn of(volume: &Value) -> Self {
        let annotation = volume["metadata"]["annotations"][BACKUPS].as_str();
        annotation.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}

/// The state of a claim's backups, for its users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// `False` calls for attention, and `Unknown` does not.
    pub status: String,
    pub reason: String,
    pub message: String,
    pub last_backup: Option<Timestamp>,
}

impl Condition {
    pub fn of(claim: &Value) -> Option<Self> {
        let condition = items(claim, "/status/conditions").iter().find(|condition| condition["type"] == CONDITION)?;

        Some(Self {
            status: text(condition, "/status").to_owned(),
            reason: text(condition, "/reason").to_owned(),
            message: text(condition, "/message").to_owned(),
            last_backup: text(condition, "/lastProbeTime").parse().ok(),
        })
    }
}

mod rfc3339 {
    use jiff::Timestamp;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{time:.0}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_golden_record_opens_with_all_its_fields() {
        let golden = include_str!("../golden/record.json");
        let record = Record::of(&json!({"metadata": {"annotations": {"volumes.quorate.io/backups": golden}}}));

        assert_eq!(json!(record), serde_json::from_str::<Value>(golden).unwrap());
    }
}
