//! Namespaces that the cluster cannot do without are not deleted. That nothing is created in a namespace that ends or
//! does not exist is a condition of the create's own transaction, see [`crate::storage::namespaces`].

use quorate_api::status::Status;
use serde_json::json;

use super::{AdmissionRequest, Operation};
use crate::bootstrap::client::{Client, Place};
use crate::identity::Identity;
use crate::storage::Home;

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
    let (server, name) = (&request.call.server, request.namespace);
    if request.dry_run
        || server.namespaces().is_alive(name)
        || super::find(server.storage(), &Home::new("", "namespaces"), name).await?.is_some()
    {
        return Ok(());
    }
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    // Without a fence, which would take it past webhooks and policies.
    let client = Client::new(server.in_process(Identity::api_server(), None));
    let created = client.create(&Place::of(&namespace)?, &namespace).await;
    created.map_err(|status| if status.code == 403 { status } else { super::forbidden(request, None, &status.message) })
}
