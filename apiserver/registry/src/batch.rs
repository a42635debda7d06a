//! The kinds of the batch group.

pub(crate) mod cron_job;
pub(crate) mod job;
mod schedule;

use k8s_openapi::api::batch::v1;

use crate::declared::Check::{Has, Required};
use crate::declared::Fields;
use crate::kinds::Kind;
use crate::scheduling::declared::JOB_SCHEDULING;

pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<v1::CronJob>(&cron_job::STRATEGY)
        .pod_spec("spec/jobTemplate/spec/template/spec")
        .declared(CRON_JOB_RULES)
        .gated(&["spec/jobTemplate/spec/scheduling/resourceClaims"]),
    Kind::of::<v1::Job>(&job::STRATEGY)
        .pod_spec("spec/template/spec")
        .declared(JOB_RULES)
        .gated(&["spec/scheduling/resourceClaims"]),
];

const JOB_RULES: Fields = &[("spec", &[Has(&[("scheduling", &[Has(JOB_SCHEDULING)])])])];
const CRON_JOB_RULES: Fields = &[("spec", &[Has(&[("schedule", &[Required]), ("jobTemplate", &[Has(JOB_RULES)])])])];
