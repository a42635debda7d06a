//! Whether an applied configuration fits the schema.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::{Map, Value};

use super::shape::{Items, Leaf, element_of};
use super::{PathElement, Shape, Steps};
use crate::codec::{MAX_DEPTH, MAX_FINDING_BYTES, MAX_STRICT_FINDINGS};
use crate::quote::clip;
use crate::schema;

/// What does not fit in a configuration: of each map only what was met before a field that the schema lacks, and of all no
/// more than [`MAX_STRICT_FINDINGS`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fault(Vec<String>);

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [one] => f.write_str(one),
            many => {
                f.write_str("errors:")?;
                many.iter().try_for_each(|one| write!(f, "\n  {one}"))
            }
        }
    }
}

/// An applied configuration has no field that the schema lacks, and no element of a list twice.
pub(super) fn check(config: &Value, shape: Shape<'_>) -> Result<(), Fault> {
    let mut checker = Checker::default();
    checker.value(config, shape, MAX_DEPTH);
    if checker.found.0.is_empty() { Ok(()) } else { Err(checker.found) }
}

#[derive(Default)]
struct Checker {
    path: Vec<PathElement>,
    found: Fault,
}

impl Checker {
    fn fault(&mut self, text: impl fmt::Display) {
        if self.found.0.len() < MAX_STRICT_FINDINGS {
            let colon = if self.path.is_empty() { "" } else { ": " };
            self.found.0.push(clip(format_args!("{}{colon}{text}", Steps(&self.path)), MAX_FINDING_BYTES));
        }
    }

    fn value(&mut self, value: &Value, shape: Shape<'_>, depth: usize) {
        let Some(depth) = depth.checked_sub(1) else { return self.fault("nested too deeply") };
        match shape {
            Shape::Leaf(leaf) => self.leaf(value, leaf, depth),
            Shape::List(list) => match value {
                Value::Null => {}
                Value::Array(items) => self.list(items, list, true, depth),
                other => self.fault(format_args!("expected list, got {}", shown(other))),
            },
            Shape::Message(_) | Shape::Map(_) | Shape::Custom(_) => match value {
                Value::Null => {}
                Value::Object(map) => self.map(map, shape, depth),
                other => self.fault(format_args!("expected map, got {}", shown(other))),
            },
            Shape::Deduced => {}
        }
    }

    /// Ends at the first field that the schema lacks, as upstream does.
    fn map(&mut self, map: &Map<String, Value>, shape: Shape<'_>, depth: usize) {
        for (name, value) in map {
            let child = shape.child(name);
            self.path.push(PathElement::field(name));
            match child {
                Some(child) => self.value(value, child, depth),
                None => self.fault("field not declared in schema"),
            }
            self.path.pop();
            if child.is_none() {
                return;
            }
        }
    }

    fn list(&mut self, items: &[Value], list: Items<'_>, told_apart: bool, depth: usize) {
        let mut seen: BTreeSet<PathElement> = BTreeSet::new();
        for (at, item) in items.iter().enumerate() {
            let element = if told_apart {
                match element_of(list, item) {
                    Ok(element) => element,
                    Err(why) => return self.fault(format_args!("element {at}: {why}")),
                }
            } else {
                PathElement::Index(i64::try_from(at).unwrap_or(i64::MAX))
            };
            if told_apart && seen.contains(&element) {
                self.fault(format_args!("duplicate entries for key {element}"));
            }
            self.path.push(element.clone());
            seen.insert(element);
            self.value(item, list.shape(), depth);
            self.path.pop();
        }
    }

    fn leaf(&mut self, value: &Value, leaf: Leaf<'_>, depth: usize) {
        match (leaf, value) {
            (_, Value::Null)
            | (Leaf::Anything, _)
            | (Leaf::Text, Value::String(_))
            | (Leaf::Number, Value::Number(_))
            | (Leaf::Bool, Value::Bool(_))
            | (Leaf::Scalar, Value::String(_) | Value::Number(_) | Value::Bool(_)) => {}
            (Leaf::Text, other) => self.fault(format_args!("expected string, got {}", go_syntax(other))),
            (Leaf::Number, other) => {
                self.fault(format_args!("expected numeric (int or float), got {}", go_type(other)));
            }
            (Leaf::Bool, other) => self.fault(format_args!("expected boolean, got {}", shown(other))),
            (Leaf::Scalar, other) => self.fault(format_args!("expected any scalar, got {}", shown(other))),
            (Leaf::Custom(node), Value::Array(items)) if node.is_list() => {
                self.list(items, Items::Custom(node), false, depth);
            }
            (Leaf::Custom(node), other) if node.is_list() => self.value(other, Shape::List(Items::Custom(node)), depth),
            (Leaf::Custom(node), other) => self.value(other, Shape::Custom(node), depth + 1),
            (Leaf::Struct(of), Value::Object(map)) => self.map(map, Shape::Message(of), depth),
            (Leaf::Struct(_), other) => self.fault(format_args!("expected map, got {}", shown(other))),
            (Leaf::Many(field), Value::Array(items)) if field.shape == schema::Shape::List => {
                self.list(items, Items::Field(field), false, depth);
            }
            (Leaf::Many(field), Value::Object(map)) if field.shape == schema::Shape::Map => {
                self.map(map, Shape::Map(field), depth);
            }
            (Leaf::Many(field), other) => {
                let expected = if field.shape == schema::Shape::List { "list" } else { "map" };
                self.fault(format_args!("expected {expected}, got {}", shown(other)));
            }
        }
    }
}

/// As Go prints a wrapped value.
fn shown(value: &Value) -> String {
    format!("&{{{}}}", crate::patch::go_text(value))
}

fn go_syntax(value: &Value) -> String {
    format!("&value.valueUnstructured{{Value:{value}}}")
}

fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}
