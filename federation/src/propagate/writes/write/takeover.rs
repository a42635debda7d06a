//! Lets the hub remove fields from an adopted object.
//!
//! Server-side apply removes a field only from its last manager, and the client that created the object still has all.

use serde_json::{Value, json};

use super::Task;
use crate::client::{Error, items, text};
use crate::propagate::FIELD_MANAGER;
use crate::propagate::inputs::{kinds, ownership};
use crate::propagate::link::Link;

/// Takes the fields that `body` no longer has from the copy's other managers, and updates its precondition.
pub(super) async fn free_removed_fields(link: &Link, task: &Task, body: &mut Value, path: &str) -> Result<(), Error> {
    // A Namespace must keep its Pod Security level, and a claim its volume.
    if !task.is_adopted() || kinds::is_data(&task.kind.id) {
        return Ok(());
    }
    let live = link.rest.get(path).await?.unwrap_or_default();
    let before = items(&live, "/metadata/managedFields");
    let is_own = |entry: &&Value| entry["manager"] == FIELD_MANAGER && entry["operation"] == "Apply";
    let Some(own) = before.iter().find(is_own) else { return Ok(()) };

    let mut managers = before.to_vec();
    for entry in &mut managers {
        if !text(entry, "/manager").starts_with(FIELD_MANAGER) && entry["subresource"].is_null() {
            ownership::disown_removed(&mut entry["fieldsV1"], &own["fieldsV1"], body);
        }
    }
    if managers == before {
        return Ok(());
    }

    let version = &mut body["metadata"]["resourceVersion"];
    let patch = json!({"metadata": {"resourceVersion": version, "managedFields": managers}});
    *version = link.rest.patch(path, &patch).await?["metadata"]["resourceVersion"].take();
    Ok(())
}
