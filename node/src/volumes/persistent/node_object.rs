//! What volumes have on the Node object: where the built-in class's directories are, requests to delete one, and
//! `status.volumesInUse`.
//!
//! A node may read only the volumes of its own pods, so the provisioner asks for a deletion by an annotation here.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use quorate_env::blocking;
use quorate_reflector::client::{Request, items, text};
use serde_json::{Value, json};

use super::{NODES, Persistent, PersistentError, checked, directories};
use crate::own_node::OwnNode;

pub(crate) const VOLUMES_DIRECTORY: &str = "quorate.io/volumes-directory";
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
const DELETE_PREFIX: &str = "delete.volumes.quorate.io/";
const DONE: &str = "done";
/// How often the last known state of the Node is looked at again, which repeats whatever has failed.
const REPAIR_PERIOD: Duration = Duration::from_secs(10);

/// For a node that has no directories: the patch that answers its open requests, if it has any.
pub(crate) fn all_deleted(node: &Node) -> Option<Value> {
    let open = node
        .metadata
        .annotations
        .iter()
        .flatten()
        .filter(|(key, state)| key.starts_with(DELETE_PREFIX) && *state != DONE);
    let answers: serde_json::Map<String, Value> = open.map(|(key, _)| (key.clone(), DONE.into())).collect();
    (!answers.is_empty()).then(|| json!({"metadata": {"annotations": answers}}))
}

impl Persistent {
    fn node_path(&self) -> String {
        NODES.path("", &self.node)
    }

    pub(super) async fn follow_node(&self, mut own: OwnNode) {
        let mut node = Value::Null;
        own.mark_changed();
        loop {
            match self.env.clock.timeout(REPAIR_PERIOD, own.changed()).await {
                Ok(Ok(())) => {
                    let Some(new) = own.borrow_and_update().clone() else { continue };
                    if node["uid"].as_str() != new.metadata.uid.as_deref() {
                        self.drivers.publish_again();
                    }
                    let in_use = new.status.as_ref().map(|status| &status.volumes_in_use);
                    node = json!({"uid": new.metadata.uid, "annotations": new.metadata.annotations, "inUse": in_use});
                }
                Ok(Err(_ended)) => return,
                Err(_elapsed) => {}
            }
            if !node.is_null()
                && let Err(why) = Box::pin(self.reconcile(&node["annotations"], &node["inUse"])).await
            {
                tracing::debug!(%why, "the Node object's volume fields were not written");
            }
        }
    }

    async fn reconcile(&self, annotations: &Value, in_use: &Value) -> Result<(), PersistentError> {
        let directory = self.volumes_dir().display().to_string();
        let wanted = json!({VOLUMES_DIRECTORY: directory, MANAGED: (!self.is_simulated).then_some("true")});
        if [VOLUMES_DIRECTORY, MANAGED].iter().any(|key| annotations[key] != wanted[key]) {
            self.api.patch(&self.node_path(), &json!({"metadata": {"annotations": wanted}})).await?;
        }
        if !items(in_use, "").iter().map(|id| text(id, "")).eq(self.in_use(in_use).iter().map(String::as_str)) {
            self.report_in_use().await?;
        }
        for (key, state) in annotations.as_object().into_iter().flatten() {
            if let Some(volume) = key.strip_prefix(DELETE_PREFIX).filter(|_| state != DONE) {
                self.answer(key, volume).await?;
            }
        }
        Ok(())
    }

    async fn answer(&self, request: &str, volume: &str) -> Result<(), PersistentError> {
        // The watch may lag behind a request that was withdrawn.
        let node = self.api.request(&Request::get(&self.node_path())).await?;
        let Some(state) = node["metadata"]["annotations"][request].as_str().filter(|state| *state != DONE) else {
            return Ok(());
        };
        let answer = self.delete(volume).await.map_or_else(|error| error.to_string(), |()| DONE.to_owned());
        if answer == state {
            return Ok(());
        }
        self.api.patch(&self.node_path(), &json!({"metadata": {"annotations": {request: answer}}})).await?;
        Ok(())
    }

    pub(super) async fn delete(&self, volume: &str) -> Result<(), PersistentError> {
        let directory = self.volumes_dir().join(checked(volume)?);
        let _alone = self.locks.lock(volume).await;
        if let Some((_, damage)) = self.damage().pop_first() {
            return Err(PersistentError::MaybeInUse(damage));
        }
        if self.records.lock().values().any(|record| record.id == volume || record.path == directory) {
            return Err(PersistentError::DirectoryInUse);
        }
        if self.is_simulated {
            return Ok(());
        }
        tracing::info!(directory = %directory.display(), "deleting a released volume");
        let (root, name) = (self.root.clone(), volume.to_owned());
        blocking(move || directories::delete(&root, &name)).await
    }

    /// `listed` is the Node's current list.
    fn in_use(&self, listed: &Value) -> BTreeSet<String> {
        let damaged = self.damaged.lock();
        let listed = items(listed, "").iter().map(|id| text(id, "").to_owned());
        let held = listed.filter(|id| damaged.holds(id));

        let records = self.records.lock();
        let attached = records.values().filter(|record| record.csi.as_ref().is_some_and(|csi| csi.is_attached));
        attached.map(|record| record.id.clone()).chain(held).collect()
    }

    /// Writes are serialised, so that an older list never overwrites a newer one.
    pub(super) async fn report_in_use(&self) -> Result<(), PersistentError> {
        let _alone = self.locks.lock("status/volumesInUse").await;
        let node = if self.damaged.lock().is_empty() {
            Value::Null
        } else {
            self.api.request(&Request::get(&self.node_path())).await?
        };

        let patch = json!({"status": {"volumesInUse": self.in_use(&node["status"]["volumesInUse"])}});
        self.api.patch(&format!("{}/status", self.node_path()), &patch).await?;
        Ok(())
    }
}
