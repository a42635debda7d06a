//! All that decides what an entry adds to a report, beside its names and numbers.

use std::sync::Arc;

use super::readiness::{self, Readiness};
use super::report::{State, part};
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::link::{Entry, Surplus, Want};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, which are only compared")]
pub(in crate::propagate) struct Class {
    decision: Option<String>,
    kind: Arc<str>,
    want: &'static str,
    outcome: Option<State>,
    surplus: Option<Surplus>,
    /// Of an applied copy.
    readiness: Option<&'static str>,
    is_workload: bool,
    has_addition: bool,
    has_unplaced_replicas: bool,
    has_undeclared_status: bool,
}

impl Class {
    pub(in crate::propagate) fn of(key: &ObjectKey, entry: &Entry) -> Self {
        let want = match entry.want {
            Want::Undecided => "undecided",
            Want::Apply(_) => "apply",
            Want::Leave(_) => "leave",
            Want::Wait(..) => "wait",
            Want::Hold => "hold",
            Want::Keep(_) => "keep",
        };
        let readiness = || match readiness::assess(entry, &part("", entry, true), false) {
            Readiness::Ready => "ready",
            Readiness::NotReady(_) => "not ready",
            Readiness::Unknown(_) => "unknown",
        };

        Self {
            decision: entry.decision().map(str::to_owned),
            kind: Arc::clone(&key.kind),
            want,
            outcome: entry.outcome.as_ref().map(|(state, _)| *state),
            surplus: entry.surplus,
            readiness: entry.is_applied().then(readiness),
            is_workload: entry.is_workload(),
            has_addition: entry.copy.as_ref().is_some_and(|copy| copy.marks.addition.is_some()),
            has_unplaced_replicas: entry.has_unplaced_replicas(),
            has_undeclared_status: entry.has_undeclared_status(),
        }
    }
}
