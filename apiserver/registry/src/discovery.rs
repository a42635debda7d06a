//! The kinds of the discovery group.

pub(crate) mod endpoint_slice;

use k8s_openapi::api::discovery::v1;

use crate::declared::Check::{Each, Immutable, MaxItems, OneOf, Required};
use crate::declared::Fields;
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[Kind::of::<v1::EndpointSlice>(&endpoint_slice::STRATEGY).declared(ENDPOINT_SLICE)];

const ENDPOINT_SLICE: Fields = &[
    ("addressType", &[Required, Immutable, OneOf(&["FQDN", "IPv4", "IPv6"])]),
    ("endpoints", &[Each(&[("addresses", &[Required, MaxItems(100)])])]),
];
