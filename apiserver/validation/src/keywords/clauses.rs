//! `anyOf`, `oneOf`, `allOf` and `not`. Within them nothing is forgiven for being old.

use std::cmp::Reverse;

use quorate_api::quote::quote;
use quorate_api::structural::{Limits, Structural};
use serde_json::Value;

use super::Walk;
use crate::place::Place;

impl Walk<'_> {
    pub(super) fn clauses(&mut self, limits: &Limits, value: &Value, place: &Place<'_>) {
        let Limits { any_of, one_of, all_of, not, .. } = limits;
        if !any_of.is_empty() && !any_of.iter().any(|clause| self.attempt(clause, value).faults == 0) {
            self.must(place, "validate at least one schema (anyOf)");
            self.explain(any_of, value, place);
        }
        match one_of.iter().filter(|clause| self.attempt(clause, value).faults == 0).count() {
            0 if !one_of.is_empty() => {
                self.must(place, "validate one and only one schema (oneOf). Found none valid");
                self.explain(one_of, value, place);
            }
            0 | 1 => {}
            many => {
                self.must(place, &format!("validate one and only one schema (oneOf). Found {many} valid alternatives"));
            }
        }
        let mut broken = 0;
        for clause in all_of {
            let before = self.faults;
            self.node(clause, value, None, place);
            broken += usize::from(self.faults > before);
        }
        match broken {
            0 => {}
            _ if broken == all_of.len() => self.must(place, "validate all the schemas (allOf). None validated"),
            _ => self.must(place, "validate all the schemas (allOf)"),
        }
        if not.as_ref().is_some_and(|clause| self.attempt(clause, value).faults == 0) {
            self.must(place, "not validate the schema (not)");
        }
    }

    fn must(&mut self, place: &Place<'_>, demand: &str) {
        // An attempt that was broken off proves nothing.
        if self.work.take(1) {
            self.report_at_top(place, &|name| format!("{} must {demand}", quote(name)));
        }
    }

    fn attempt(&self, clause: &Structural, value: &Value) -> Self {
        let mut silent = Self { errors: None, faults: 0, reach: 0, ..*self };
        silent.node(clause, value, None, &Place::Top);
        silent
    }

    /// Tells what is wrong by the alternative that was most likely meant.
    fn explain(&mut self, alternatives: &[Structural], value: &Value, place: &Place<'_>) {
        if self.errors.is_some()
            && let Some(meant) = alternatives.iter().min_by_key(|clause| Reverse(self.attempt(clause, value).reach))
        {
            self.node(meant, value, None, place);
        }
    }
}
