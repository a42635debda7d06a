//! Who comes and who goes, one after the other unless the set says otherwise.

use std::sync::Arc;

use super::{Row, Version, identity, revision_of, wanted};
use crate::builtin::reference;
use crate::kind::Kind;
use crate::objects::{Pod, Projected};
use crate::plan::burst::BURST_BYTES;
use crate::plan::{Action, Announce, Create, Delete, Target, Words};

/// Pods that one pass creates at most.
const BURST: usize = 250;

/// Fill the seats upwards, then empty the surplus downwards, then replace old versions downwards. In order, each step
/// waits until the one before it has shown itself healthy.
pub(super) fn steps(row: &Row<'_>) -> Vec<Action> {
    let in_order = !is_parallel(row);
    let (mut actions, mut pods) = (Vec::new(), Vec::new());
    let mut bytes = 0;
    for ordinal in wanted(row.set) {
        let planned = (actions.len(), pods.len());
        let settled = match row.seats.get(&ordinal) {
            None => {
                let name = format!("{}-{ordinal}", row.set.name());
                actions.extend(identity::missing_claims(row, &name).into_iter().map(Action::Create));
                pods.push(identity::pod(row.set, version(row, ordinal), ordinal));
                false
            }
            Some(pod) if pod.is_finished() && !pod.is_deleting() => {
                actions.push(delete(row, pod));
                false
            }
            Some(pod) => {
                // A claim that was terminating when this pod was created is gone now, and the pod waits for it.
                if pod.status.phase == "Pending" && !pod.is_deleting() {
                    actions.extend(identity::missing_claims(row, pod.name()).into_iter().map(Action::Create));
                }
                row.is_available(pod)
            }
        };
        let claims = actions[planned.0..]
            .iter()
            .filter_map(|own| if let Action::Create(claim) = own { Some(claim) } else { None });
        bytes += claims.chain(&pods[planned.1..]).map(Create::bytes).sum::<usize>();
        if (in_order && !settled) || pods.len() == BURST || bytes >= BURST_BYTES {
            return with_new(row, actions, pods);
        }
    }
    let sick = row.condemned.iter().rev().find(|pod| !Row::is_healthy(pod)).map(|pod| pod.name());
    for pod in &row.condemned {
        if !pod.is_deleting() {
            // Of several sick ones the lowest goes first; the others wait for it.
            if in_order && !Row::is_healthy(pod) && sick != Some(pod.name()) {
                return with_new(row, actions, pods);
            }
            actions.push(delete(row, pod));
        }
        if in_order {
            return with_new(row, actions, pods);
        }
    }
    if actions.is_empty() && pods.is_empty() && row.set.spec.update_strategy.kind != "OnDelete" {
        actions.extend(update(row));
    }
    with_new(row, actions, pods)
}

/// Pods come last: what refuses them leaves the rest done.
fn with_new(row: &Row<'_>, mut actions: Vec<Action>, pods: Vec<Create>) -> Vec<Action> {
    if !pods.is_empty() {
        actions.push(Action::CreatePods { pods, announce: announce(row) });
    }
    actions
}

fn is_parallel(row: &Row<'_>) -> bool {
    row.set.spec.pod_management_policy == "Parallel"
}

fn version<'a>(row: &'a Row<'_>, ordinal: i32) -> &'a Version {
    let partition = row.set.spec.update_strategy.rolling_update.partition.unwrap_or(0);
    let first_updated = row.set.first_ordinal().saturating_add(partition);
    let stays = row.set.spec.update_strategy.kind != "OnDelete" && ordinal < first_updated;
    if stays { &row.current } else { &row.update }
}

fn delete(row: &Row<'_>, pod: &Pod) -> Action {
    let target = Target::namespaced(Kind::Pod.resource(), pod.namespace(), pod.name());
    Action::DeletePods { pods: vec![Delete::of(target, Some(pod.uid().to_owned()))], announce: announce(row) }
}

fn announce(row: &Row<'_>) -> Announce {
    Announce { about: reference(Kind::StatefulSet, row.set), words: Words::Member }
}

/// From the highest number down to the partition, as many at once as may be unavailable, whoever is already counted. Where
/// order does not matter, old pods that serve nobody go in any case.
fn update(row: &Row<'_>) -> Vec<Action> {
    let rolling = &row.set.spec.update_strategy.rolling_update;
    let scaled = rolling.max_unavailable.as_ref().and_then(|own| own.scaled(row.set.replicas(), false).ok());
    let available = row.seats.values().filter(|pod| row.is_available(pod)).count();
    let unavailable = row.set.replicas().saturating_sub(i32::try_from(available).unwrap_or(i32::MAX));
    let budget = usize::try_from(scaled.unwrap_or(1).max(1).saturating_sub(unavailable)).unwrap_or(0);
    let first = row.set.first_ordinal().saturating_add(rolling.partition.unwrap_or(0));
    let old = row.seats.range(first..).rev().map(|(_, pod)| pod);
    let old = old.filter(|pod| revision_of(pod) != row.update.name && !pod.is_deleting());
    let (serving, idle): (Vec<&Arc<Pod>>, Vec<&Arc<Pod>>) =
        old.partition(|pod| !is_parallel(row) || row.is_available(pod));
    idle.into_iter().chain(serving.into_iter().take(budget)).map(|pod| delete(row, pod)).collect()
}
