//! The ClusterProperties (KEP-2149) that give a member its name and that of its cluster set.

use std::sync::Arc;

use quorate_env::Scope;
use serde_json::json;

use super::changes::{Changes, Write};
use super::definitions::{self, API_LABEL};
use super::label;
use super::mirror::{Index, Mirror};
use super::worker::{Worker, until_done};
use crate::client::{Client, Resource};
use crate::cluster::read_identity;
use crate::watcher::Source;

pub(super) mod profiles;

pub(super) const PROPERTIES: Resource = Resource::new("about.k8s.io/v1alpha1", "clusterproperties", "ClusterProperty");
const CLUSTER_ID: &str = "cluster.clusterset.k8s.io";
const CLUSTER_SET_ID: &str = "clusterset.k8s.io";
const DEFINITION: &str = include_str!("../../crds/clusterproperties.yaml");

/// Writes both, and again whenever one is deleted or edited.
pub(super) async fn publish(cluster: String, member: Client, hub: Client, scope: Scope) {
    definitions::install(&member, &[DEFINITION]).await;
    let cluster_set = until_done(&hub, || read_identity(&hub)).await;
    let mut worker = Worker::new(member.clone(), Arc::default());
    let stored = Mirror::start(&scope, Source::new(&member, PROPERTIES), Index::Name, &worker.queue);
    loop {
        worker.next().await;
        if stored.take_not_served() {
            definitions::install(&member, &[DEFINITION]).await;
        }
        if stored.is_synced() {
            let wanted = [(CLUSTER_ID, &cluster), (CLUSTER_SET_ID, &cluster_set)];
            worker.write(wanted.map(|(name, value)| plan(name, value, &stored)).into()).await;
        }
    }
}

/// A property that the cluster's provider or administrator has set stays as it is.
fn plan(name: &str, value: &str, stored: &Mirror) -> Changes {
    let mut changes = Changes::new(&(String::new(), name.to_owned()));
    if stored.get(&changes.key).is_none_or(|it| label(&it, API_LABEL).is_some() && it["spec"]["value"] != value) {
        let object = json!({
            "apiVersion": PROPERTIES.api_version, "kind": PROPERTIES.kind,
            "metadata": { "name": name, "labels": { API_LABEL: "true" } }, "spec": { "value": value },
        });
        changes.writes.push(Write::Apply { path: PROPERTIES.path("", name), object });
    }
    changes
}
