//! The real planner and workers between a hub and the members `eu` and `us`, in paused time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_api::quorate::federation::DRAIN_TAINT;
use quorate_env::Scope;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::server::Server;
use crate::autoscaled::Autoscaled;
use crate::client::{items, text};
use crate::cluster::Cluster;
use crate::members::capacity::Strain;
use crate::members::{MemberCluster, Reach};
use crate::placement::decision;
use crate::placement::fleet::{Candidate, Health};
use crate::placement::policy::PolicyName;
use crate::propagate::inputs::template::POD_SECURITY;
use crate::propagate::planner::{Planner, TICK};

pub(super) struct Lab {
    pub hub: Server,
    pub eu: Server,
    pub us: Server,
    /// The members that the hub cannot reach.
    pub lost: BTreeSet<&'static str>,
    /// The members that have been reachable for long enough to fail back to.
    pub stable: BTreeSet<&'static str>,
    pub drained: BTreeSet<&'static str>,
    pub paused: BTreeSet<&'static str>,
    /// The members whose Clusters are deleted, and wait for the finalizer.
    leaving: BTreeSet<&'static str>,
    gone: BTreeSet<&'static str>,
    /// Fields of the Clusters' status, by name.
    pub statuses: Value,
    pub strains: BTreeMap<&'static str, Arc<Strain>>,
    pub fetch: crate::fetch::Fetch,
    /// The names under which `eu` and `us` have joined.
    pub names: [&'static str; 2],
    /// Part of the UID of each Cluster.
    joins: u32,
    leader: Option<Planner>,
}

impl Lab {
    /// With the namespace `shop` and the kind `Database`.
    pub(super) fn new() -> Self {
        let hub = Server::default();
        for name in ["kube-system", "shop"] {
            hub.patch("namespaces", "", name, &json!({"apiVersion": "v1", "kind": "Namespace"}));
        }
        let spec = json!({
            "group": "example.com", "scope": "Namespaced", "names": {"kind": "Database", "plural": "databases"},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}}],
        });
        let status = json!({"conditions": [{"type": "Established", "status": "True"}]});
        hub.patch("customresourcedefinitions", "", "databases.example.com", &json!({"spec": spec, "status": status}));
        let (eu, us, statuses, strains) = (Server::default(), Server::default(), json!({}), BTreeMap::new());
        Self {
            hub,
            eu,
            us,
            lost: BTreeSet::new(),
            stable: BTreeSet::new(),
            drained: BTreeSet::new(),
            paused: BTreeSet::new(),
            leaving: BTreeSet::new(),
            gone: BTreeSet::new(),
            statuses,
            strains,
            fetch: Arc::new(|_| Box::pin(std::future::ready(Err("no network".to_owned())))),
            names: ["eu", "us"],
            joins: 0,
            leader: None,
        }
    }

    /// Ends the leader's term. The next one starts when time next passes.
    pub(super) fn depose(&mut self) {
        if let Some(leader) = self.leader.take() {
            leader.scope.cancel();
        }
    }

    pub(super) fn leave(&mut self, name: &'static str) {
        let metadata =
            json!({"finalizers": [crate::cluster::LEAVE_FINALIZER], "deletionTimestamp": "2026-01-01T00:00:00Z"});
        self.hub.patch("clusters", "", name, &json!({"metadata": metadata}));
        self.leaving.insert(name);
    }

    /// Ends the leave of `eu` or `us`: its Cluster is gone, and its name is free.
    pub(super) fn remove(&mut self, name: &'static str) {
        self.depose();
        self.leaving.remove(name);
        self.gone.insert(name);
    }

    /// Replaces the Clusters by new ones for the same members.
    pub(super) fn rejoin(&mut self) {
        self.depose();
        self.joins += 1;
    }

    async fn elect(&self) -> Planner {
        let (rest, scope) = (self.hub.rest(), Scope::root("leader"));
        let members = crate::mock::members(&rest, &scope).await;
        let pod_security = Arc::new(|namespace: &Value, pod: &Value| {
            let is_enforced = namespace["metadata"]["labels"][POD_SECURITY].is_string();
            (is_enforced && pod["spec"]["hostPID"] == true).then(|| "hostPID".to_owned())
        });
        let loading =
            Planner::load(&rest, &members, Autoscaled::default(), Arc::clone(&self.fetch), pod_security, &scope);
        let mut planner = loading.await.unwrap();
        planner.synchronize().await;
        planner
    }

    fn show_members(&self, planner: &mut Planner) {
        let mut candidates = Vec::new();
        for (name, (id, server)) in self.names.into_iter().zip([("eu", &self.eu), ("us", &self.us)]) {
            if self.gone.contains(id) {
                continue;
            }
            let (rest, is_lost) = (server.rest(), self.lost.contains(name));
            let metadata = json!({"name": name, "uid": format!("{name}-{}", self.joins)});
            let mut cluster = json!({"metadata": metadata, "status": self.statuses[name]});
            cluster["status"]["clusterID"] = self.statuses[name].get("clusterID").cloned().unwrap_or_else(|| json!(id));
            cluster["spec"]["paused"] = json!(self.paused.contains(name));
            if self.drained.contains(name) {
                cluster["spec"]["taints"] = json!([{"key": DRAIN_TAINT, "effect": "NoExecute"}]);
            }
            if self.leaving.contains(name) {
                cluster["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
                cluster["metadata"]["finalizers"] = json!([crate::cluster::LEAVE_FINALIZER]);
                cluster["metadata"]["resourceVersion"] =
                    self.hub.get("clusters", "", name).unwrap()["metadata"]["resourceVersion"].take();
            }
            let unreachable = planner.inputs.peers.get(name).filter(|it| is_lost && !it.member.is_reachable());
            let member = MemberCluster {
                cluster: Arc::new(Cluster::deserialize(&cluster).unwrap()),
                since: unreachable.map_or_else(|| rest.env().clock.now(), |peer| peer.member.since),
                client: rest.kube().clone(),
                reach: if is_lost { Reach::Unreachable } else { Reach::Reachable },
                error: String::new(),
                left: CancellationToken::new(),
            };
            let health = match (is_lost, self.stable.contains(name)) {
                (true, _) => Health::Lost(Some(Duration::MAX)),
                (false, true) => Health::Stable,
                (false, false) => Health::Reachable,
            };
            candidates.extend((!self.leaving.contains(name)).then(|| Candidate::new(&member.cluster, health)));
            planner.follow_member(name, &member);
            planner.follow_strain(name, self.strains.get(name).cloned().unwrap_or_default());
        }
        planner.update_fleets(candidates, false);
    }

    /// How many copies one round plans after a change in the members, and of which objects.
    pub(super) fn replanned(&mut self) -> (usize, Vec<String>) {
        let mut planner = self.leader.take().unwrap();
        self.show_members(&mut planner);
        planner.read_changes();
        let copies = planner.plan();

        let objects = planner.dirty.statuses.iter().map(ToString::to_string).collect();
        self.leader = Some(planner);
        (copies, objects)
    }

    pub(super) fn planner(&mut self) -> &mut Planner {
        self.leader.as_mut().unwrap()
    }

    /// The namespaces that were decided or planned since the last reports.
    pub(super) fn revisited(&self) -> Vec<String> {
        let dirty = &self.leader.as_ref().unwrap().dirty;
        dirty.reports.iter().chain(dirty.partial_reports.keys()).map(ToString::to_string).collect()
    }

    pub(super) async fn pass(&mut self, time: Duration) {
        let mut planner = match self.leader.take() {
            Some(planner) => planner,
            None => Box::pin(self.elect()).await,
        };
        let clock = planner.inputs.hub.rest.env().clock.clone();
        let end = clock.now() + time;
        planner.fetch = Arc::clone(&self.fetch);
        while clock.now() < end {
            self.show_members(&mut planner);
            planner.check_moves();
            planner.check_unschedulable();
            planner.read_changes();
            planner.plan();
            planner.tend(true);
            planner.write_statuses();
            let next = clock.now() + TICK;
            loop {
                tokio::select! {
                    () = clock.sleep_until(next) => break,
                    (slot, written) = planner.outbox.next() => planner.written(slot, written),
                }
            }
        }
        self.leader = Some(planner);
    }

    pub(super) async fn settle(&mut self) {
        Box::pin(self.pass(Duration::from_secs(15))).await;
    }

    /// Writes a Placement, and lets the hub act on it.
    pub(super) async fn place(&mut self, name: &str, spec: Value) {
        self.hub.set("placements", "shop", name, Some(json!({ "spec": spec })));
        self.settle().await;
    }

    /// The replicas in `eu` and in `us`. `None` where there is no copy, and 1 for a kind without replicas.
    pub(super) fn copies(&self, plural: &str, name: &str) -> [Option<u64>; 2] {
        [&self.eu, &self.us].map(|it| Some(it.get(plural, "shop", name)?["spec"]["replicas"].as_u64().unwrap_or(1)))
    }

    /// The clusters that the hub's own autoscaler of this name measures, and whether each can be read.
    pub(super) fn autoscaled(&self, name: &str) -> Option<Vec<(String, bool)>> {
        let clusters = self.leader.as_ref()?.autoscaled.clusters("shop", name)?;
        Some(clusters.into_iter().map(|(cluster, client)| (cluster, client.is_some())).collect())
    }

    pub(super) fn report(&self, placement: &str) -> Value {
        let name = decision::name(&PolicyName { namespace: "shop".into(), name: placement.into() }, "shop");
        self.hub.get("placementdecisions", "", &name).unwrap_or_default()["status"].clone()
    }

    /// The messages of the hub's Events with this reason.
    pub(super) fn events(&self, reason: &str) -> Vec<String> {
        let events = self.hub.history().into_iter().filter(|(_, event)| event["reason"] == reason);
        events.map(|(_, event)| text(&event, "/message").to_owned()).collect()
    }

    pub(super) fn reasons(&self, placement: &str) -> Vec<String> {
        items(&self.report(placement), "/notes").iter().map(|note| text(note, "/reason").to_owned()).collect()
    }

    /// The state and message of a cluster in the report of the Placement `shop`.
    pub(super) fn summary(&self, cluster: &str) -> String {
        let report = self.report("shop");
        let rows: BTreeMap<_, _> = items(&report, "/clusters").iter().map(|row| (text(row, "/cluster"), row)).collect();
        format!("{}: {}", text(rows[cluster], "/state"), text(rows[cluster], "/message"))
    }
}
