//! What the log holds was written by somebody, once, and whole: values tell by whom.

use std::collections::BTreeMap;

use crate::history::{Call, History, KeyRange, Op, Operation, Outcome, Revision};

use super::log::Log;
use super::order::told;
use super::{Promise, Report};

pub(super) fn check(history: &History, log: &Log<'_>, report: &mut Report) {
    let mut writers: BTreeMap<(&str, &str), &Operation> = BTreeMap::new();
    for operation in &history.operations {
        for op in operation.call.steps() {
            if let Op::Put { key, value, .. } = op
                && let Some(other) = writers.insert((key, value), operation)
            {
                // Not the store's fault: the checks could not tell these writes apart.
                report
                    .add(Promise::Vacuous, format!("one value is written by {} and {}", told(other), told(operation)));
            }
        }
    }
    let mut found: BTreeMap<(&str, &str), Revision> = BTreeMap::new();
    let all = KeyRange::all();
    for (key, changes) in log.keys(&all) {
        for change in changes.values() {
            let Some(value) = change.value else { continue };
            let Some(writer) = writers.get(&(key, value)) else {
                report.add(Promise::Writes, format!("no client wrote {value} to {key}, found at {}", change.revision));
                continue;
            };
            if let Some(first) = found.insert((key, value), change.revision) {
                let text = format!("at {first} and again at {}: {}", change.revision, told(writer));
                report.add(Promise::Writes, text);
            }
            if matches!(writer.outcome, Outcome::CompareFailed { .. } | Outcome::Refused(_) | Outcome::NoLease) {
                report.add(Promise::Writes, format!("at {} although {}", change.revision, told(writer)));
            }
            if change.seen < writer.invoked {
                report.add(Promise::Writes, format!("seen at {:?}, before {}", change.seen, told(writer)));
            }
        }
    }
    for operation in history.operations.iter().filter(|operation| operation.call.steps().len() > 1) {
        whole(operation, &found, log, report);
    }
}

/// If one put of a transaction has happened, all have, side by side.
fn whole(operation: &Operation, found: &BTreeMap<(&str, &str), Revision>, log: &Log<'_>, report: &mut Report) {
    let Call::Transact(transaction) = &operation.call else { return };
    let puts = transaction.then.iter().filter_map(|op| match op {
        Op::Put { key, value, .. } => Some((key.as_str(), value.as_str())),
        Op::Delete { .. } => None,
    });
    let places: Vec<Option<Revision>> = puts.map(|put| found.get(&put).copied()).collect();
    let Some(first) = places.iter().flatten().min().copied() else { return };
    let steps = transaction.then.len() as u64;
    let apart = places.iter().flatten().any(|revision| revision - first >= steps);
    let missing = places.contains(&None) && log.holes(first.saturating_sub(steps), first + steps) == 0;
    if apart || missing {
        report.add(Promise::Transactions, format!("found in parts, at {places:?}: {}", told(operation)));
    }
}
