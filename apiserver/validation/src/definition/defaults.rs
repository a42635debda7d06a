//! A default must be a value that a client could have sent.

use quorate_api::field::{BoundedErrors, FieldError, FieldPath, aggregate};
use quorate_api::structural::{Malformed, Structural};
use serde_json::{Value, json};

use crate::pattern::Patterns;
use crate::place::Place;
use crate::rules::{Evaluation, Rules};
use crate::work::Work;
use crate::{keywords, structure};

pub(super) fn check(source: &Value, rules: Option<&Rules>, path: &FieldPath) -> Vec<FieldError> {
    let schema = Structural { embedded: true, ..Structural::read(source) };
    let mut review = Review { patterns: Patterns::of(&schema), ..Review::default() };
    review.node(&schema, rules, path, None);
    review.errors.extend(review.work.complaint(path));
    review.errors.into_vec()
}

#[derive(Default)]
struct Review {
    patterns: Patterns,
    work: Work,
    errors: BoundedErrors,
}

impl Review {
    /// `within` is where the node stands in a resource, if that is its type or metadata.
    fn node(&mut self, node: &Structural, rules: Option<&Rules>, path: &FieldPath, within: Option<Place<'_>>) {
        if let Some(default) = &node.default {
            let path = path.child("default");
            let mut errors = match &within {
                Some(place) => as_metadata(default, place, &path).into_iter().collect(),
                None => self.as_content(node, default, &path),
            };
            if errors.is_empty() {
                errors = keywords::check(node, default, None, &path, &self.patterns, &self.work);
            }
            // It must do when it is kept by an update, and when it is created.
            for old in [Some(&**default), None] {
                if let Some(rules) = rules.filter(|_| errors.is_empty()) {
                    let found = Evaluation::new(&path, &self.work).run(rules, node, default, old);
                    errors = [found.warnings, found.errors].concat();
                }
            }
            self.errors.extend(errors);
        }
        if !node.holds_defaults {
            return;
        }
        if let Some(items) = &node.items {
            let within = within.as_ref().map(|list| Place::Index(list, 0));
            self.node(items, rules.and_then(|rules| rules.element.as_deref()), &path.child("items"), within);
        }
        for (name, property) in &node.properties {
            let is_meta = node.embedded && matches!(&**name, "apiVersion" | "kind" | "metadata");
            let within = is_meta.then_some(&Place::Top).or(within.as_ref()).map(|parent| Place::Field(parent, name));
            self.node(property, rules.and_then(|it| it.property(name)), &path.child("properties").key(name), within);
        }
    }

    fn as_content(&mut self, node: &Structural, default: &Value, path: &FieldPath) -> Vec<FieldError> {
        let mut pruned = default.clone();
        if !node.prune(&mut pruned, node.embedded).is_empty() {
            self.errors.push_with(|| FieldError::invalid(path, default.clone(), "must not have unknown fields"));
        }
        match node.coerce_embedded(&mut pruned, node.embedded, Malformed::Refuse) {
            Ok(_) => structure::embedded_resources(node, &pruned, path),
            Err(error) => vec![FieldError { path: path.child(error.path.as_str()), ..error }],
        }
    }
}

fn as_metadata(default: &Value, place: &Place<'_>, path: &FieldPath) -> Option<FieldError> {
    let mut resource = wrapped(default.clone(), place);
    for (name, any) in [("apiVersion", "v1"), ("kind", "Any")] {
        resource.as_object_mut()?.entry(name).or_insert(any.into());
    }
    let why = match Structural::default().coerce_embedded(&mut resource, true, Malformed::Refuse) {
        Ok(_) => aggregate(&structure::resource(&resource))?,
        Err(error) => error.to_string(),
    };
    Some(FieldError::invalid(path, default.clone(), format!("must result in valid metadata: {why}")))
}

/// The least that has `value` at `place`.
fn wrapped(value: Value, place: &Place<'_>) -> Value {
    match *place {
        Place::Top => value,
        Place::Field(parent, name) | Place::Key(parent, name) => wrapped(json!({name: value}), parent),
        Place::Index(parent, _) => wrapped(json!([value]), parent),
    }
}
