//! One step of a rolling update over the nodes.

use std::sync::Arc;

use jiff::Timestamp;

use super::{Seat, place};
use crate::objects::{DaemonSet, Pod, Projected};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bounds {
    surge: usize,
    unavailable: usize,
    /// An old and a new pod may share a node, even while a percentage of no nodes comes to 0.
    pub(super) allows_surge: bool,
}

#[derive(Debug, Default)]
pub(super) struct Steps {
    pub(super) create: Vec<String>,
    pub(super) delete: Vec<String>,
}

/// Both round up. If neither allows anything, one pod may be missing, unless no node could replace it.
pub(super) fn bounds(set: &DaemonSet, seats: &[Seat]) -> Bounds {
    if set.spec.update_strategy.kind == "OnDelete" {
        return Bounds::default();
    }
    let wanted = i32::try_from(seats.iter().filter(|seat| seat.wanted).count()).unwrap_or(i32::MAX);
    let rolling = &set.spec.update_strategy.rolling_update;
    let scaled = |value: &Option<quorate_api::int_or_string::IntOrString>, nodes| {
        let scaled = value.as_ref().and_then(|value| value.scaled(nodes, true).ok());
        scaled.and_then(|scaled| usize::try_from(scaled).ok()).unwrap_or(0)
    };

    let surge = scaled(&rolling.max_surge, wanted);
    let unavailable = scaled(&rolling.max_unavailable, wanted).max(usize::from(surge == 0 && wanted > 0));
    Bounds { surge, unavailable, allows_surge: scaled(&rolling.max_surge, 1) > 0 }
}

pub(super) fn steps(set: &DaemonSet, seats: &[Seat], hash: &str, now: Timestamp) -> Steps {
    let bounds = bounds(set, seats);
    if set.spec.update_strategy.kind == "OnDelete" {
        return Steps::default();
    }
    if bounds.surge > 0 { with_surge(set, seats, hash, bounds, now) } else { in_place(set, seats, hash, bounds, now) }
}

/// The living pods of a seat, told apart by template.
fn pair<'a>(seat: &'a Seat, hash: &str) -> (Option<&'a Arc<Pod>>, Option<&'a Arc<Pod>>) {
    let mut living = seat.pods.iter().filter(|pod| pod.is_active());
    let new = living.clone().find(|pod| place::is_current(pod, hash));
    (new, living.find(|pod| !place::is_current(pod, hash)))
}

/// Old pods that serve nobody go at once, others as far as unavailability allows; the free seat gets a new one.
fn in_place(set: &DaemonSet, seats: &[Seat], hash: &str, bounds: Bounds, now: Timestamp) -> Steps {
    let available = |pod: &Pod| pod.availability(set.spec.min_ready_seconds, now).is_ok();
    let mut steps = Steps::default();
    let mut candidates = Vec::new();
    let mut missing = 0;
    for seat in seats.iter().filter(|seat| seat.tolerated) {
        let is_served = match pair(seat, hash) {
            (None, Some(old)) if available(old) => {
                candidates.push(old.name().to_owned());
                true
            }
            (None, Some(old)) => {
                steps.delete.push(old.name().to_owned());
                false
            }
            (Some(new), None) => available(new),
            (None, None) | (Some(_), Some(_)) => false,
        };
        // A node that takes no new pod, such as a failed one, does not hold up the others.
        missing += usize::from(seat.wanted && !is_served);
    }
    steps.delete.extend(candidates.into_iter().take(bounds.unavailable.saturating_sub(missing)));
    steps
}

/// A new pod is put beside the old one, which goes once the new one is available, or at once if it is not ready: the node may
/// have no room for both.
fn with_surge(set: &DaemonSet, seats: &[Seat], hash: &str, bounds: Bounds, now: Timestamp) -> Steps {
    let available = |pod: &Pod| pod.availability(set.spec.min_ready_seconds, now).is_ok();
    let mut steps = Steps::default();
    let mut candidates = Vec::new();
    let mut irreplaceable = Vec::new();
    let mut side_by_side = 0;
    let mut served = 0_usize;
    for seat in seats.iter().filter(|seat| seat.tolerated) {
        let (new, old) = pair(seat, hash);
        served += usize::from(old.or(new).is_some_and(|pod| available(pod)));
        let Some(old) = old else { continue };

        match new {
            Some(new) if available(new) || !old.is_ready() => steps.delete.push(old.name().to_owned()),
            Some(_) => side_by_side += usize::from(seat.wanted),
            None if seat.wanted && available(old) => candidates.push(seat.node.clone()),
            None if seat.wanted => steps.create.push(seat.node.clone()),
            None if available(old) => irreplaceable.push(old.name().to_owned()),
            None => steps.delete.push(old.name().to_owned()),
        }
    }
    steps.create.extend(candidates.into_iter().take(bounds.surge.saturating_sub(side_by_side)));

    // The old pod of a node that takes no new one goes once enough others serve.
    let wanted = seats.iter().filter(|seat| seat.wanted).count();
    steps.delete.extend(irreplaceable.into_iter().take(served.saturating_sub(wanted)));
    steps
}
