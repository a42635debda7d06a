//! Where a walk is. Only a message turns that into text, so a valid object costs no allocation.

use quorate_api::field::FieldPath;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Place<'a> {
    Top,
    Field(&'a Place<'a>, &'a str),
    /// Of a map.
    Key(&'a Place<'a>, &'a str),
    Index(&'a Place<'a>, usize),
}

impl Place<'_> {
    /// `spec.sizes[small]`, below `top`.
    pub(crate) fn path(&self, top: &FieldPath) -> FieldPath {
        let path = self.below(top);
        if path.as_str().is_empty() { FieldPath::new("<nil>") } else { path }
    }

    fn below(&self, top: &FieldPath) -> FieldPath {
        match self {
            Self::Top => top.clone(),
            Self::Field(parent, name) => parent.below(top).child(name),
            Self::Key(parent, key) => parent.below(top).key(key),
            Self::Index(parent, index) => parent.below(top).index(*index),
        }
    }

    /// `spec.sizes.small`, as messages about keywords have it.
    pub(crate) fn dotted(&self) -> String {
        match self {
            Self::Top => String::new(),
            Self::Field(Self::Top, name) => (*name).to_owned(),
            Self::Field(parent, name) | Self::Key(parent, name) => parent.dotted() + "." + name,
            Self::Index(parent, index) => format!("{}[{index}]", parent.dotted()),
        }
    }
}
