//! Upstream's unsafe deletion: the only way through the API to be rid of a record that cannot be decoded.

use quorate_api::status::Status;
use quorate_apiserver_pki::attributes::{Attributes, Decision};
use quorate_apiserver_registry::guard::Guards;
use quorate_apiserver_storage::{Stored, read_status};
use quorate_raft_store::{Compare, Consistency, Op};

use crate::verb::write::{Step, Writer};

/// Needed beside `delete`.
const VERB: &str = "unsafe-delete-ignore-read-errors";

/// Refuses an object that can be read. What the object had allocated is not released, because nobody can tell what it was.
pub(super) async fn delete(writer: &Writer<'_>) -> Result<Status, Status> {
    let Writer { call, row, namespace, name, .. } = *writer;
    let resource = &row.group_resource;
    let question = Attributes { verb: VERB, ..call.attributes() };
    if let Decision::Deny { reason } = call.server.authorizer().authorize(&question).await {
        return Err(Status::forbidden(resource, name, format!("not permitted to do \"{VERB}\", reason: {reason}")));
    }
    let key = row.home.object(namespace, name);
    let (found, _) =
        call.server.storage().store().get(key.clone(), Consistency::Linearizable).await.map_err(read_status)?;
    let record = found.ok_or_else(|| Status::not_found(resource, name))?;
    if Stored::open(&record).and_then(|stored| stored.object()).is_ok() {
        return Err(Status::conflict(
            resource,
            name,
            "unsafe deletion is not allowed because the object is decodable from storage",
        ));
    }
    if !writer.dry_run {
        let unchanged = Compare::ModRevision { key: key.clone(), revision: record.mod_revision };
        if let Step::Raced(_) = writer.commit(unchanged, None, Op::Delete { key }, Guards::default()).await? {
            return Err(Status::modified(resource, name));
        }
        tracing::warn!(%resource, namespace, name, "an unreadable object was deleted");
    }
    Ok(Status::deleted(resource, name, ""))
}
