//! The status of a PlacementDecision, and the conditions of a policy that follow from those.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::merge::{self, Part};
use super::readiness::{self, Readiness};
use crate::client::{condition, items};
use crate::placement::behaviour::RELEASE_SCOPES;
use crate::placement::decide::{Note, listed};
use crate::placement::policy::Policy;
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::link::{Copies, Entry, Kept, Listing, Sampled, Step, Surplus, Want};

/// The most copies that one status lists.
const COPIES_MAX: usize = 200;
/// The longest message about a copy, in characters.
const MESSAGE_MAX: usize = 500;
/// The notes about parts that the application lacks, although the policy is met.
const INCOMPLETE: [&str; 4] = ["ClaimsUnknown", "ClusterObjectsNotAllowed", "ServiceWithoutEndpoints", "QuotaExceeded"];
/// The note about the first copy without evidence of its health. It explains the condition `Ready`.
const HEALTH_UNKNOWN: &str = "HealthUnknown";
/// The notes behind the condition `Drifted`, of which a report has this many.
const FIELDS_ADDED: (&str, usize) = ("FieldsAdded", 8);
/// The notes behind the condition `Paused`, from the one that needs more attention.
const PAUSE_REASONS: [&str; 2] = ["Drifted", "ClusterPaused"];
/// Begins the message of a paused cluster.
const PAUSED: &str = "paused";
/// Begins the message of a copy that was changed in a paused cluster.
pub(crate) const DRIFTED: &str = "drifted";
/// The notes that say where a rollout stands, from the one that needs the most attention.
pub(crate) const ROLLOUT_REASONS: [&str; 7] =
    ["RolledBack", "RolloutPaused", "RolloutBlocked", "AwaitingApproval", "RollingOut", "RolloutPending", "RolledOut"];

/// The state of a copy, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    /// No longer placed here, but kept.
    Retained,
    /// The member's own Namespace or definition is used.
    Existing,
    #[default]
    Applied,
    Pending,
    Unreachable,
    DeletionPending,
    Foreign,
    Failed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    pub observed_generation: i64,
    pub assigned: String,
    pub state: State,
    /// Every wanted copy is applied, and every workload is ready.
    pub ready: bool,
    pub notes: Vec<Note>,
    pub clusters: Vec<Row>,
    pub copies: Vec<Row>,
    pub omitted: usize,
}

/// About one copy, or about a whole cluster if it names no object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Row {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub object: String,
    pub cluster: String,
    pub state: State,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_replicas: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas_manager: Option<String>,
}

impl Row {
    fn is_paused(&self) -> bool {
        self.message.split(';').next() == Some(PAUSED)
    }
}

/// One cluster of a decision.
#[derive(Debug)]
pub(in crate::propagate) struct Site<'a> {
    pub cluster: &'a str,
    pub assigned: bool,
    /// Why the cluster is unreachable, if it is.
    pub lost: Option<&'a str>,
    pub copies: &'a Copies,
    /// The replacements that old copies wait for.
    pub awaited: &'a str,
    /// The objects that have a status in some cluster.
    pub reported: &'a BTreeSet<ObjectKey>,
}

/// The cluster's part of an object that has a target there.
pub(in crate::propagate) fn part<'a>(cluster: &'a str, entry: &'a Entry, reachable: bool) -> Part<'a> {
    let (copy, target) = (entry.copy.as_deref(), entry.target());
    // A workload's controller always reports a generation; others may not.
    let tracked = target.is_some_and(|target| target.template.kind.resource.group() == "apps");
    // Without the subresource, each write of the status raises the generation.
    let has_subresource = target.is_none_or(|target| target.template.kind.merges_status);
    let observed = copy.filter(|_| has_subresource).is_none_or(|copy| {
        let observed = &copy.status["observedGeneration"];
        observed
            .as_i64()
            .or_else(|| observed.as_str()?.parse().ok())
            .map_or(!tracked, |observed| observed >= copy.generation)
    });
    let live = copy.filter(|_| entry.is_applied()).and_then(|copy| copy.replicas);
    Part {
        cluster,
        is_ready: false,
        current: entry.is_applied() && observed,
        replicas: live.or(target.and_then(|target| target.replicas)).unwrap_or_default().into(),
        status: copy.filter(|_| reachable).map_or(&Value::Null, |copy| &copy.status),
    }
}

