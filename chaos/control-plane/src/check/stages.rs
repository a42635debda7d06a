//! No stage of a rollout starts before the one ahead is healthy.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::history::{Change, DECISIONS, DEPLOYMENTS, History, Time};
use crate::object::{items, number, text};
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

fn decisions(history: &History) -> impl Iterator<Item = (Time, &Value)> {
    let changes = history.hub_changes().filter(|change| change.resource == DECISIONS);
    let specs = changes.filter_map(|change| Some((change.at, &change.new.as_deref()?["spec"])));
    specs.filter(|(_, spec)| spec["namespace"] == STAGED)
}

/// Whether the first stage was drained, and so skipped, at some time from the version's release until `until`.
fn was_drained(history: &History, version: &str, until: Time) -> bool {
    let is_release =
        |it: &&Change| it.resource == DEPLOYMENTS && it.key == key() && it.new.as_deref().map(round) == Some(version);
    let released = history.hub_changes().filter(is_release).map(|change| change.at).min().unwrap_or_default();
    let lacks_first = |spec: &Value| items(&spec["clusters"]).iter().all(|cluster| cluster["name"] != FIRST_STAGE);
    let timeline: BTreeMap<Time, bool> = decisions(history).map(|(at, spec)| (at, lacks_first(spec))).collect();
    let at_first = timeline.range(..=released).next_back();
    at_first.into_iter().chain(timeline.range(released..=until.max(released))).any(|(_, is_drained)| *is_drained)
}

/// The writes that bring another version to the second stage.
fn arrivals(history: &History) -> impl Iterator<Item = (&Change, &str)> {
    let versions = copies(history, false).map(|(change, copy)| (change, round(copy)));
    let new = versions.filter(|(it, new)| !new.is_empty() && it.old.as_deref().map(round) != Some(new));
    new.filter(|(change, version)| !was_drained(history, version, change.at))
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
