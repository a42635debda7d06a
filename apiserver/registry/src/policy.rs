//! The kinds of the policy group.

pub(crate) mod pod_disruption_budget;

use k8s_openapi::api::policy::v1;

use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[Kind::of::<v1::PodDisruptionBudget>(&pod_disruption_budget::STRATEGY)];