fn state(site: &Site<'_>, key: &ObjectKey, entry: &Entry) -> (State, String) {
    match (&entry.want, &entry.outcome, site.copies.kinds.get(&key.kind)) {
        (Want::Keep(why), ..) => {
            (State::Retained, format!("{}; delete it in the member if it is not needed", kept(why)))
        }
        (Want::Hold, ..) => (State::DeletionPending, "kept while the Placement reports a mistake; correct it".into()),
        (Want::Leave(step) | Want::Wait(step, _), ..) if site.lost.is_some() => {
            (State::DeletionPending, format!("{} once the cluster is reachable", taken(*step)))
        }
        (Want::Wait(step, _), ..) if site.copies.is_paused => {
            (State::DeletionPending, format!("{} after quorate federation pause --undo {}", taken(*step), site.cluster))
        }
        (Want::Wait(step, _), ..) => {
            (State::DeletionPending, format!("{} once its replacement is ready", taken(*step)))
        }
        _ if site.lost.is_some() => (State::Unreachable, String::new()),
        (_, _, Some(Listing::Failed(error))) if error.is_not_found() => {
            let message =
                format!("the member does not serve this version of {}; install or update its API there", key.kind);
            (State::Failed, message)
        }
        (_, _, Some(Listing::Failed(error))) => (State::Failed, format!("{error}; check the member's credential")),
        (_, Some((State::Applied, _)), _) if entry.surplus == Some(Surplus::Moving) => {
            (State::Applied, "scaled down once the other clusters are ready".into())
        }
        (_, Some((state, message)), _) => (*state, message.chars().take(MESSAGE_MAX).collect()),
        (Want::Leave(_), ..) => (State::DeletionPending, String::new()),
        _ => (State::Pending, String::new()),
    }
}

fn has_row(entry: &Entry, state: State) -> bool {
    entry.is_workload() || !matches!(state, State::Applied | State::Unreachable)
}

/// The decision's entries that its report may name. No row is listed whose state is at most the `cutoff`.
fn sample<'a>(site: &Site<'a>, namespace: &str, decision: &str, cutoff: Option<State>) -> Vec<Sampled<'a>> {
    // A status in another cluster is no part of a class, so all objects of such a kind are read.
    let reported_kinds: BTreeSet<&str> = site.reported.iter().map(|key| &*key.kind).collect();
    site.copies.entries.sample(namespace, |key, entry| {
        let is_listed = |state: State| has_row(entry, state) && cutoff.is_none_or(|cutoff| state > cutoff);
        let is_custom = entry.target().is_some_and(|target| target.template.kind.definition.is_some());
        if entry.decision() != Some(decision) {
            0
        } else if is_custom && reported_kinds.contains(&*key.kind) {
            usize::MAX
        } else if is_listed(state(site, key, entry).0) {
            COPIES_MAX
        } else {
            FIELDS_ADDED.1
        }
    })
}

fn kept(why: &Kept) -> &'static str {
    match why {
        Kept::Data => "kept with its data",
        Kept::Stopped => "stopped and kept with its data",
        Kept::Running(_) => "kept with its data, and still running",
        Kept::Needed(_) => "kept for a retained copy that still runs there",
        Kept::Staged => "kept until the rollout is complete",
        Kept::Orphaned => "kept because the deletionPolicy is Orphan",
        Kept::Unrecorded => "kept because the hub has no record of it",
    }
}

fn taken(step: Step) -> &'static str {
    match step {
        Step::Delete(_) | Step::Remove => "deleted",
        Step::Release => "handed back",
        Step::Stop => "stopped",
    }
}

