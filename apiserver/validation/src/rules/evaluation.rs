//! Rules, run over a value and its predecessor within the budget of one request.

use std::cell::OnceCell;

use quorate_api::field::{BoundedErrors, FieldError, FieldErrorKind, FieldPath};
use quorate_api::quote::quote;
use quorate_api::structural::{Kind, Structural};
use quorate_cel::{Bindings, Error, Program, Shape};
use serde_json::Value;

use super::{Rule, Rules};
use crate::Findings;
use crate::place::Place;
use crate::ratchet::{self, OldItems};
use crate::work::Work;

/// A longer result of a `messageExpression` is not used.
const MAX_MESSAGE_BYTES: usize = 5 * 1024;
/// A rule may cost nothing by CEL's count, but not by the clock's.
const STEPS_PER_RULE: usize = 4;
const NO_FURTHER: &str = "no further validation rules will be run";

pub(crate) struct Evaluation<'a> {
    top: &'a FieldPath,
    work: &'a Work,
    errors: BoundedErrors,
    warnings: BoundedErrors,
}

/// A value on the way down.
struct Subject<'a> {
    schema: &'a Structural,
    new: &'a Value,
    old: Option<&'a Value>,
    place: Place<'a>,
    parent: Option<&'a Subject<'a>>,
    unchanged: OnceCell<bool>,
}

impl<'a> Subject<'a> {
    fn part(&'a self, schema: &'a Structural, new: &'a Value, old: Option<&'a Value>, place: Place<'a>) -> Self {
        Self {
            schema,
            new,
            old: old.filter(|old| !old.is_null()),
            place,
            parent: Some(self),
            unchanged: OnceCell::new(),
        }
    }

    /// What has no predecessor of its own, as an item of a plain list, is as old as what holds it.
    fn is_unchanged(&self) -> bool {
        *self.unchanged.get_or_init(|| match self.old {
            None => self.parent.is_some_and(Self::is_unchanged),
            old => !ratchet::is_type_field(&self.place) && ratchet::is_unchanged(self.schema, self.new, old),
        })
    }
}

impl<'a> Evaluation<'a> {
    pub(crate) fn new(top: &'a FieldPath, work: &'a Work) -> Self {
        Self { top, work, errors: BoundedErrors::default(), warnings: BoundedErrors::default() }
    }

    pub(crate) fn run(mut self, rules: &Rules, schema: &Structural, new: &Value, old: Option<&Value>) -> Findings {
        self.node(rules, &Subject { schema, new, old, place: Place::Top, parent: None, unchanged: OnceCell::new() });
        Findings { errors: self.errors.into_vec(), warnings: self.warnings.into_vec(), ..Findings::default() }
    }

    fn node(&mut self, rules: &Rules, subject: &Subject<'_>) {
        let Subject { schema, new, old, ref place, .. } = *subject;
        if let Some(shape) = rules.shape.as_ref().filter(|_| !new.is_null()) {
            for rule in &rules.own {
                if !self.work.has_budget() || !self.work.take(STEPS_PER_RULE) {
                    return;
                }
                if let Err(why) = self.rule(rule, shape, subject) {
                    self.errors.push_with(|| FieldError::invalid(&place.path(self.top), schema.kind.as_str(), why));
                }
            }
        }
        for (name, field) in new.as_object().into_iter().flatten() {
            let old = old.and_then(|old| old.get(name));
            if let Some((rules, of)) = rules.property(name).zip(schema.property(name)) {
                self.node(rules, &subject.part(of, field, old, Place::Field(place, name)));
            } else if let Some((rules, of)) = rules.element.as_ref().zip(schema.values()) {
                self.node(rules, &subject.part(of, field, old, Place::Key(place, name)));
            }
        }
        if let (Value::Array(items), Some(rules), Some(of)) = (new, &rules.element, &schema.items) {
            let old = OldItems::of(schema, old);
            for (index, item) in items.iter().enumerate() {
                self.node(rules, &subject.part(of, item, old.before(item), Place::Index(place, index)));
            }
        }
    }

