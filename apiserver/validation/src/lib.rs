//! What a CustomResourceDefinition says of its objects, applied to them: OpenAPI's keywords, CEL rules, paths of columns.
//!
//! Knows nothing of storage, HTTP or time; pruning and defaulting come before it, in `quorate_api::structural`.
//!
//! Start at [`Validator::validate`] for objects, at [`definition`] for the schemas themselves.
//!
//! Flow: `keywords` → `structure` (embedded resources, repeated items) → `rules`, unless the object is too wrong for them.
//!
//! Invariants: messages are upstream's (`tests/scripts/custom-*.yaml`); an update may keep a fault in what it leaves
//! unchanged (`ratchet`); running out of a budget is an error, never a pass (`tests.rs`).
//!
//! Bounds: steps for one object in `work`, cost of rules in `rules` and `definition/cost`, patterns in [`pattern`], the
//! size of a schema in [`definition`], steps of a path in [`json_path`].

pub mod address;
pub mod definition;
pub mod field_path;
pub mod format;
pub mod json_path;
mod keywords;
pub mod pattern;
mod place;
mod printed;
mod ratchet;
mod rules;
mod stopwatch;
mod structure;
#[cfg(test)]
mod tests;
mod work;

use std::cell::Cell;
use std::time::Duration;

use quorate_api::field::{FieldError, FieldErrorKind, FieldPath};
use quorate_api::structural::Structural;
use quorate_cel::Environment;
use serde_json::Value;

use crate::pattern::Patterns;
use crate::place::Place;
pub use crate::printed::printed;
use crate::rules::{Evaluation, Rules};
pub use crate::stopwatch::Stopwatch;
use crate::work::Work;

/// The compiled patterns and rules of one schema.
#[derive(Debug)]
pub struct Validator {
    patterns: Patterns,
    rules: Option<Rules>,
    stopwatch: Stopwatch,
}

/// What is to be judged.
#[derive(Clone, Copy, Debug)]
pub struct Write<'a> {
    pub new: &'a Value,
    pub old: Option<&'a Value>,
    /// Through the status subresource.
    pub only_status: bool,
}

#[derive(Debug, Default, PartialEq)]
pub struct Findings {
    pub errors: Vec<FieldError>,
    /// Rules that fail on what the update has not changed.
    pub warnings: Vec<FieldError>,
    /// Like the next, none unless that was done, and by a validator that is [`Validator::timed`].
    pub rules_time: Option<Duration>,
    pub ratcheting_time: Option<Duration>,
}

impl Validator {
    /// `schema` is what was read from `source`, an `openAPIV3Schema`.
    pub fn new(source: &Value, schema: &Structural) -> Self {
        Self {
            patterns: Patterns::of(schema),
            rules: Rules::compile(source, &Environment::new()),
            stopwatch: Stopwatch::default(),
        }
    }

    pub fn timed(self, stopwatch: Stopwatch) -> Self {
        Self { stopwatch, ..self }
    }

    pub fn has_rules(&self) -> bool {
        self.rules.is_some()
    }

    /// `schema` is the one that it was made with.
    pub fn validate(&self, schema: &Structural, write: Write<'_>) -> Findings {
        self.run(schema, write, &Work::default().timed(&self.stopwatch))
    }

    /// The same, but it gives up early on what takes long.
    pub fn validate_briefly(&self, schema: &Structural, write: Write<'_>) -> Option<Findings> {
        let work = Work::brief().timed(&self.stopwatch);
        let findings = self.run(schema, write, &work);
        (work.take(0) && work.has_budget()).then_some(findings)
    }

    fn run(&self, schema: &Structural, Write { new, old, only_status }: Write<'_>, work: &Work) -> Findings {
        const UNCHECKED: &str = "some validation rules were not checked because the object was invalid; correct the \
            existing errors to complete validation";
        let root = FieldPath::root();
        let mut errors = Vec::new();
        if !only_status {
            errors = keywords::check(schema, new, old, &root, &self.patterns, work);
            errors.extend(structure::embedded_resources(schema, new, &root));
        } else if let Some((schema, status)) = schema.property("status").zip(new.get("status")) {
            let old = old.and_then(|old| old.get("status"));
            errors = keywords::check(schema, status, old, &root.child("status"), &self.patterns, work);
        }
        let repeated = structure::repeated_items(schema, new);
        if !repeated.is_empty() && old.is_none_or(|old| structure::repeated_items(schema, old).is_empty()) {
            errors.extend(repeated);
        }
        let (mut warnings, rules_time) = (Vec::new(), Cell::default());
        match &self.rules {
            None => {}
            Some(_) if errors.iter().any(upsets_rules) => {
                errors.push(FieldError::invalid(&Place::Top.path(&root), Value::Null, UNCHECKED));
            }
            Some(rules) => {
                let found =
                    self.stopwatch.add_to(&rules_time, || Evaluation::new(&root, work).run(rules, schema, new, old));
                errors.extend(found.errors);
                warnings = found.warnings;
            }
        }
        errors.extend(work.complaint(&Place::Top.path(&root)));
        Findings {
            errors: errors.into_iter().map(printed::with_float).collect(),
            warnings,
            rules_time: rules_time.get(),
            ratcheting_time: old.and(work.ratcheting_time.get()),
        }
    }
}

/// Rules were typed, and their cost estimated, on the assumption that there is no such error.
fn upsets_rules(error: &FieldError) -> bool {
    use FieldErrorKind::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
    matches!(error.kind, NotSupported | Required | TooLong | TooMany | TypeInvalid)
}
