//! The restart rule `RestartAllContainers`: one container's exit starts the whole pod over in its sandbox.
//!
//! The exit *triggers* a restart. While the trigger is pending, all containers are killed and none starts. Then they are
//! recorded as *superseded*, which makes the pod look as if nothing had run in the sandbox.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::memory::{Memory, after};
use super::step::{Input, View, Views, is_live_container};
use crate::pod_spec::{ContainerKind, container, containers, matching_action};
use crate::runtime::{Container, ContainerState, PodObservation};

const ACTION: &str = "RestartAllContainers";
/// There is no back-off, so this bounds how often a pod starts over.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) fn has_rule(pod: &Pod) -> bool {
    containers(pod).iter().any(|(_, spec)| spec.restart_policy_rules.iter().flatten().any(|rule| rule.action == ACTION))
}

fn is_trigger(pod: &Pod, held: &Container) -> bool {
    held.state == ContainerState::Exited
        && container(pod, &held.name).is_some_and(|(_, spec)| matching_action(&spec, held.exit_code) == Some(ACTION))
}

/// If a trigger is pending, the earliest time at which the pod may start over.
pub(super) fn pending(pod: &Pod, observed: &PodObservation, memory: &Memory) -> Option<Timestamp> {
    let mut names = BTreeSet::new();
    let newest = observed.containers.iter().filter(|held| names.insert(&held.name));
    let triggers = newest.filter(|held| is_trigger(pod, held) && !memory.superseded.contains(&held.id));
    let times = triggers.map(|held| after(held.finished_at.unwrap_or(held.created_at), PAUSE));
    // A container from after the pause shows that an earlier agent has let the pod start over.
    times.filter(|at| observed.containers.iter().all(|held| held.created_at < *at)).min()
}

/// Whether the pod's work was over at that time. Its sidecars are stopped then, and their exits trigger nothing.
pub(super) fn had_finished(views: &[View<'_>], at: Timestamp) -> bool {
    let ended = |view: &View<'_>| {
        view.ended_for_good()
            && view.exited().and_then(|held| held.finished_at).is_some_and(|own| after(own, PAUSE) < at)
    };
    let of_kind = |kind: ContainerKind| views.iter().filter(move |view| view.kind == kind);
    of_kind(ContainerKind::Main).all(ended) || of_kind(ContainerKind::Init).any(|view| ended(view) && !view.succeeded())
}

/// The comparison of times covers what a restart of the agent has erased from its memory.
pub(super) fn is_superseded(pod: &Pod, observed: &PodObservation, memory: &Memory, held: &Container) -> bool {
    let ended_later = |other: &&Container| other.finished_at.is_some_and(|at| held.created_at < at);
    memory.superseded.contains(&held.id)
        || observed.containers.iter().filter(ended_later).any(|other| is_trigger(pod, other))
}

/// Lets the pod start over once nothing of it runs.
pub(super) fn release(pod: &Pod, observed: &PodObservation, memory: &mut Memory, now: Timestamp) {
    let input = Input { pod, gone: false, observed, probes: &BTreeMap::new(), memory, now };
    let is_due = has_rule(pod) && Views::of(&input).restart_all_at.is_some_and(|at| at <= now);
    if is_due && !memory.starts_under_way() && !observed.containers.iter().any(is_live_container) {
        memory.superseded = observed.containers.iter().map(|held| held.id.clone()).collect();
    }
}