    /// Fails if the rule comes to no verdict.
    fn rule(&mut self, rule: &Rule, shape: &Shape, subject: &Subject<'_>) -> Result<(), String> {
        let test = rule.test.as_ref().map_err(|why| format!("rule compile error: {why}"))?;
        let bindings = Bindings::new().with("self", quorate_cel::Value::typed(subject.new, shape));
        let mut bindings = match subject.old.map(|old| quorate_cel::Value::typed(old, shape)) {
            old if rule.optional_old => bindings.with("oldSelf", quorate_cel::Value::optional(old)),
            Some(old) => bindings.with("oldSelf", old),
            None if rule.is_transition => return Ok(()),
            None => bindings,
        };
        let name = if rule.message.is_empty() { test.source().trim() } else { &rule.message };
        let outcome = test.eval(&mut bindings);
        if !self.work.pay(outcome.cost) {
            return Err(format!("validation failed due to running out of cost budget, {NO_FURTHER}"));
        }
        if matches!(&outcome.value, Ok(verdict) if verdict.as_bool() == Some(true)) || !self.work.read(name.len()) {
            return Ok(());
        }
        outcome.value.map_err(|error| self.failure(&error, name))?;
        let computed = match &rule.message_expression {
            Some(Ok(program)) => self.message(program, &mut bindings)?,
            _ => None,
        };
        let plain = || if rule.message.is_empty() { format!("failed rule: {name}") } else { name.to_owned() };
        let is_excused = !rule.is_transition && self.work.ratchet(|| subject.is_unchanged());
        let list = if is_excused { &mut self.warnings } else { &mut self.errors };
        list.push_with(|| violation(rule, subject, self.top, computed.unwrap_or_else(plain)));
        Ok(())
    }

    fn failure(&self, error: &Error, rule: &str) -> String {
        const MISMATCH: &str = "call arguments did not match a supported operator, function or macro signature";
        match error.to_string() {
            text if matches!(error, Error::CostLimit) => {
                self.work.end_budget();
                format!("'{text}': {NO_FURTHER} due to call cost exceeds limit for rule: {rule}")
            }
            text if text.starts_with("no such overload") => format!("'{text}': {MISMATCH} for rule: {rule}"),
            text => format!("{text} evaluating rule: {rule}"),
        }
    }

    /// None unless it gives one line of text.
    fn message(&self, program: &Program, bindings: &mut Bindings<'_>) -> Result<Option<String>, String> {
        let outcome = program.eval(bindings);
        if !self.work.pay(outcome.cost) {
            return Err(format!("messageExpression evaluation failed due to running out of cost budget, {NO_FURTHER}"));
        }
        if matches!(outcome.value, Err(Error::CostLimit)) {
            self.work.end_budget();
            let source = quote(program.source());
            return Err(format!("{NO_FURTHER} due to call cost exceeds limit for messageExpression: {source}"));
        }
        let text = outcome.value.as_ref().ok().and_then(|value| value.as_str()).map(str::trim);
        Ok(text.filter(|text| (1..=MAX_MESSAGE_BYTES).contains(&text.len()) && !text.contains('\n')).map(str::to_owned))
    }
}

fn violation(rule: &Rule, subject: &Subject<'_>, top: &FieldPath, message: String) -> FieldError {
    let place = match rule.field.as_str() {
        "" => subject.place,
        field => Place::Field(&subject.place, field),
    };
    let scalar = (!matches!(subject.schema.kind, Kind::Object | Kind::Array)).then(|| subject.new.clone());
    let (value, detail) = match rule.reason {
        FieldErrorKind::Invalid => (scalar, message),
        FieldErrorKind::Duplicate => (scalar, String::new()),
        _ => (None, message),
    };
    FieldError { kind: rule.reason, path: place.path(top), value, detail }
}
