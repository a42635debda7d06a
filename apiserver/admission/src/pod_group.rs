//! PodGroups: protection while they have pods, and the feature level from which they can be used.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::scheduling::pod_group::{FINALIZER, FROM_LEVEL};

use super::{AdmissionRequest, Operation};

/// From this feature level, Jobs make PodGroups and the scheduler keeps a group in one domain.
const FOLLOW_JOBS_FROM_LEVEL: u32 = 8;

pub(super) fn is_new(request: &AdmissionRequest<'_>) -> bool {
    request.operation == Operation::Create && request.is("scheduling.k8s.io", "podgroups")
}

#[expect(clippy::unnecessary_wraps, reason = "every plugin gives a verdict")]
pub(super) fn protect(group: &mut Object) -> Result<(), Status> {
    group.add_finalizer(FINALIZER);
    Ok(())
}

/// The scheduler of an older member would bind a gang's pods one by one, or across domains; its Job controller would make no group.
pub(super) fn check_level(request: &AdmissionRequest<'_>, object: &Object) -> Result<(), Status> {
    let (creates, has) = (request.operation == Operation::Create, |field: &str| object.get(field).is_some());
    let (what, needed) = if is_new(request) && has("/spec/schedulingConstraints") {
        ("The topology constraints of PodGroups", FOLLOW_JOBS_FROM_LEVEL)
    } else if (creates && request.is("batch", "jobs") && has("/spec/scheduling"))
        || (request.is("batch", "cronjobs") && has("/spec/jobTemplate/spec/scheduling"))
    {
        ("Jobs with spec.scheduling", FOLLOW_JOBS_FROM_LEVEL)
    } else if is_new(request) || (creates && request.is("", "pods") && has("/spec/schedulingGroup")) {
        ("PodGroups", FROM_LEVEL)
    } else {
        return Ok(());
    };
    match request.storage().store().feature_level() {
        level if level >= needed => Ok(()),
        level => Err(quorate_apiserver_storage::unavailable(&format!(
            "{what} need feature level {needed}, and the cluster is at {level}: upgrade every member"
        ))),
    }
}
