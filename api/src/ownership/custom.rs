//! The shapes of a custom resource, from its structural schema.

use serde_json::Value;

use super::Shape;
use super::shape::{Items, Leaf};
use crate::schema;
use crate::structural::{Additional, Kind, Merge, OBJECT_META, RESOURCE_FIELDS, Structural};

/// A node of the schema, with what follows from its place.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    schema: &'a Structural,
    /// It or a node above it preserves unknown fields. Unlike pruning, ownership hands that down.
    is_open: bool,
    is_resource: bool,
}

impl<'a> Shape<'a> {
    pub fn of_custom(schema: &'a Structural) -> Self {
        Self::Custom(Node { schema, is_open: schema.preserves_unknown, is_resource: true })
    }
}

impl<'a> Node<'a> {
    pub(super) fn is_list(self) -> bool {
        self.schema.kind == Kind::Array
    }

    pub(super) fn names(self, name: &str) -> bool {
        self.schema.property(name).is_some() || (self.is_resource && RESOURCE_FIELDS.contains(&name))
    }

    pub(super) fn child(self, name: &str) -> Option<Shape<'a>> {
        match (name, self.schema.child(name)) {
            ("apiVersion" | "kind", _) if self.is_resource => Some(Shape::Leaf(Leaf::Text)),
            ("metadata", _) if self.is_resource => schema::named(OBJECT_META).map(Shape::Message),
            (_, Some(child)) => Some(self.below(child)),
            (_, None) => match self.schema.additional {
                Additional::Allowed(allowed) => allowed,
                _ => self.is_open || (self.schema.properties.is_empty() && !self.is_resource),
            }
            .then_some(Shape::Deduced),
        }
    }

    pub(super) fn element(self) -> Shape<'a> {
        self.schema.items.as_deref().map_or(Shape::Leaf(Leaf::Anything), |items| self.below(items))
    }

    pub(super) fn keys(self) -> &'a [Box<str>] {
        match &self.schema.merge {
            Merge::Map(keys) => keys,
            Merge::Unset | Merge::Atomic | Merge::Set => &[],
        }
    }

    pub(super) fn default_of(self, key: &str) -> Option<Value> {
        self.schema.items.as_ref()?.property(key)?.default.as_deref().cloned()
    }

    fn below(self, schema: &'a Structural) -> Shape<'a> {
        let node = Self { schema, is_open: self.is_open || schema.preserves_unknown, is_resource: schema.embedded };
        let format = schema.limits.as_ref().map_or("", |limits| &limits.format);
        match (schema.kind, &schema.merge) {
            (Kind::Array, Merge::Set | Merge::Map(_)) => Shape::List(Items::Custom(node)),
            (Kind::Array, _) | (Kind::Object, Merge::Atomic) => Shape::Leaf(Leaf::Custom(node)),
            (Kind::Object, _) => Shape::Custom(node),
            (Kind::Any, _) => Shape::Deduced,
            (Kind::String, _) if matches!(format, "" | "byte") => Shape::Leaf(Leaf::Text),
            (Kind::String, _) => Shape::Leaf(Leaf::Scalar),
            (Kind::Integer | Kind::Number, _) => Shape::Leaf(Leaf::Number),
            (Kind::Boolean, _) => Shape::Leaf(Leaf::Bool),
        }
    }
}
