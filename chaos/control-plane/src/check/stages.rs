//! No stage of a rollout starts before the one ahead is healthy.

use serde_json::Value;

use crate::history::{Change, DEPLOYMENTS, History};
use crate::object::{number, text};
use crate::workload::stages::{FIRST_STAGE, STAGED};

fn key() -> String {
    format!("{STAGED}/{STAGED}")
}

fn round(copy: &Value) -> &str {
    text(&copy["spec"]["template"]["metadata"]["annotations"]["round"])
}

fn copies(history: &History, of_first_stage: bool) -> impl Iterator<Item = (&Change, &Value)> {
    let clusters = history.member_clusters().filter(move |(name, _)| (*name == FIRST_STAGE) == of_first_stage);
    let changes = clusters.flat_map(|(_, cluster)| cluster.changes_of(DEPLOYMENTS));
    changes.filter(|change| change.key == key()).filter_map(|it| Some((it, it.new.as_deref()?)))
}

/// The writes that bring another version to the second stage.
fn arrivals(history: &History) -> impl Iterator<Item = (&Change, &str)> {
    let versions = copies(history, false).map(|(change, copy)| (change, round(copy)));
    versions.filter(|(it, new)| !new.is_empty() && it.old.as_deref().map(round) != Some(new))
}

pub(super) fn early_starts(history: &History) -> Vec<String> {
    let is_rolled_out = |copy: &Value| {
        let (status, wanted) = (&copy["status"], number(&copy["spec"]["replicas"]));
        status["observedGeneration"] == copy["metadata"]["generation"]
            && ["replicas", "updatedReplicas", "availableReplicas"]
                .iter()
                .all(|count| number(&status[*count]) == wanted)
    };
    let is_early = |(arrival, version): &(&Change, &str)| {
        !copies(history, true).any(|(it, copy)| it.at <= arrival.at && round(copy) == *version && is_rolled_out(copy))
    };
    let describe = |(change, version): (&Change, &str)| {
        format!(
            "round {version} of {} reaches the second stage at {}, before {FIRST_STAGE} has run it",
            change.key, change.revision
        )
    };
    arrivals(history).filter(is_early).map(describe).collect()
}

pub(super) fn passed(history: &History) -> usize {
    arrivals(history).count()
}
