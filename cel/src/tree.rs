//! A checked expression: names are resolved, macros are loops, and every node has its type.

use std::sync::Arc;

use crate::library::Overload;
use crate::pattern::Pattern;
use crate::{Type, Value};

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) kind: Kind,
    pub(crate) ty: Type,
    /// Its offset in the text.
    pub(crate) at: usize,
}

#[derive(Debug)]
pub(crate) enum Kind {
    Literal(Value<'static>),
    /// Computed once, from literals. Estimates go by what was written.
    Folded(Value<'static>, Box<Node>),
    Global(Box<str>),
    /// A variable of a loop, counted from the outermost.
    Local(usize),
    Select(Box<Node>, Box<str>, Access),
    Index(Box<[Node; 2]>, Access),
    /// `||` is decided by `true`, `&&` by `false`.
    Logic {
        decisive: bool,
        sides: Box<[Node; 2]>,
    },
    Choice(Box<[Node; 3]>),
    /// `or`, and `orValue`, which unwraps.
    Fallback {
        unwraps: bool,
        sides: Box<[Node; 2]>,
    },
    Call(Box<Call>),
    List(Vec<Item>),
    /// With the name of its type, an object.
    Map(Option<Arc<str>>, Vec<(Node, Item)>),
    Loop(Box<Loop>),
    /// The second node sees the value of the first as a local.
    Bind(Binding, Box<[Node; 2]>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Access {
    Required,
    Optional,
    Presence,
}

#[derive(Debug)]
pub(crate) struct Call {
    /// Those that the types allow; the values choose among them. Never empty.
    pub(crate) overloads: Vec<&'static Overload>,
    /// The receiver is the first.
    pub(crate) arguments: Vec<Node>,
    pub(crate) pattern: Option<Pattern>,
}

#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) value: Node,
    pub(crate) optional: bool,
}

#[derive(Debug)]
pub(crate) struct Loop {
    pub(crate) gather: Gather,
    pub(crate) range: Node,
    /// Whether it names index or key, and value.
    pub(crate) pairs: bool,
    pub(crate) filter: Option<Node>,
    pub(crate) body: Node,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Gather {
    All,
    Exists,
    ExistsOne,
    List,
    Map,
    Entries,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Binding {
    Plain,
    OptionalMap,
    OptionalFlatMap,
}

impl Gather {
    /// What a round costs beside the body: upstream pays for the accumulator that its macros expand to.
    pub(crate) fn round_cost(self) -> u64 {
        match self {
            Self::ExistsOne | Self::Entries => 2,
            Self::All | Self::Map => 3,
            Self::Exists => 4,
            Self::List => 12,
        }
    }

    pub(crate) fn result_cost(self) -> u64 {
        if self == Self::ExistsOne { 2 } else { 1 }
    }
}

impl Node {
    pub(crate) fn constant(&self) -> Option<&Value<'static>> {
        match &self.kind {
            Kind::Literal(value) | Kind::Folded(value, _) => Some(value),
            _ => None,
        }
    }

    pub(crate) fn written(&self) -> &Kind {
        match &self.kind {
            Kind::Folded(_, node) => &node.kind,
            kind => kind,
        }
    }
}
