//! The kinds of the autoscaling group.

pub(crate) mod horizontal_pod_autoscaler;
mod rules;
mod v1;
pub(super) mod v2beta1;
