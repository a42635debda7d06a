//! The status of a job, which controllers other than the built-in one write too (`spec.managedBy`).
//!
//! Most rules are ratcheted: they apply only to a write that changes something they are about.

use std::collections::BTreeSet;

use quorate_api::field::FieldError;
use quorate_api::object::Object;

use super::policies::without_value;
use super::spec::is_indexed;
use super::{CONDITIONS, indexes};
use crate::display::{has_true_condition, time};
use crate::rules::{At, Errors, IMMUTABLE};

const COMPLETE: &str = "Complete";
const FAILED: &str = "Failed";
const FAILING: &str = "FailureTarget";
const SUCCEEDING: &str = "SuccessCriteriaMet";
const UNCOUNTED: &str = "uncountedTerminatedPods";

pub(super) fn validate(new: &Object, old: &Object) -> Vec<FieldError> {
    let change =
        Change { new, old, spec: At::top(new, "spec"), status: At::top(new, "status"), before: At::top(old, "status") };
    let mut errors = Errors::default();
    change.counts(&mut errors);
    change.outcome(&mut errors);
    change.leftovers(&mut errors);
    change.indexes(&mut errors);
    change.contradictions(&mut errors);
    change.reversals(&mut errors);
    errors.into_vec()
}

struct Change<'a> {
    new: &'a Object,
    old: &'a Object,
    spec: At<'a>,
    status: At<'a>,
    before: At<'a>,
}

