//! Leases: none ends before its time, none outlives it, and its keys go with it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::{Call, Consistency, Fault, History, KeyRange, LeaseId, Op, Operation, Outcome, Revision, Time};

use super::log::Log;
use super::order::told;
use super::{Promise, Report};

/// What the calls say of one lease.
#[derive(Debug, Default)]
struct Lease {
    /// It lasts at least until then: from each renewal's sending on, for as long as was answered.
    lasts: Time,
    /// The latest time at which a renewal may have counted.
    renewed: Time,
    ttl: Duration,
    /// Asked to be ended, the first time; whether that has happened may be unknown.
    revoked: Option<Time>,
    /// Answered to have been ended.
    ended: Option<Time>,
}

pub(super) fn check(history: &History, log: &Log<'_>, report: &mut Report) {
    let leases = leases(history);
    for operation in &history.operations {
        let asked = match &operation.call {
            Call::KeepAlive { lease } => Some(*lease),
            call => call.steps().iter().find_map(lease_of).map(|(_, _, lease)| lease),
        };
        let Some(lease) = asked.and_then(|id| leases.get(&id)) else { continue };
        let revoked = lease.revoked.is_some_and(|revoked| revoked < operation.returned);
        if operation.outcome == Outcome::NoLease && operation.returned < lease.lasts && !revoked {
            report.add(Promise::LeaseEarly, format!("it lasts until {:?}, but {}", lease.lasts, told(operation)));
        }
    }
    let attached = attached(history);
    keys_end_not_early(history, log, (&leases, &attached), report);
    keys_end(history, (&leases, &attached), report);
}

fn leases(history: &History) -> BTreeMap<LeaseId, Lease> {
    let mut leases: BTreeMap<LeaseId, Lease> = BTreeMap::new();
    for Operation { call, outcome, invoked, returned, .. } in &history.operations {
        match call {
            Call::Grant { lease, .. } | Call::KeepAlive { lease } => {
                let lease = leases.entry(*lease).or_default();
                if let Outcome::Leased { ttl } = outcome {
                    lease.ttl = *ttl;
                    lease.lasts = lease.lasts.max(*invoked + *ttl);
                }
                if matches!(outcome, Outcome::Leased { .. } | Outcome::Unknown(_)) {
                    lease.renewed = lease.renewed.max(*returned);
                }
            }
            Call::Revoke { lease } if !matches!(outcome, Outcome::Refused(_)) => {
                let lease = leases.entry(*lease).or_default();
                lease.revoked = Some(lease.revoked.map_or(*invoked, |revoked| revoked.min(*invoked)));
                if matches!(outcome, Outcome::Revoked { .. }) {
                    lease.ended = Some(*returned);
                }
            }
            _ => {}
        }
    }
    leases
}

fn lease_of(op: &Op) -> Option<(&str, &str, LeaseId)> {
    match op {
        Op::Put { key, value, lease: Some(lease) } => Some((key, value, *lease)),
        _ => None,
    }
}

/// Which lease each value was put with.
type Attached<'a> = BTreeMap<(&'a str, &'a str), LeaseId>;

fn attached(history: &History) -> Attached<'_> {
    let steps = history.operations.iter().flat_map(|operation| operation.call.steps());
    steps.filter_map(lease_of).map(|(key, value, lease)| ((key, value), lease)).collect()
}

/// A key that nobody deleted went with its lease, or by a fault of the store.
fn keys_end_not_early(
    history: &History,
    log: &Log<'_>,
    (leases, attached): (&BTreeMap<LeaseId, Lease>, &Attached<'_>),
    report: &mut Report,
) {
    let all = KeyRange::all();
    let deleters = deleters(history);
    for (key, changes) in log.keys(&all) {
        let mut before = None;
        for change in changes.values() {
            let replaced = std::mem::replace(&mut before, change.value);
            let deleted = deleters.get(key).is_some_and(|deleters| {
                deleters
                    .iter()
                    .any(|(revision, invoked)| revision.map_or(*invoked < change.seen, |at| at == change.revision))
            });
            if change.value.is_some() || deleted {
                continue;
            }
            let lease = replaced.and_then(|value| attached.get(&(key, value))).and_then(|id| leases.get(id));
            match lease {
                Some(lease) if lease.revoked.is_some_and(|revoked| revoked < change.seen) => {}
                Some(lease) if change.seen < lease.lasts => {
                    let text = format!("{key} went by {:?}, its lease lasts until {:?}", change.seen, lease.lasts);
                    report.add(Promise::LeaseEarly, text);
                }
                Some(_) => {}
                None if log
                    .holes(changes.range(..change.revision).next_back().map_or(0, |(at, _)| *at), change.revision)
                    > 0 => {}
                None => report.add(Promise::Writes, format!("no client deleted {key}, gone at {}", change.revision)),
            }
        }
    }
}

/// Who may have deleted a key: at this revision, or at any after this time.
fn deleters(history: &History) -> BTreeMap<&str, Vec<(Option<Revision>, Time)>> {
    let mut deleters: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for operation in &history.operations {
        for (number, op) in operation.call.steps().iter().enumerate() {
            let Op::Delete { key } = op else { continue };
            let revision = match &operation.outcome {
                Outcome::Committed { results, .. } => match results.get(number).and_then(|result| result.revision) {
                    Some(revision) => Some(revision),
                    None => continue,
                },
                Outcome::Unknown(_) => None,
                _ => continue,
            };
            deleters.entry(key).or_default().push((revision, operation.invoked));
        }
    }
    deleters
}

/// No key outlives its lease by more than a new leader, which begins to count anew, may take.
fn keys_end(history: &History, (leases, attached): (&BTreeMap<LeaseId, Lease>, &Attached<'_>), report: &mut Report) {
    let calm = history.faults.iter().map(|Fault { end, .. }| *end).max().unwrap_or_default();
    for operation in &history.operations {
        let (Call::Range { consistency: Consistency::Linearizable, .. }, Outcome::Found { items, .. }) =
            (&operation.call, &operation.outcome)
        else {
            continue;
        };
        for kv in items {
            let Some(lease) = attached.get(&(kv.key.as_str(), kv.value.as_str())).and_then(|id| leases.get(id)) else {
                continue;
            };
            let over = lease.renewed.max(calm) + lease.ttl + history.demands.recovery;
            let over = lease.ended.map_or(over, |ended| ended.min(over));
            if lease.ttl > Duration::ZERO && operation.invoked > over {
                let text = format!("{} outlives its lease, which was over by {over:?}: {}", kv.key, told(operation));
                report.add(Promise::LeaseLate, text);
            }
        }
    }
}