impl Report {
    /// Adds what one cluster has of the decision. `ready` must start as true.
    pub(in crate::propagate) fn add(&mut self, site: &Site<'_>, namespace: &str, decision: &str) {
        let cluster = site.cluster;
        let mut summary = Row { cluster: cluster.to_owned(), state: State::Retained, ..Row::default() };
        if let (true, Some(error)) = (site.assigned, site.lost) {
            summary.state = State::Unreachable;
            summary.message =
                format!("changes and deletions are pending ({error}); see kubectl describe cluster {cluster}");
            self.ready = false;
        } else if site.assigned {
            summary.state = State::Applied;
        } else if !site.copies.is_complete() && (site.lost.is_none() || !site.copies.surveyed) {
            summary.state = State::DeletionPending;
            "what is left there is deleted once the cluster is reachable".clone_into(&mut summary.message);
        }
        // The rows are sorted. One that is no worse than the last of a full list would be dropped.
        let cutoff = self.copies.get(COPIES_MAX - 1).map(|row| row.state);
        for (key, entry, alike) in sample(site, namespace, decision, cutoff) {
            let (state, message) = state(site, key, entry);
            let part = part(cluster, entry, site.lost.is_none());
            if entry.target().is_some() && state != State::Existing {
                let readiness =
                    (state == State::Applied).then(|| readiness::assess(entry, &part, site.reported.contains(key)));
                self.ready &= readiness == Some(Readiness::Ready);
                if let Some(Readiness::Unknown(why)) = readiness
                    && self.notes.iter().all(|note| note.reason != HEALTH_UNKNOWN)
                {
                    self.notes.push(Note::new(HEALTH_UNKNOWN, format!("{key} in {cluster}: {why}")));
                }
            }
            let addition = entry.copy.as_ref().and_then(|copy| copy.marks.addition.as_ref());
            if let Some(addition) = addition.filter(|_| state == State::Applied)
                && self.notes.iter().filter(|note| note.reason == FIELDS_ADDED.0).count() < FIELDS_ADDED.1
            {
                let message = format!("{key} in {cluster} has drifted: {addition}; remove that, or add it on the hub");
                self.notes.push(Note::new(FIELDS_ADDED.0, message));
            }
            if state > summary.state {
                summary.state = state;
                summary.message = if message.is_empty() { key.to_string() } else { format!("{key}: {message}") };
                if matches!(entry.want, Want::Wait(..)) && site.lost.is_none() && !site.awaited.is_empty() {
                    summary.message = format!("waits for {}", site.awaited);
                }
            }
            if !has_row(entry, state) {
                continue;
            }
            self.omitted += alike;
            if cutoff.is_some_and(|cutoff| state <= cutoff) {
                self.omitted += 1;
                continue;
            }
            let mut row =
                Row { object: key.to_string(), cluster: cluster.to_owned(), state, message, ..Row::default() };
            if entry.target().is_some_and(|target| target.replicas.is_some()) {
                (row.replicas, row.ready_replicas) =
                    (Some(part.replicas), Some(merge::count(part.status, "readyReplicas")));
            }
            if let Some(autoscaler) = site.copies.autoscaler_of(key).filter(|_| state == State::Applied) {
                row.message = format!("HorizontalPodAutoscaler {autoscaler} sets the replicas");
                row.replicas_manager =
                    entry.copy.as_ref().and_then(|copy| Some(copy.replicas_manager.as_deref()?.to_owned()));
            }
            self.copies.push(row);
        }
        if site.copies.is_paused {
            let separator = if summary.message.is_empty() { "" } else { "; " };
            summary.message = format!("{PAUSED}{separator}{}", summary.message);
        }
        self.state = self.state.max(summary.state);
        self.clusters.push(summary);
        self.truncate();
    }

    /// Whether the decision has copies in the cluster, and the hub has not confirmed a pause of it.
    pub fn may_write_to(&self, cluster: &str) -> bool {
        self.clusters.iter().any(|row| row.cluster == cluster && !row.is_paused())
    }

    /// Names the paused clusters and their drift. Call it after all clusters are added.
    pub(crate) fn note_pauses(&mut self) {
        let drifted = self.copies.iter().filter(|row| row.message.starts_with(DRIFTED));
        let drifted = listed(drifted.map(|row| format!("{} in {}", row.object, row.cluster)), ", ");
        let paused = listed(self.clusters.iter().filter(|row| row.is_paused()).map(|row| &row.cluster), ", ");
        if paused.is_empty() {
            return;
        }

        let [drift, pause] = PAUSE_REASONS;
        if !drifted.is_empty() {
            let message = format!("{drifted} has drifted; to keep that change, make it on the hub before you resume");
            self.notes.push(Note::new(drift, message));
        }
        self.notes
            .push(Note::new(pause, format!("{paused} is paused; to resume, run quorate federation pause --undo")));
    }

    pub(crate) fn truncate(&mut self) {
        self.copies.sort_by_key(|row| std::cmp::Reverse(row.state));
        self.omitted += self.copies.len().saturating_sub(COPIES_MAX);
        self.copies.truncate(COPIES_MAX);
    }
}

