//! Removes the tracking finalizer from pods that no Job will count: theirs is gone, has finished, or has released them.

use std::time::Duration;

use quorate_api::name::ObjectKey;

use super::{ACCOUNT, finalizer_removal, pods};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{Pod, Projected};
use crate::plan::{Action, Plan, Target};

/// How long to wait for a Job that the API has and the cache lacks.
const RECHECK: Duration = Duration::from_secs(5);

/// Keys are pods.
pub(crate) fn controller() -> Pure {
    Pure { name: "job_orphan_pod", kind: Kind::Pod, account: ACCOUNT, component: ACCOUNT, wakes, plan }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    let candidates = match change {
        Change::Pod(delta) => delta.new.iter().cloned().collect(),
        Change::Job(delta) => {
            let runs = |uid: &str| delta.new.as_ref().is_some_and(|new| new.uid() == uid && !new.is_finished());
            let ended = delta.old.as_ref().filter(|old| !runs(old.uid()));
            ended.map_or_default(|old| cache.pods.controlled_by(old.namespace(), old.uid()))
        }
        _ => Vec::new(),
    };
    candidates.iter().filter(|pod| is_orphan(cache, pod)).map(|pod| pod.key()).collect()
}

fn is_orphan(cache: &Cache, pod: &Pod) -> bool {
    pods::is_tracked(pod)
        && pod.controller().is_none_or(|owner| {
            let job = cache.jobs.find(pod.namespace(), &owner.name).filter(|job| job.uid() == owner.uid);
            (owner.api_version.as_str(), owner.kind.as_str()) == ("batch/v1", "Job")
                && job.is_none_or(|job| job.is_finished() && !job.is_managed_externally())
        })
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let Some(pod) = pass.cache.pods.get(key).filter(|pod| is_orphan(&pass.cache, pod)) else { return Plan::nothing() };
    let mut plan = Plan::nothing();
    if let Some(owner) = pod.controller().filter(|owner| pass.cache.jobs.find(pod.namespace(), &owner.name).is_none()) {
        let target = Target::namespaced(Kind::Job.resource(), pod.namespace(), &owner.name);
        plan = Plan { actions: vec![Action::ConfirmAbsent { target }], ..Plan::waiting(RECHECK) };
    }
    // A Job that adopts the pod in the meantime relies on the finalizer.
    plan.actions.push(finalizer_removal(&pod, Some(pod.resource_version())));
    plan
}
