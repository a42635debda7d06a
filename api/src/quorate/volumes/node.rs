//! The annotations of a Node: requests with their answers, and the content of its trash.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Annotations;
use super::volume::{INSTALLATION, Spec, VolumeId};

/// In `status.declaredFeatures`, which an older agent overwrites, whereas annotations outlast a downgrade.
pub const FEATURE: &str = "QuorateVolumeRequests";
/// Beside [`FEATURE`]: the agent answers a [`Check`], reports its holdings, and knows `Fill::Kept`.
pub const CHECKS_FEATURE: &str = "QuorateVolumeChecks";
/// Where the agent keeps the directories.
pub const VOLUMES_DIRECTORY: &str = "quorate.io/volumes-directory";
/// The volumes that the node should back up, separated by commas, the most urgent first.
pub const BACKUPS_DUE: &str = "volumes.quorate.io/backups-due";

/// Followed by a volume's name. The value goes from [`REQUESTED`] or a [`Deletion`] to [`DONE`], or to an error message.
pub const DELETE_PREFIX: &str = "delete.volumes.quorate.io/";
/// A deletion that bypasses the trash.
pub const REQUESTED: &str = "requested";
pub const DONE: &str = "done";
/// Followed by a volume's name. The value is a [`Request`].
pub const REQUEST_PREFIX: &str = "request.volumes.quorate.io/";
/// Followed by a [`VolumeId`]. The value is a [`TrashEntry`].
pub const TRASH_PREFIX: &str = "trash.volumes.quorate.io/";
/// Followed by a [`VolumeId`]. The value is the entry's `since`, so that a late request spares a later entry.
pub const PURGE_PREFIX: &str = "purge.volumes.quorate.io/";
/// Followed by a volume's name. The value is a [`Check`].
pub const CHECK_PREFIX: &str = "check.volumes.quorate.io/";

/// `quorate volume move` asks whether the node can take part. The answer's error says why not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    pub id: String,
    pub answer: Option<Result<Readiness, String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Readiness {
    /// The disk space that a restore may take.
    pub spare_bytes: u64,
    /// What the node's directory of the volume takes.
    pub volume_bytes: u64,
}

/// A deletion through the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Deletion {
    pub claim: String,
    pub generation: u64,
    pub keep_seconds: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub task: Task,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Task {
    /// Put the volume's data in place.
    Provide(Spec),
    /// Another node has `generation`. Keep an older directory in the trash until a user purges it.
    Retire { claim: String, generation: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    Done,
    /// Done, with the data of the newest backup.
    Restored,
    /// The node keeps trying.
    Failed(String),
}

impl Request {
    pub fn of(annotations: &Annotations, volume: &str) -> Option<Self> {
        decode(annotations.get(&format!("{REQUEST_PREFIX}{volume}"))?)
    }

    pub fn is_done(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Done | Outcome::Restored))
    }
}

/// The node also stores it beside the directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashEntry {
    /// `NAMESPACE/NAME`
    pub claim: String,
    pub since: Timestamp,
    /// `None` for an outdated copy, which only a user purges.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<Timestamp>,
    #[serde(default)]
    pub bytes: u64,
}

impl TrashEntry {
    pub fn of(annotations: &Annotations, id: &VolumeId) -> Option<Self> {
        decode(annotations.get(&format!("{TRASH_PREFIX}{id}"))?)
    }

    pub fn namespace(&self) -> &str {
        self.claim.split('/').next().unwrap_or_default()
    }
}

pub fn trash(annotations: &Annotations) -> BTreeMap<VolumeId, TrashEntry> {
    let entries = annotations.iter().filter_map(|(key, value)| Some((key.strip_prefix(TRASH_PREFIX)?, value)));
    entries.filter_map(|(id, entry)| VolumeId::parse(id).zip(decode(entry))).collect()
}

/// Whether the node has a trash and answers requests. A simulated node does not, nor does one whose
/// Node object was last written by an agent older than 0.3.0.
pub fn answers_requests<'a>(annotations: &Annotations, mut declared_features: impl Iterator<Item = &'a str>) -> bool {
    annotations.contains_key(INSTALLATION) && declared_features.any(|feature| feature == FEATURE)
}

pub fn encode(message: &impl Serialize) -> String {
    json!(message).to_string()
}

pub fn decode<T: DeserializeOwned>(annotation: &str) -> Option<T> {
    serde_json::from_str(annotation).ok()
}