/// The status of a policy, from the reports of its namespaces. `previous` is its present status.
pub(crate) fn policy_status(policy: &Policy, reports: &[(&str, &Report)], previous: &Value, now: &str) -> Value {
    let place = |namespace: &str, message: &str| match namespace {
        _ if namespace.is_empty() || !policy.name.namespace.is_empty() => message.to_owned(),
        _ => format!("namespace {namespace}: {message}"),
    };
    let notes = reports.iter().flat_map(|(namespace, report)| report.notes.iter().map(move |note| (*namespace, note)));
    let (rollouts, notes): (Vec<_>, Vec<_>) = notes.partition(|(_, note)| ROLLOUT_REASONS.contains(&&*note.reason));
    let (gaps, notes): (Vec<_>, Vec<_>) = notes.into_iter().partition(|(_, note)| INCOMPLETE.contains(&&*note.reason));
    let (unknown, notes): (Vec<_>, Vec<_>) = notes.into_iter().partition(|(_, note)| note.reason == HEALTH_UNKNOWN);
    let (added, notes): (Vec<_>, Vec<_>) = notes.into_iter().partition(|(_, note)| note.reason == FIELDS_ADDED.0);
    let (mut pauses, notes): (Vec<_>, Vec<_>) =
        notes.into_iter().partition(|(_, it)| PAUSE_REASONS.contains(&&*it.reason));
    pauses.sort_by_key(|(_, note)| note.reason != PAUSE_REASONS[0]);
    let messages =
        |notes: &[(&str, &Note)]| listed(notes.iter().map(|(namespace, note)| place(namespace, &note.message)), ". ");
    let (scheduled, why) = match (&policy.invalid, notes.first()) {
        (Some(error), _) => ("Invalid", error.clone()),
        (None, Some((_, first))) => (&*first.reason, messages(&notes)),
        _ if reports.is_empty() => ("NoNamespace", "no namespace matches; create one or change spec.namespaces".into()),
        _ => ("Scheduled", String::new()),
    };
    let state = reports.iter().map(|(_, report)| report.state).max().unwrap_or(State::Pending);
    let rows = reports.iter().flat_map(|(namespace, report)| report.clusters.iter().map(move |row| (*namespace, row)));
    let rows = rows.filter(|(_, row)| row.state == state && state > State::Applied);
    let problems =
        listed(rows.map(|(namespace, row)| place(namespace, &format!("{}: {}", row.cluster, row.message))), ". ");
    let ready = policy.invalid.is_none() && !reports.is_empty() && reports.iter().all(|(_, report)| report.ready);
    let before = items(previous, "/conditions");
    let mut conditions = vec![
        condition(before, "Scheduled", scheduled == "Scheduled", scheduled, &why, now),
        condition(before, "Applied", state == State::Applied, &format!("{state:?}"), &problems, now),
        condition(before, "Ready", ready, if ready { "Ready" } else { "NotReady" }, &messages(&unknown), now),
    ];
    conditions
        .extend(gaps.first().map(|(_, gap)| condition(before, "Complete", false, &gap.reason, &messages(&gaps), now)));
    conditions.extend(ROLLOUT_REASONS.iter().find_map(|reason| {
        let own: Vec<_> = rollouts.iter().filter(|(_, note)| note.reason == *reason).copied().collect();
        (!own.is_empty()).then(|| condition(before, "RolledOut", *reason == "RolledOut", reason, &messages(&own), now))
    }));
    conditions
        .extend(pauses.first().map(|(_, it)| condition(before, "Paused", true, &it.reason, &messages(&pauses), now)));
    conditions
        .extend(added.first().map(|(_, it)| condition(before, "Drifted", true, &it.reason, &messages(&added), now)));
    if policy.behaviour.leaves_reuse_open(&policy.spec) {
        let message = "a workload that has failed over does not return to the claims that it left, even in an outage; set \
                       spec.reuseClaims to true if the clusters share or replicate their storage, and otherwise to false";
        conditions.push(condition(before, "ReusesClaims", false, "ReuseClaimsUnset", message, now));
    }
    for condition in &mut conditions {
        condition["observedGeneration"] = json!(policy.generation);
    }
    let clusters = reports.iter().flat_map(|(_, report)| report.assigned.split(',')).filter(|name| !name.is_empty());
    json!({
        "observedGeneration": policy.generation,
        "clusters": listed(clusters.collect::<BTreeSet<_>>(), ","),
        "namespaces": reports.iter().filter(|(namespace, report)| !RELEASE_SCOPES.contains(namespace) && !report.assigned.is_empty()).count(),
        "conditions": conditions,
    })
}
