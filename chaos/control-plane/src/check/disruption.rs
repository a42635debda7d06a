//! Voluntary disruptions leave enough pods available.

use std::time::Duration;

use serde_json::Value;

use crate::history::{Cluster, DEPLOYMENTS, PODS, Time};
use crate::object::{condition, is_available, is_deleting, is_selected, key, number, text};

const BUDGETS: &str = "policy/poddisruptionbudgets";
/// A decision may not know of a pod that failed this recently: its watch was stalled, or its write waited for a quorum.
const UNNOTICED: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Deletion,
    Eviction,
    Involuntary,
}

/// Of Deployments whose `maxUnavailable` is a number.
pub(super) fn rollouts(cluster: &Cluster) -> Vec<String> {
    shortfalls(cluster, DEPLOYMENTS, Cause::Deletion, |spec| {
        let unavailable = &spec["strategy"]["rollingUpdate"]["maxUnavailable"];
        if unavailable.is_number() { number(&spec["replicas"]).saturating_sub(number(unavailable)) } else { 0 }
    })
}

pub(super) fn budgets(cluster: &Cluster) -> Vec<String> {
    shortfalls(cluster, BUDGETS, Cause::Eviction, |spec| number(&spec["minAvailable"]))
}

/// Where a pod is lost by `guarded`, and an object of `resource` that selects it is left with fewer than it needs.
fn shortfalls(cluster: &Cluster, resource: &str, guarded: Cause, needs: fn(&Value) -> usize) -> Vec<String> {
    let (mut excused, mut found) = (Vec::<(Time, String)>::new(), Vec::new());
    cluster.replay(&mut |change, state| {
        let Some(pod) = change.old.as_deref().filter(|pod| change.resource == PODS && is_available(pod)) else {
            return;
        };
        let Some(cause) = cause_of_loss(change.new.as_deref()) else { return };
        let selects = |guard: &Value, pod: &Value| is_selected(pod, guard, &guard["spec"]["selector"]["matchLabels"]);
        for guard in state.all(resource).filter(|guard| selects(guard, pod)) {
            let name = key(guard);
            if cause != guarded {
                excused.push((change.at, name));
                continue;
            }
            let left = state.all(PODS).filter(|pod| selects(guard, pod) && is_available(pod)).count();
            let unnoticed = excused.iter().filter(|(at, own)| *own == name && change.at <= *at + UNNOTICED).count();
            let needed = needs(&guard["spec"]);
            if left + unnoticed < needed {
                let (pod, revision) = (&change.key, change.revision);
                found.push(format!("removing {pod} at {revision} leaves {name} {left} of the {needed} pods it needs"));
            }
        }
    });
    found
}

/// Why a pod that was available no longer is; `None` if it still is.
fn cause_of_loss(pod: Option<&Value>) -> Option<Cause> {
    let Some(pod) = pod else { return Some(Cause::Deletion) };
    match condition(pod, "DisruptionTarget").map(|disruption| text(&disruption["reason"])) {
        _ if is_available(pod) => None,
        Some("EvictionByEvictionAPI") => Some(Cause::Eviction),
        None if is_deleting(pod) => Some(Cause::Deletion),
        Some(_) | None => Some(Cause::Involuntary),
    }
}
