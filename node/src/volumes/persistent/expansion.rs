//! The node's part of expanding a claim: once the disk has grown, the node grows its file system and reports the new size.

use quorate_reflector::client::{items, text};
use serde_json::{Value, json};

use super::claim::Bound;
use super::{CLAIMS, Persistent, PersistentError, Use};
use crate::events::Level;

impl Bound {
    /// Whether a resizer or an administrator has grown the disk and handed the claim over to the node.
    pub(super) fn awaits_expansion(&self) -> bool {
        let status = &self.claim["status"];
        text(status, "/allocatedResourceStatuses/storage").starts_with("NodeResize")
            || items(status, "/conditions").iter().any(|own| own["type"] == "FileSystemResizePending")
    }
}

impl Persistent {
    pub(super) async fn report_expanded(&self, at: Use<'_>, bound: &Bound) -> Result<(), PersistentError> {
        let (metadata, conditions) = (&bound.claim["metadata"], items(&bound.claim, "/status/conditions"));
        let others: Vec<&Value> = conditions.iter().filter(|own| !text(own, "/type").contains("Resiz")).collect();
        let capacity = &bound.volume["spec"]["capacity"];
        let patch = json!({
            "metadata": {"resourceVersion": metadata["resourceVersion"]},
            "status": {"capacity": capacity, "conditions": others, "allocatedResourceStatuses": null},
        });
        let (namespace, name) = (text(metadata, "/namespace"), text(metadata, "/name"));
        self.api.patch(&(CLAIMS.path(namespace, name) + "/status"), &patch).await?;
        let message = format!("MountVolume.NodeExpandVolume succeeded for volume {:?}", at.volume.name);
        self.events.pod(at.pod, Level::Normal, "FileSystemResizeSuccessful", message);
        Ok(())
    }
}
