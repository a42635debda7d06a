//! The ClusterProperties (KEP-2149) that give a member its name and that of its cluster set.

use serde_json::json;

use super::definitions::{self, API_LABEL};
use super::worker::until_done;
use super::{MANAGER, label};
use crate::client::{Client, Error, Resource};
use crate::cluster::read_identity;

pub(super) mod profiles;

pub(super) const PROPERTIES: Resource = Resource::new("about.k8s.io/v1alpha1", "clusterproperties", "ClusterProperty");
const CLUSTER_ID: &str = "cluster.clusterset.k8s.io";
const CLUSTER_SET_ID: &str = "clusterset.k8s.io";
const DEFINITION: &str = include_str!("../../crds/clusterproperties.yaml");

/// Retries until both are written. They do not change while the cluster is a member, so nothing watches them.
pub(super) async fn publish(cluster: String, member: Client, hub: Client) {
    definitions::install(&member, &[DEFINITION]).await;
    until_done(&member, || write(&cluster, &member, &hub)).await;
}

/// A property that the cluster's provider or administrator has set stays as it is.
async fn write(cluster: &str, member: &Client, hub: &Client) -> Result<(), Error> {
    let cluster_set = read_identity(hub).await?;
    for (name, value) in [(CLUSTER_ID, cluster), (CLUSTER_SET_ID, &cluster_set)] {
        let path = PROPERTIES.path("", name);
        if member.get(&path).await?.is_none_or(|it| label(&it, API_LABEL).is_some() && it["spec"]["value"] != value) {
            let property = json!({
                "apiVersion": PROPERTIES.api_version, "kind": PROPERTIES.kind,
                "metadata": { "name": name, "labels": { API_LABEL: "true" } }, "spec": { "value": value },
            });
            member.apply(&path, MANAGER, &property).await?;
        }
    }
    Ok(())
}
