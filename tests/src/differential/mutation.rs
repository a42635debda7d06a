//! Single changes to a valid object, derived from its schema: each field absent, at its boundaries, malformed, repeated,
//! and as other seeds have it. Root metadata is left to `generate/verbs.rs`.

mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_api::schema::{Field, Shape, Type};
use serde_json::{Value, json};

/// How many of the values that seeds give a field are tried in other seeds: all of an enumeration, few of anything else.
const MAX_BORROWED_WORDS: usize = 8;
const MAX_BORROWED_VALUES: usize = 2;
/// Pods cover the pod spec; workloads have rules of their own for these fields.
const MUTATED_IN_TEMPLATES: [&str; 4] = ["activeDeadlineSeconds", "containers", "ephemeralContainers", "restartPolicy"];

/// One field, set or removed.
#[derive(Debug)]
pub(super) struct Mutation {
    /// A JSON pointer to the message that has the field.
    parent: String,
    field: String,
    value: Option<Value>,
    /// Most malformed values meet the same rule in an update as in a create, so only some are sent as both.
    pub(super) is_also_update: bool,
}

/// A field of a message in an object, set or not.
struct Place<'a> {
    parent: &'a str,
    /// The name of the field that holds the message: a type's rules depend on where it is used.
    holder: &'static str,
    message: &'static Type,
    field: &'static Field,
    value: Option<&'a Value>,
}

/// Remembers what it has tried, so that a field that many seeds have is mutated once.
pub(super) struct Mutator {
    /// By type and field.
    borrowed: BTreeMap<(&'static str, &'static str), Vec<Value>>,
    tried: BTreeSet<String>,
}

impl Mutator {
    pub(super) fn new<'a>(seeds: impl IntoIterator<Item = (&'static Type, &'a Value)>) -> Self {
        let mut borrowed: BTreeMap<_, Vec<Value>> = BTreeMap::new();
        for (schema, object) in seeds {
            walk(schema, object, "", "", &mut |place| {
                let Some(value) = place.value else { return };
                let known = borrowed.entry((place.message.name, place.field.name)).or_default();
                let bound = if is_word(value) { MAX_BORROWED_WORDS } else { MAX_BORROWED_VALUES };
                if known.len() < bound && !known.contains(value) {
                    known.push(value.clone());
                }
            });
        }
        Self { borrowed, tried: BTreeSet::new() }
    }

    pub(super) fn mutations(&mut self, schema: &'static Type, object: &Value) -> Vec<Mutation> {
        let mut mutations = Vec::new();
        walk(schema, object, "", "", &mut |place| {
            let changes = self.changes(place).into_iter().filter(|(value, _)| value.as_ref() != place.value);
            mutations.extend(changes.map(|(value, is_also_update)| Mutation {
                parent: place.parent.to_owned(),
                field: place.field.name.to_owned(),
                value,
                is_also_update,
            }));
        });
        mutations
    }

    /// For a custom object: each field absent and of each other type, and an unknown one in each object.
    pub(super) fn untyped(&mut self, object: &Value) -> Vec<Mutation> {
        let others = [Value::Null, json!(""), json!(-1), json!(1.5), json!({}), json!([]), json!([null])];
        let (mut mutations, mut left) = (Vec::new(), vec![(String::new(), object)]);
        while let Some((parent, value)) = left.pop() {
            left.extend(value.get(0).map(|first| (format!("{parent}/0"), first)));
            let Some(fields) = value.as_object() else { continue };
            let mut changes = vec![("unknown", Some(json!({"a": 1})))];
            for (name, value) in fields.iter().filter(|(name, _)| !parent.is_empty() || *name != "metadata") {
                left.push((format!("{parent}/{name}"), value));
                changes.extend(others.iter().cloned().map(Some).chain([None]).map(|other| (name.as_str(), other)));
            }
            mutations.extend(changes.into_iter().map(|(field, value)| Mutation {
                parent: parent.clone(),
                field: field.to_owned(),
                is_also_update: value.is_some(),
                value,
            }));
        }
        mutations.retain(|mutation| self.tried.insert(mutation.to_string()));
        mutations
    }

    fn changes(&mut self, place: &Place) -> Vec<(Option<Value>, bool)> {
        let Place { holder, message, field, .. } = *place;
        let is_status = place.parent.starts_with("/status");
        let mut is_new =
            |how: &str| self.tried.insert(format!("{is_status} {holder} {message:?} {} {how}", field.name));
        let borrowed = self.borrowed.get(&(message.name, field.name)).map_or(&[][..], Vec::as_slice);
        let Some(value) = place.value else {
            let value = borrowed.first().cloned().unwrap_or_else(|| values::sample(field));
            return if is_new("unset") { vec![(Some(value), true)] } else { Vec::new() };
        };
        let others = borrowed.iter().filter(|other| *other != value).map(|other| (Some(other.clone()), true));
        let mut changes = Vec::new();
        // An enumeration decides what its siblings may be, so each of its values is a new situation.
        if is_word(value) && borrowed.contains(value) && is_new(&value.to_string()) {
            changes.extend(others.clone());
        }
        if is_new("set") {
            if changes.is_empty() {
                changes.extend(others.take(1));
            }
            if changes.is_empty() {
                changes.extend(values::neighbour(field, value).map(|other| (Some(other), true)));
            }
            changes.push((None, true));
            changes.extend(values::hostile(field, value).into_iter().enumerate().map(|(at, bad)| (Some(bad), at == 0)));
        }
        changes
    }
}

