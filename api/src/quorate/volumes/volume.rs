//! The annotations of a PersistentVolume.

use std::collections::BTreeSet;
use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Annotations;

/// The provisioner of the built-in class.
pub const PROVISIONER: &str = "quorate.io/local";
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Keeps the object until the node has deleted the directory, or moved it to the trash.
pub const FINALIZER: &str = "quorate.io/local-volume";

/// The node that has the directory.
pub const NODE: &str = "quorate.io/node";
/// Grows whenever the volume is given to a node. A directory of a lower generation is outdated.
pub const GENERATION: &str = "quorate.io/generation";
/// See [`Fill`].
pub const FILL: &str = "quorate.io/fill";
/// On a Node it identifies the agent's data directory; on a volume, the data directory that holds it.
pub const INSTALLATION: &str = "quorate.io/installation";
/// The nodes that have yet to set their outdated directory aside, separated by commas.
pub const FORMER_NODES: &str = "quorate.io/former-nodes";
/// While it is set, no further pod mounts the volume. A controller removes it at that time.
pub const MOVING_UNTIL: &str = "quorate.io/moving-until";
/// The node that a move has left. It keeps its directory in place until the move can no longer fail.
pub const MOVED_FROM: &str = "quorate.io/moved-from";
/// A node knows of this generation. While it is higher than [`GENERATION`], no pod mounts the volume and no backup is made.
pub const NEWER_GENERATION: &str = "quorate.io/newer-generation";
/// How long this volume stays in the trash, whatever its class says.
pub const TRASH_SECONDS: &str = "quorate.io/trash-seconds";
/// The leader's record of the volume's backups.
pub const BACKUPS: &str = "volumes.quorate.io/backups";
/// Each new value asks for one backup.
pub const BACKUP_REQUEST: &str = "volumes.quorate.io/backup-request";
/// In the failure of a backup that would succeed if the pods were stopped.
pub const TOO_BUSY: &str = "the volume changes too fast";

/// One generation of a volume's data, written as `NAME.GENERATION`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VolumeId {
    pub name: String,
    pub generation: u64,
}

impl VolumeId {
    pub fn of(name: &str, annotations: &Annotations) -> Self {
        Self { name: name.to_owned(), generation: generation(annotations) }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (name, generation) = text.rsplit_once('.')?;
        Some(Self { name: name.to_owned(), generation: generation.parse().ok()? })
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.name, self.generation)
    }
}

/// Where the node takes the data from. A volume with this annotation is never created empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Fill {
    Trash,
    Clone(VolumeId),
    Backup,
    /// The node's own directory of an earlier generation, or else its latest in the trash.
    Kept,
    /// The node has reported that the data is in place.
    Done,
}

impl Fill {
    /// An unknown value counts as `Done`, for which a node creates no directory.
    pub fn of(annotations: &Annotations) -> Option<Self> {
        Some(match annotations.get(FILL)?.as_str() {
            "trash" => Self::Trash,
            "backup" => Self::Backup,
            "kept" => Self::Kept,
            other => other.strip_prefix("clone:").and_then(VolumeId::parse).map_or(Self::Done, Self::Clone),
        })
    }
}

impl fmt::Display for Fill {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Trash => formatter.write_str("trash"),
            Self::Clone(source) => write!(formatter, "clone:{source}"),
            Self::Backup => formatter.write_str("backup"),
            Self::Kept => formatter.write_str("kept"),
            Self::Done => formatter.write_str("done"),
        }
    }
}

/// What a node must know to find, create or fill a volume's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// `NAMESPACE/NAME`
    pub claim: String,
    pub generation: u64,
    pub fill: Option<Fill>,
    pub installation: Option<String>,
    /// Whether a backup has been begun. The bucket may hold one that a restored store does not know.
    pub may_have_backup: bool,
    /// When the PersistentVolume was created.
    pub created: Option<Timestamp>,
}

impl Spec {
    pub fn new(annotations: &Annotations, claim: String, created: Option<Timestamp>) -> Self {
        Self {
            claim,
            generation: generation(annotations),
            fill: Fill::of(annotations),
            installation: annotations.get(INSTALLATION).cloned(),
            may_have_backup: annotations.contains_key(BACKUPS),
            created,
        }
    }

    pub fn awaits_fill(&self) -> bool {
        self.fill.as_ref().is_some_and(|fill| *fill != Fill::Done)
    }
}

/// The node that has the data. `None` for a volume of another provisioner.
pub fn owner(annotations: &Annotations) -> Option<&String> {
    annotations.get(NODE).filter(|_| annotations.get(PROVISIONED_BY).is_some_and(|name| name == PROVISIONER))
}

pub fn generation(annotations: &Annotations) -> u64 {
    annotations.get(GENERATION).and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub fn newer_generation(annotations: &Annotations) -> Option<u64> {
    annotations.get(NEWER_GENERATION)?.parse().ok().filter(|newer| *newer > generation(annotations))
}

/// For a volume with a [`newer_generation`]. `claim` is `NAMESPACE/NAME`.
pub fn superseded_message(claim: &str) -> String {
    let (namespace, name) = claim.split_once('/').unwrap_or_default();
    format!(
        "the volume went to another node after the time that the store was restored to, so this data is outdated; \
         use the newest with `quorate volume recover {name} --namespace {namespace}`"
    )
}

pub fn former_nodes(annotations: &Annotations) -> BTreeSet<&str> {
    annotations.get(FORMER_NODES).into_iter().flat_map(|names| names.split_terminator(',')).collect()
}

/// The value of [`FORMER_NODES`] in a merge patch.
pub fn former_nodes_value(names: BTreeSet<&str>) -> Option<String> {
    (!names.is_empty()).then(|| Vec::from_iter(names).join(","))
}

pub fn node_affinity(hostname: &str) -> Value {
    let on_node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [hostname]});
    json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}})
}
