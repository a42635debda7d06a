//! Revisions and checks of staged rollouts, and what `quorate federation rollout` reads and writes.

pub(super) mod accounts;
pub(super) mod check;
mod credential;
pub(super) mod failure;
pub(super) mod kubectl;
pub(super) mod revision;
mod undo;

use serde_json::json;

pub use self::undo::Undo;
use super::status::report::{ROLLOUT_REASONS, Report};
use crate::client::{self, Client};
use crate::object::{self, Meta};
use crate::placement::DECISIONS;
use crate::placement::decide::Note;
use crate::placement::policy::PolicyName;
use crate::placement::record::Record;
use crate::placement::rollout::{Phase, Progress};

/// With a namespace's name, the annotation of a policy that approves a step of its rollout.
pub(super) const APPROVAL_PREFIX: &str = "approval.federation.quorate.io/";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Api(#[from] client::Error),
}

impl Error {
    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Api(error) if error.is_transient())
    }
}

/// The rollout of one policy in one namespace, as the hub has stored it.
#[derive(Debug)]
pub struct Rollout {
    record: Record,
    progress: Progress,
    note: Option<Note>,
}

impl Rollout {
    /// Those of the namespace's policies that have `spec.rollout` and a first revision.
    pub async fn read(hub: &Client, namespace: &str) -> Result<Vec<Self>, Error> {
        let decode = |stored: &serde_json::Value| {
            let mut record = object::spec::<Record>(stored).ok().filter(|record| record.namespace == namespace)?;
            let (progress, report) = (record.rollout.take()?, object::status::<Report>(stored).ok()?);
            let is_current = report.observed_generation == Meta::of(stored).ok()?.generation;
            let note = report.notes.into_iter().find(|note| is_current && ROLLOUT_REASONS.contains(&&*note.reason));
            Some(Self { record, progress, note })
        };
        Ok(hub.list(&DECISIONS, "", "").await?.items.iter().filter_map(decode).collect())
    }

    pub fn placement(&self) -> &PolicyName {
        &self.record.placement
    }

    /// The reason and message of the condition `RolledOut`. `None` until the hub has reported its last step.
    pub fn state(&self) -> Option<&Note> {
        self.note.as_ref()
    }

    /// Each stage's name, state, clusters, and the revisions that these run.
    pub fn stages(&self) -> Vec<[String; 4]> {
        let stages = self.progress.stages.iter().map(|stage| {
            let numbers = stage.clusters.iter().map(|cluster| self.progress.revision_of(cluster));
            let numbers = numbers.collect::<std::collections::BTreeSet<_>>();
            let revisions = numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
            [stage.name.clone(), stage.state.clone(), stage.clusters.join(","), revisions]
        });
        stages.collect()
    }

    /// Each revision's number, time, result and changes, oldest first.
    pub fn history(&self) -> Vec<[String; 4]> {
        let entries = self.progress.history.iter().map(|entry| {
            let result = match entry.phase {
                Phase::Progressing | Phase::AwaitingApproval | Phase::Blocked
                    if entry.number != self.progress.latest =>
                {
                    "Superseded".to_owned()
                }
                phase => format!("{phase:?}"),
            };
            let created = jiff::Timestamp::from_second(entry.created).unwrap_or_default();
            [entry.number.to_string(), created.to_string(), result, entry.changes.clone()]
        });
        entries.collect()
    }

    pub fn revision(&self) -> u32 {
        self.progress.latest
    }

    /// Lets the latest revision start its next stage, or try again after a failure. With `skips_stages`, sends it to all
    /// clusters at once.
    pub async fn approve(&self, hub: &Client, skips_stages: bool) -> Result<(), Error> {
        let (number, policy) = (self.progress.latest, self.placement());
        let refusal = match self.progress.phase {
            Phase::Complete => Some("is complete"),
            _ if skips_stages => None,
            Phase::Progressing => Some("waits for no approval; --all skips its remaining stages"),
            Phase::Blocked if self.progress.has_empty_stage() => Some(&*self.progress.message),
            _ => None,
        };
        if let Some(refusal) = refusal {
            return Err(Error::Refused(format!("revision {number}: {refusal}")));
        }
        let key = format!("{APPROVAL_PREFIX}{}", self.record.namespace);
        let patch = json!({ "metadata": { "annotations": { key: self.progress.approval(skips_stages) } } });
        Ok(hub.patch(&policy.resource().path(&policy.namespace, &policy.name), &patch).await.map(drop)?)
    }
}
