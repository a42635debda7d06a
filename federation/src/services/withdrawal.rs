//! Takes a cluster that has left out of the multi-cluster services.

use futures::future::BoxFuture;
use serde_json::json;

use super::changes::Changes;
use super::global::NAMES;
use super::model::{Record, Route};
use super::properties::PROPERTIES;
use super::{RECORDS, SERVICE_LABEL, SERVICES, definitions, gateway_name, name, ownership, tunnel_writer};
use crate::client::{Client, Error};
use crate::watcher;

/// Leaves the services alone if another hub owns them.
pub(crate) fn withdraw_from(member: Client, hub_id: String) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        if !ownership::is_elsewhere(&member, &hub_id).await? {
            // A cluster that leaves right after joining does not serve the kinds.
            disconnect(&member).await.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })?;
        }
        ownership::release(&member, &hub_id).await
    })
}

/// Closes the node ports of the cluster's exports and drops the other clusters' endpoints. Its own exports keep their
/// `clusterset.local` names. It loses its global names and ClusterProperties.
pub(crate) async fn disconnect(member: &Client) -> Result<(), Error> {
    for (resource, ours) in [(NAMES, SERVICE_LABEL), (PROPERTIES, definitions::API_LABEL)] {
        let objects = match member.list(&resource, "", ours).await {
            Err(error) if error.is_not_found() => continue,
            list => list?.items,
        };
        for object in objects {
            member.delete(&resource.path("", name(&object)), None).await?;
        }
    }
    for object in member.list(&RECORDS, "", "").await?.items {
        let key = watcher::key(&object);
        let gateway = member.get(&SERVICES.path(&key.0, &gateway_name(&key.1))).await?;
        let mut changes = Changes::new(&key);
        changes.remove(&SERVICES, gateway.as_ref());
        if let Some(mut record) = Record::of(Some(&object)) {
            record.exports.retain(|export| export.route == Route::Local);
            record.admitted.clear();
            record.sources.clear();
            if record.exports.is_empty() {
                changes.remove(&RECORDS, Some(&object));
            } else {
                changes.ensure(&RECORDS, Some(&object), json!({ "metadata": { "name": key.1 }, "spec": record }));
            }
        }
        changes.run(member).await?;
    }
    tunnel_writer::withdraw(member).await
}
