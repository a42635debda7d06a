//! The kinds of the coordination group.

pub(crate) mod lease;

use k8s_openapi::api::coordination::v1;

use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] =
    &[Kind::of::<v1::Lease>(&lease::STRATEGY).gated(&["spec/preferredHolder", "spec/strategy"])];
