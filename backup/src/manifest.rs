//! What is kept beside each snapshot. It is written last, so a snapshot without one is incomplete.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What a cluster consists of beside its store.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Setup {
    /// The files of the PKI directory, by name.
    pub pki: BTreeMap<String, String>,
    /// The flags that were given and do not depend on the machine, by name. Several values are joined by commas.
    pub flags: BTreeMap<String, String>,
    /// The values of each repeated flag whose text in `flags` is ambiguous. Backups up to 0.3.0 lack them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lists: BTreeMap<String, Vec<FlagValue>>,
    /// The contents of files that flags name, by flag.
    pub files: BTreeMap<String, String>,
    /// The command of the member that took the snapshot.
    pub command: String,
    /// That member's other flags.
    pub member_flags: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlagValue {
    pub value: String,
    /// The content of the file that it names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}

impl std::fmt::Debug for FlagValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FlagValue").field("value", &self.value).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Setup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Setup").field("flags", &self.flags).finish_non_exhaustive()
    }
}

impl Setup {
    /// Whether a restore makes the same cluster of both.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        (&self.pki, &self.flags, &self.lists, &self.files) == (&other.pki, &other.flags, &other.lists, &other.files)
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    /// The checksum that ends the snapshot's file. The manifest is authenticated, and with this the snapshot is.
    pub(crate) sha256: String,
    pub(crate) bytes: u64,
    pub(crate) setup: Setup,
}
