//! Deletes finished Jobs, with their pods, once `ttlSecondsAfterFinished` has passed.

use quorate_api::name::ObjectKey;

use crate::builtin::look_again_at;
use crate::control_loop::{Pass, Pure};
use crate::informer::Change;
use crate::kind::Kind;
use crate::objects::Projected;
use crate::objects::batch::Job;
use crate::plan::{Action, Delete, Plan, Propagation};

pub(crate) fn controller() -> Pure {
    Pure {
        name: "ttl_jobs_to_delete",
        kind: Kind::Job,
        account: "ttl-after-finished-controller",
        component: "ttl-after-finished-controller",
        wakes: |_cache, change| match change {
            Change::Job(delta) if delta.new.as_deref().and_then(expiry).is_some() => vec![delta.key.clone()],
            _ => Vec::new(),
        },
        plan,
    }
}

/// In Unix seconds.
fn expiry(job: &Job) -> Option<i64> {
    let ttl = job.spec.ttl_seconds_after_finished.filter(|_| !job.is_deleting())?;
    Some(job.finished_at()?.as_second().saturating_add(ttl))
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let mut plan = Plan::nothing();
    let Some(job) = pass.cache.jobs.get(key) else { return plan };
    let skipped = job.finished_at().map_or(0, |finished| pass.grace.skipped_seconds(finished));
    match expiry(&job).map(|second| second.saturating_add(skipped)) {
        Some(second) if second > pass.now.as_second() => look_again_at(&mut plan, second, pass.now),
        Some(_) => plan.actions.push(Action::Delete(Delete {
            // The TTL may have been extended since the Job was observed.
            resource_version: Some(job.resource_version().to_owned()),
            propagation: Some(Propagation::Foreground),
            ..Delete::of(super::target(Kind::Job, &*job), Some(job.uid().to_owned()))
        })),
        None => {}
    }
    plan
}
