//! PodGroups: protection while they have pods, and the feature level from which they can be used.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::scheduling::pod_group::{FINALIZER, FROM_LEVEL};

use super::{AdmissionRequest, Operation};

pub(super) fn is_new(request: &AdmissionRequest<'_>) -> bool {
    request.operation == Operation::Create && request.is("scheduling.k8s.io", "podgroups")
}

#[expect(clippy::unnecessary_wraps, reason = "every plugin gives a verdict")]
pub(super) fn protect(group: &mut Object) -> Result<(), Status> {
    group.add_finalizer(FINALIZER);
    Ok(())
}

/// The scheduler of an older member would bind a gang's pods one by one.
pub(super) fn check_level(request: &AdmissionRequest<'_>, object: &Object) -> Result<(), Status> {
    let is_member = request.operation == Operation::Create && object.get("/spec/schedulingGroup").is_some();
    if !(is_new(request) || is_member && request.is("", "pods")) {
        return Ok(());
    }
    match request.storage().store().feature_level() {
        FROM_LEVEL.. => Ok(()),
        level => Err(quorate_apiserver_storage::unavailable(&format!(
            "PodGroups need feature level {FROM_LEVEL}, and the cluster is at {level}: upgrade every member"
        ))),
    }
}
