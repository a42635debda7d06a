//! PodGroups: protection while they have pods.

use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::scheduling::pod_group::FINALIZER;

use super::{AdmissionRequest, Operation};

pub(super) fn is_new(request: &AdmissionRequest<'_>) -> bool {
    request.operation == Operation::Create && request.is("scheduling.k8s.io", "podgroups")
}

#[expect(clippy::unnecessary_wraps, reason = "every plugin gives a verdict")]
pub(super) fn protect(group: &mut Object) -> Result<(), Status> {
    group.add_finalizer(FINALIZER);
    Ok(())
}
