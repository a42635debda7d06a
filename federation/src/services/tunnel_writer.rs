//! Keeps one member's tunnel record and the condition `Encrypted` of its Cluster, as a part of that member's exporter.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_api::quorate::network::WIREGUARD_PEERS_ANNOTATION;
use quorate_env::Scope;
use serde_json::{Value, json};

use super::changes::{Changes, Condition};
use super::directory::Directory;
use super::mirror::{Index, Mirror};
use super::tunnel_plan::{self, CONDITION};
use super::tunnel_record::{TunnelRecord, key};
use super::worker::Worker;
use super::{MANAGER, SERVICE_LABEL, SLICES};
use crate::client::{self, Client, Error};
use crate::cluster::{API_VERSION, CLUSTERS, Cluster};
use crate::watcher::Source;

const RETRY: Duration = Duration::from_secs(1);

pub(super) struct TunnelWriter {
    cluster: Arc<Cluster>,
    hub: Client,
    scope: Scope,
    /// The record, watched once the member's nodes are.
    stored: Option<Mirror>,
    /// The condition that the Cluster has, if it has one.
    reported: Vec<Value>,
}

impl TunnelWriter {
    pub(super) fn new(cluster: &Arc<Cluster>, hub: &Client, scope: &Scope) -> Self {
        let reported = cluster.condition(CONDITION).map(|condition| json!(condition)).into_iter().collect();
        Self { cluster: Arc::clone(cluster), hub: hub.clone(), scope: scope.clone(), stored: None, reported }
    }

    /// Then the member may have a record, even if no cluster asks for encryption any more.
    pub(super) fn has_reported(&self) -> bool {
        !self.reported.is_empty()
    }

    /// Publishes the stored record to the directory. False until it is known.
    pub(super) fn observe(&mut self, directory: &Mutex<Directory>, worker: &Worker) -> bool {
        let stored = self.stored.get_or_insert_with(|| {
            let (namespace, name) = key();
            let source = Source::new(&worker.rest, SLICES).namespace(&namespace);
            Mirror::start(&self.scope, source.labels(&format!("{SERVICE_LABEL}={name}")), Index::Name, &worker.queue)
        });
        if !stored.is_synced() {
            return false;
        }
        let (record, mut directory) = (TunnelRecord::of(stored.get(&key()).as_deref()), directory.lock());
        if let Some(site) = directory.sites.get_mut(self.cluster.name()).filter(|site| site.tunnels != record) {
            site.tunnels = record;
            directory.wake_all();
        }
        true
    }

    /// Brings the record and the condition up to date.
    pub(super) async fn write(&mut self, directory: &Mutex<Directory>, worker: &mut Worker) {
        let planned = {
            let (directory, cluster) = (directory.lock(), self.cluster.name());
            let site = directory.sites.get(cluster).filter(|site| site.nodes.is_some());
            site.map(|site| tunnel_plan::plan(cluster, site, &directory.sites))
        };
        let (Some((record, condition)), Some(stored)) = (planned, &self.stored) else { return };
        let (mut changes, stored) = (Changes::new(&key()), stored.get(&key()));
        match record {
            Some(record) => {
                let metadata =
                    json!({"name": key().1, "annotations": {WIREGUARD_PEERS_ANNOTATION: json!(record).to_string()}});
                changes.ensure(&SLICES, stored.as_deref(), json!({"metadata": metadata, "addressType": "IPv4"}));
            }
            None => changes.remove(&SLICES, stored.as_deref()),
        }
        worker.write(vec![changes]).await;
        let refused = |refusal| format!("the cluster refuses the list of its peers: {refusal}");
        let refusal = worker.refusal(&key()).map(|it| Condition::new(CONDITION, false, "Failed", &refused(it)));
        if let Err(error) = self.report(refusal.or(condition)).await {
            tracing::debug!(%error, cluster = self.cluster.name(), "retrying to update a Cluster");
            self.hub.env().clock.sleep(RETRY).await;
            worker.queue.push(&key());
        }
    }

    async fn report(&mut self, condition: Option<Condition>) -> Result<(), Error> {
        let now = self.hub.now();
        let render =
            |it: &Condition| client::condition(&self.reported, it.kind, it.status, &it.reason, &it.message, &now);
        let conditions: Vec<Value> = condition.iter().map(render).collect();
        if conditions != self.reported {
            let metadata = json!({"name": self.cluster.name(), "uid": self.cluster.metadata.uid});
            let status = json!({"conditions": conditions});
            let object = json!({"apiVersion": API_VERSION, "kind": "Cluster", "metadata": metadata, "status": status});
            self.hub.apply(&format!("{}/status", CLUSTERS.path("", self.cluster.name())), MANAGER, &object).await?;
            self.reported = conditions;
        }
        Ok(())
    }
}

/// For a cluster that leaves: its nodes close their tunnels to other clusters.
pub(super) async fn withdraw(member: &Client) -> Result<(), Error> {
    let (namespace, name) = key();
    let mut changes = Changes::new(&key());
    changes.remove(&SLICES, member.get(&SLICES.path(&namespace, &name)).await?.as_ref());
    changes.run(member).await
}
