//! The kinds of the node group.

pub(crate) mod runtime_class;

use k8s_openapi::api::node::v1;

use crate::declared::Check::{Immutable, Is, Required};
use crate::declared::Fields;
use crate::declared::formats::short_name;
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] =
    &[Kind::of::<v1::RuntimeClass>(&runtime_class::STRATEGY).declared(RUNTIME_CLASS_RULES)];

const RUNTIME_CLASS_RULES: Fields = &[("handler", &[Immutable, Required, Is(short_name)])];
