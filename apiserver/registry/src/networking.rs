//! The kinds of the networking group.

pub(crate) mod addresses;
pub(crate) mod ingress;
pub(crate) mod ingress_class;
pub(crate) mod network_policy;

use k8s_openapi::api::networking::v1;

use crate::declared::Check::{self, Each, Has, Immutable, Required};
use crate::declared::Fields;
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::IngressClass>(&ingress_class::STRATEGY).declared(INGRESS_CLASS_RULES),
    Kind::of::<v1::Ingress>(&ingress::STRATEGY),
    Kind::of::<v1::IPAddress>(&addresses::IP_ADDRESS).declared(IP_ADDRESS_RULES),
    Kind::of::<v1::NetworkPolicy>(&network_policy::STRATEGY).declared(NETWORK_POLICY_RULES),
    Kind::of::<v1::ServiceCIDR>(&addresses::SERVICE_CIDR),
];

const INGRESS_CLASS_RULES: Fields = &[("spec", &[Has(&[("parameters", &[Has(PARAMETERS)])])])];
const IP_ADDRESS_RULES: Fields = &[("spec", &[Has(&[("parentRef", &[Required, Immutable, Has(PARENT)])])])];
const NETWORK_POLICY_RULES: Fields = &[("spec", &[Has(NETWORK_POLICY)])];
const PARENT: Fields = &[("resource", &[Required]), ("name", &[Required])];
const PARAMETERS: Fields = &[("kind", &[Required]), ("name", &[Required])];
const PEERS: &[Check] = &[Each(&[("ipBlock", &[Has(&[("cidr", &[Required])])])])];
const NETWORK_POLICY: Fields = &[("ingress", &[Each(&[("from", PEERS)])]), ("egress", &[Each(&[("to", PEERS)])])];
