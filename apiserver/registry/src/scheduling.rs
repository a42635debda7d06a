//! The kinds of the scheduling group.

pub(crate) mod declared;
pub mod pod_group;
pub(crate) mod priority_class;

use k8s_openapi::api::scheduling::{v1, v1beta1};

use crate::declared::Check::Has;
use crate::declared::Fields;
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1beta1::PodGroup>(&pod_group::POD_GROUP).declared(POD_GROUP_RULES).gated(&[
        "spec/parentCompositePodGroupName|preemptionPolicy",
        "spec/resourceClaims",
        "status/resourceClaimStatuses",
    ]),
    Kind::of::<v1::PriorityClass>(&priority_class::STRATEGY),
    Kind::of::<v1beta1::Workload>(&pod_group::WORKLOAD)
        .declared(WORKLOAD_RULES)
        .gated(&["spec/compositePodGroupTemplates", "spec/podGroupTemplates/*/preemptionPolicy|resourceClaims"]),
];

const POD_GROUP_RULES: Fields = &[("spec", &[Has(declared::POD_GROUP)])];
const WORKLOAD_RULES: Fields = &[("spec", &[Has(declared::WORKLOAD)])];