impl Change<'_> {
    fn is(&self, condition: &str) -> bool {
        has_true_condition(self.new, CONDITIONS, condition)
    }

    fn was(&self, condition: &str) -> bool {
        has_true_condition(self.old, CONDITIONS, condition)
    }

    /// Whether the write changes one of these conditions or fields.
    fn touches(&self, names: &[&str]) -> bool {
        names.iter().any(|name| {
            self.is(name) != self.was(name) || self.status.field(name).value() != self.before.field(name).value()
        })
    }

    /// Whether the job is finished, and that or `field` is new.
    fn finishes_with(&self, field: &str) -> bool {
        let was_finished = self.was(COMPLETE) || self.was(FAILED);
        (self.is(COMPLETE) || self.is(FAILED)) && (!was_finished || self.touches(&[field]))
    }

    fn cannot(&self, what: &str) -> FieldError {
        without_value(&self.status.field("conditions"), &format!("cannot {what}"))
    }

    fn uncounted(&self) -> impl Iterator<Item = At<'_>> {
        let pods = self.status.field(UNCOUNTED);
        pods.field("succeeded").items().chain(pods.field("failed").items())
    }

    fn counts(&self, errors: &mut Errors) {
        for count in ["active", "succeeded", "failed", "ready", "terminating"] {
            errors.not_negative(&self.status.field(count));
        }
        let mut seen = BTreeSet::new();
        for uid in self.uncounted() {
            if uid.is_empty() {
                errors.invalid(&uid, "must not be empty");
            } else if !seen.insert(uid.text()) {
                errors.duplicate(&uid);
            }
        }
    }

    fn outcome(&self, errors: &mut Errors) {
        for other in [FAILED, FAILING] {
            if self.is(COMPLETE) && self.is(other) && self.touches(&[COMPLETE, other]) {
                errors.push(self.cannot(&format!("set Complete=True and {other}=true conditions")));
            }
        }
        let (start, end) = (self.status.field("startTime"), self.status.field("completionTime"));
        match (self.touches(&[COMPLETE, "completionTime"]), self.is(COMPLETE), end.is_set()) {
            (true, false, true) => {
                errors.invalid(&end, "cannot set completionTime when there is no Complete=True condition");
            }
            (true, true, false) => errors.required(&end, "completionTime is required for Complete jobs"),
            _ => {}
        }
        if end.is_set() && time(end.value()) < time(start.value()) && self.touches(&["startTime", "completionTime"]) {
            errors.invalid(&end, "must be equal to or after `startTime`");
        }
        for (outcome, interim, trigger) in [(FAILED, FAILING, "failedIndexes"), (COMPLETE, SUCCEEDING, SUCCEEDING)] {
            if self.is(outcome) && !self.is(interim) && self.touches(&[outcome, trigger]) {
                errors.push(self.cannot(&format!("set {outcome}=True condition without the {interim}=true condition")));
            }
        }
    }

    fn no_pods_when_finished(&self, count: &str, errors: &mut Errors) {
        if self.status.field(count).number() > 0 && self.finishes_with(count) {
            errors.invalid(&self.status.field(count), format!("{count}>0 is invalid for finished job"));
        }
    }

    fn leftovers(&self, errors: &mut Errors) {
        self.no_pods_when_finished("active", errors);
        let start = self.status.field("startTime");
        let never_starts = self.spec.field("suspend").truth() && self.spec.field("completions").integer() == Some(0);
        if !start.is_set() && !never_starts && self.finishes_with("startTime") {
            errors.required(&start, "startTime is required for finished job");
        }
        if self.uncounted().next().is_some() && self.finishes_with(UNCOUNTED) {
            errors.invalid_as(
                &self.status.field(UNCOUNTED),
                "batch.UncountedTerminatedPods",
                "must be empty for finished job",
            );
        }
    }

    fn indexes(&self, errors: &mut Errors) {
        const LISTS: [&str; 2] = ["completedIndexes", "failedIndexes"];
        let [completed, failed] = LISTS.map(|list| self.status.field(list));
        let [new_completed, new_failed] = LISTS.map(|list| self.touches(&[list]));
        let completions = self.spec.field("completions").integer();
        let per_index = self.spec.field("backoffLimitPerIndex").is_set();
        for (list, applies) in LISTS.into_iter().zip([new_completed, new_failed && per_index]) {
            if let Some(completions) = completions.filter(|_| applies) {
                indexes::validate(&self.status, list, completions, errors);
            }
        }
        if new_completed && !completed.is_empty() && !is_indexed(&self.spec) {
            errors.invalid(&completed, "cannot set non-empty completedIndexes when non-indexed completion mode");
        }
        if new_failed && failed.is_set() && !per_index {
            errors.invalid(&failed, "cannot set non-null failedIndexes when backoffLimitPerIndex is null");
        }
        if let Some(completions) = completions.filter(|_| new_completed || new_failed)
            && let Some(index) = indexes::first_common([completed.text(), failed.text()], completions)
        {
            errors.invalid(&failed, format!("failedIndexes and completedIndexes overlap at index: {index}"));
        }
    }

    fn contradictions(&self, errors: &mut Errors) {
        self.no_pods_when_finished("terminating", errors);
        let ready = self.status.field("ready");
        if ready.integer() > Some(self.status.field("active").number()) && self.touches(&["ready", "active"]) {
            errors.invalid(&ready, "cannot set more ready pods than active");
        }
        for other in [FAILED, FAILING].into_iter().filter(|other| self.is(SUCCEEDING) && self.is(other)) {
            errors.push(self.cannot(&format!("set {SUCCEEDING}=True and {other}=true conditions")));
        }
        if self.spec.field("successPolicy").is_set() && self.is(COMPLETE) && !self.is(SUCCEEDING) {
            errors.push(self.cannot("set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True"));
        }
    }

    fn reversals(&self, errors: &mut Errors) {
        for terminal in [FAILED, COMPLETE, FAILING].into_iter().filter(|kind| self.was(kind) && !self.is(kind)) {
            errors.push(self.cannot(&format!("disable the terminal {terminal}=True condition")));
        }
        // Scaling an elastic job down takes succeeded indexes away.
        let is_elastic =
            is_indexed(&self.spec) && self.spec.field("completions").value() == self.spec.field("parallelism").value();
        for (counter, may_shrink) in [("failed", false), ("succeeded", is_elastic)] {
            let now = self.status.field(counter);
            if !may_shrink && now.number() < self.before.field(counter).number() {
                errors.invalid_value(&now, now.number(), format!("cannot decrease the {counter} counter"));
            }
        }
        let is_replaced = |field: &str| self.before.field(field).is_set() && self.touches(&[field]);
        let end = self.status.field("completionTime");
        if end.is_set() && is_replaced("completionTime") {
            errors.invalid(&end, IMMUTABLE);
        }
        let is_resumed = |at: At<'_>| at.field("type").text() == "Suspended" && at.field("status").text() == "False";
        let resumes = self.was("Suspended") && self.status.field("conditions").items().any(is_resumed);
        if is_replaced("startTime") && !resumes && !self.spec.field("suspend").truth() {
            errors.invalid(&self.status.field("startTime"), "field is immutable for unsuspended job once set");
        }
        if self.was(SUCCEEDING) && !self.is(SUCCEEDING) {
            errors.push(self.cannot("disable the SuccessCriteriaMet=True condition"));
        }
        if self.was(COMPLETE) && !self.was(SUCCEEDING) && self.is(SUCCEEDING) {
            errors.push(self.cannot("set SuccessCriteriaMet=True for Job already has Complete=true conditions"));
        }
    }
}
