//! The ClusterProfiles (KEP-4322) on the hub: one for each member, for tools that do not know Clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_env::Scope;
use serde_json::{Value, json};

use super::{CLUSTER_ID, CLUSTER_SET_ID};
use crate::client::{Client, Resource};
use crate::cluster::{CLUSTERS, Cluster, NAMESPACE, read_identity};
use crate::object;
use crate::services::changes::{Changes, Condition};
use crate::services::definitions;
use crate::services::mirror::{Index, Mirror};
use crate::services::worker::{Queue, Worker, until_done};
use crate::watcher::{Key, Source};

const PROFILES: Resource = Resource::new("multicluster.x-k8s.io/v1alpha1", "clusterprofiles", "ClusterProfile");
const DEFINITION: &str = include_str!("../../../crds/clusterprofiles.yaml");
const MANAGER_LABEL: &str = "x-k8s.io/cluster-manager";
const MANAGER_NAME: &str = "quorate";
/// On the namespace of the profiles.
const CLUSTER_SET_LABEL: &str = "multicluster.x-k8s.io/clusterset";

pub(in crate::services) async fn run(hub: Client, scope: Scope) {
    let queue = Arc::<Queue>::default();
    let clusters = Mirror::start(&scope, Source::new(&hub, CLUSTERS), Index::Name, &queue);
    let mut worker = Worker::new(hub.clone(), Arc::clone(&queue));
    // The namespace exists only once a cluster has joined.
    while clusters.is_empty() {
        worker.next().await;
    }
    definitions::install(&hub, &[DEFINITION]).await;
    let cluster_set = until_done(&hub, || async {
        let id = read_identity(&hub).await?;
        let labelled = json!({ "metadata": { "labels": { CLUSTER_SET_LABEL: id } } });
        hub.patch(&format!("/api/v1/namespaces/{NAMESPACE}"), &labelled).await.map(|_| id)
    })
    .await;
    let profiles = Mirror::start(&scope, Source::new(&hub, PROFILES).namespace(NAMESPACE), Index::Name, &queue);
    loop {
        let mut dirty = worker.next().await;
        if profiles.take_not_served() {
            definitions::install(&hub, &[DEFINITION]).await;
        }
        // The end of the list queues everything.
        if !profiles.is_synced() {
            continue;
        }
        if dirty.all {
            dirty.keys.extend(clusters.keys().into_iter().chain(profiles.keys()));
        }
        let (now, mut plans) = (hub.now(), Vec::new());
        for name in dirty.keys.into_iter().map(|(_, name)| name).collect::<BTreeSet<_>>() {
            let cluster = clusters.get(&(String::new(), name.clone())).map(|it| object::whole::<Cluster>(&it));
            let (Ok(cluster), key) = (cluster.transpose(), (NAMESPACE.to_owned(), name)) else { continue };
            plans.push(plan(&key, cluster.as_ref(), profiles.get(&key).as_deref(), &cluster_set, &now));
        }
        worker.write(plans).await;
    }
}

fn plan(key: &Key, cluster: Option<&Cluster>, existing: Option<&Value>, cluster_set: &str, now: &str) -> Changes {
    let mut changes = Changes::new(key);
    let Some(cluster) = cluster else {
        changes.remove(&PROFILES, existing);
        return changes;
    };
    let mut metadata =
        json!({ "name": key.1, "labels": cluster.metadata.labels, "ownerReferences": [cluster.owner_reference()] });
    metadata["labels"][MANAGER_LABEL] = json!(MANAGER_NAME);
    let spec = json!({ "displayName": key.1, "clusterManager": { "name": MANAGER_NAME } });
    changes.ensure(&PROFILES, existing, json!({ "metadata": metadata, "spec": spec }));
    if let Some((profile, ready)) = existing.zip(cluster.condition("Ready")) {
        let properties = [(CLUSTER_ID, cluster.name()), (CLUSTER_SET_ID, cluster_set)];
        let status = json!({
            "version": { "kubernetes": cluster.status.version },
            "properties": properties.map(|(name, value)| json!({ "name": name, "value": value })),
        });
        let healthy = Condition::new("ControlPlaneHealthy", ready.status == "True", &ready.reason, &ready.message);
        changes.status(&PROFILES, profile, status, &[healthy], now);
    }
    changes
}
