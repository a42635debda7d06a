//! Namespaces that the cluster cannot do without are not deleted. That nothing is created in a namespace that ends or
//! does not exist is a condition of the create's own transaction, see [`quorate_apiserver_storage::namespaces`].

use quorate_api::status::Status;
use quorate_apiserver_storage::Home;

use super::{AdmissionRequest, Operation};

const IMMORTAL: [&str; 3] = ["default", "kube-system", "kube-public"];

pub(super) fn validate(request: &AdmissionRequest<'_>) -> Result<(), Status> {
    let deletes = request.operation == Operation::Delete && request.is("", "namespaces");
    if deletes && IMMORTAL.contains(&request.name) {
        return Err(super::forbidden(request, None, "this namespace may not be deleted"));
    }
    Ok(())
}

/// NamespaceAutoProvision.
pub(super) async fn provide(request: &AdmissionRequest<'_>) -> Result<(), Status> {
    let name = request.namespace;
    if request.dry_run
        || request.admission().namespaces.is_alive(name)
        || super::find(request.storage(), &Home::new("", "namespaces"), name).await?.is_some()
    {
        return Ok(());
    }
    let created = request.context.host.create_namespace(name).await;
    created.map_err(|status| if status.code == 403 { status } else { super::forbidden(request, None, &status.message) })
}
