//! The kinds of the batch group.

pub(crate) mod cron_job;
pub(crate) mod job;
mod schedule;

use k8s_openapi::api::batch::v1;

use crate::declared::Check::{Has, Required};
use crate::declared::Fields;
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::CronJob>(&cron_job::STRATEGY)
        .pod_spec("spec/jobTemplate/spec/template/spec")
        .declared(CRON_JOB_RULES)
        .gated(&["spec/jobTemplate/spec/scheduling"]),
    Kind::of::<v1::Job>(&job::STRATEGY).pod_spec("spec/template/spec").gated(&["spec/scheduling"]),
];

const CRON_JOB_RULES: Fields = &[("spec", &[Has(&[("schedule", &[Required])])])];
