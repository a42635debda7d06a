//! What a run hands to the `explore` that started it. Both are the same program, so the format has no version.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Trace {
    pub(crate) checkpoints: Vec<Checkpoint>,
    pub(crate) faults_took_effect: bool,
    /// Why a fault could not be injected, as opposed to having no effect.
    pub(crate) injection_error: Option<String>,
    pub(crate) errors: Vec<String>,
}

/// The end of a task or of an API fault.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) line: usize,
    pub(crate) error: Option<String>,
    /// Since the checkpoint before.
    pub(crate) writes: Vec<Write>,
    pub(crate) state: State,
}

/// A successful write of the operator.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Write {
    pub(crate) verb: String,
    pub(crate) resource: String,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(crate) struct State {
    /// All objects of each resource that the operator has watched or written, in this run or in a clean one.
    pub(crate) objects: BTreeMap<String, Vec<Value>>,
    /// The path under which each of them is listed.
    pub(crate) collections: BTreeMap<String, String>,
    /// By UID: what the operator has created, and deleted, since the run began.
    pub(crate) created: BTreeMap<String, ObjectName>,
    pub(crate) deleted: BTreeMap<String, ObjectName>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ObjectName {
    /// The plural and the group, as in `jobs.batch`.
    pub(crate) resource: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

pub(crate) fn resource_name(plural: &str, group: &str) -> String {
    if group.is_empty() { plural.to_owned() } else { format!("{plural}.{group}") }
}