/// Looks like the value of an enumeration.
fn is_word(value: &Value) -> bool {
    let is_word = |text: &str| text.starts_with(char::is_uppercase) && text.chars().all(char::is_alphanumeric);
    value.as_str().is_some_and(is_word)
}

fn walk(message: &'static Type, object: &Value, parent: &str, holder: &'static str, visit: &mut dyn FnMut(&Place)) {
    let is_template = message.short_name() == "PodSpec" && parent != "/spec";
    let is_metadata = message.short_name() == "ObjectMeta";
    for field in &message.fields {
        let is_left_out = (parent.is_empty() && field.name == "metadata")
            || (is_template && !MUTATED_IN_TEMPLATES.contains(&field.name))
            || (is_metadata && !["annotations", "labels", "name"].contains(&field.name));
        if is_left_out || !object.is_object() {
            continue;
        }
        let value = object.get(field.name);
        visit(&Place { parent, holder, message, field, value });
        let (Some(inner), Some(value), false) = (field.message(), value, is_template) else { continue };
        let pointer = format!("{parent}/{}", field.name);
        match (field.shape, value) {
            (Shape::List, Value::Array(elements)) => {
                for (at, element) in elements.iter().enumerate() {
                    walk(inner, element, &format!("{pointer}/{at}"), field.name, visit);
                }
            }
            (Shape::Map, Value::Object(entries)) => {
                for (key, entry) in entries {
                    walk(inner, entry, &super::difference::below(&pointer, key), field.name, visit);
                }
            }
            _ => walk(inner, value, &pointer, field.name, visit),
        }
    }
}

impl Mutation {
    fn pointer(&self) -> String {
        format!("{}/{}", self.parent, self.field)
    }

    pub(super) fn is_of_status(&self) -> bool {
        self.pointer().split('/').nth(1) == Some("status")
    }

    pub(super) fn applied_to(&self, object: &Value) -> Value {
        let mut object = object.clone();
        if let Some(Value::Object(parent)) = object.pointer_mut(&self.parent) {
            match &self.value {
                Some(value) => parent.insert(self.field.clone(), value.clone()),
                None => parent.remove(&self.field),
            };
        }
        object
    }

    /// The same change as a JSON patch. `null` removes, and unlike `remove` does so where a zero was not stored, too.
    pub(super) fn patch(&self) -> Value {
        json!([{"op": "add", "path": self.pointer(), "value": self.value}])
    }
}

impl fmt::Display for Mutation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.pointer()[1..].replace('/', ".");
        match &self.value {
            Some(value) => write!(formatter, "{path} = {value}"),
            None => write!(formatter, "{path} absent"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_mutated_in_the_first_seed_that_has_it() {
        let schema = quorate_api::schema::named("io.k8s.api.autoscaling.v1.ScaleSpec").unwrap();
        let seeds = [json!({}), json!({"replicas": 3}), json!({"replicas": 5})];
        let mut mutator = Mutator::new(seeds.iter().map(|seed| (schema, seed)));
        let mutated = seeds.each_ref().map(|seed| {
            mutator.mutations(schema, seed).iter().map(|mutation| mutation.applied_to(seed)).collect::<Value>()
        });
        let second = json!([{"replicas": 5}, {}, {"replicas": -1}, {"replicas": 0}, {"replicas": i32::MAX}]);
        assert_eq!(mutated, [json!([{"replicas": 3}]), second, json!([])]);
    }
}
