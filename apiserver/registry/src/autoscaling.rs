//! The kinds of the autoscaling group.

pub(crate) mod horizontal_pod_autoscaler;
mod rules;
mod v1;
pub(super) mod v2beta1;

use k8s_openapi::api::autoscaling::v2;

use crate::declared::Check::{Has, Minimum, Required};
use crate::declared::Fields;
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[Kind::of::<v2::HorizontalPodAutoscaler>(&horizontal_pod_autoscaler::STRATEGY)
    .declared(HORIZONTAL_POD_AUTOSCALER_RULES)];

const HORIZONTAL_POD_AUTOSCALER_RULES: Fields = &[("spec", &[Has(AUTOSCALER)])];
const AUTOSCALER: Fields = &[("minReplicas", &[Minimum(0)]), ("maxReplicas", &[Required, Minimum(1)])];
