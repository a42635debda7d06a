//! Runs the arbiter on the hub's leader: collects requests from the members' node Leases, stores, and answers.
//!
//! Requests are handled in batches, and each batch that grants anything makes one write on the hub. That write commits
//! only while this leader's term lasts, so it is the confirmation by a quorum.

mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use parking_lot::Mutex;
use quorate_api::quorate::fencing::{ANSWER_ANNOTATION, FENCING_LABEL, REQUEST_ANNOTATION, WORKLOAD_ANNOTATION};
use quorate_env::Scope;
use quorate_env::clock::Instant;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::sync::Notify;

use self::turns::Turns;
use crate::client::{Client, Error, Resource, api_client, text};
use crate::fencing::arbiter::{Arbiter, Assignment, Claim, Now, Origin, Record, Request, Verdict};
use crate::members::{MemberCluster, Registry};
use crate::object::{self, Meta};
use crate::placement::DECISIONS;
use crate::propagate::inputs::restore::{self, Review};
use crate::watcher::{self, Cache, Event, Source};

const LEASES: Resource = Resource::new("coordination.k8s.io/v1", "leases", "Lease");
const NODE_LEASES: &str = "kube-node-lease";
const EPOCH_ANNOTATION: &str = "federation.quorate.io/epoch";
/// Where the hub keeps its records.
const NAMESPACE: &str = "kube-system";
/// The Lease that every batch writes. It carries the highest epoch issued.
const LEADER_LEASE: &str = "at-most-one";
const MANAGER: &str = "federation-fencing";
/// The least time between two batches, which bounds the writes on the hub however many nodes renew.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// The most time between two batches; an empty one deletes the records of expired Leases.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// By then the node has asked again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Records written at once, so that a failover of many workloads does not hold up the renewals of others.
const WRITES_MAX: usize = 64;
const RETRY: Duration = Duration::from_millis(200);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct LeaseSpec {
    holder_identity: String,
    lease_duration_seconds: u32,
}

/// The newest unanswered request of each node.
#[derive(Default)]
struct Inbox {
    requests: Mutex<BTreeMap<Origin, (Request, Client)>>,
    wake: Notify,
}

struct Service {
    hub: Client,
    members: Registry,
    scope: Scope,
    decisions: Cache,
    /// Names the clusters that a restored hub holds.
    review: Cache,
    /// While it holds any: for each workload the highest epoch that a node has reported, with that node's cluster.
    last_holders: BTreeMap<(String, String), (u64, String)>,
    inbox: Arc<Inbox>,
    /// The UIDs of the clusters whose node Leases are watched.
    watched: BTreeSet<String>,
    started: Instant,
    arbiter: Arbiter,
    stored: BTreeMap<String, Record>,
}

/// Grants Leases until the scope is cancelled. The writes of `hub` must be fenced by the leader's term.
pub(crate) fn start(hub: Client, members: Registry, scope: &Scope) {
    let tasks = scope.clone();
    scope.spawn_lasting_until_cancelled("fencing", Box::pin(run(hub, members, tasks)));
}

async fn run(hub: Client, members: Registry, scope: Scope) {
    let (clock, inbox) = (hub.env().clock.clone(), Arc::new(Inbox::default()));
    let (started, waker) = (clock.now(), inbox.clone());
    let decisions = Source::new(&hub, DECISIONS).cache(&scope, move |_| waker.wake.notify_one());
    let review = restore::source(&hub).cache(&scope, |_| {});
    let (highest_epoch, stored) = loop {
        match load(&hub).await {
            Ok(loaded) => break loaded,
            Err(error) => tracing::debug!(%error, "failed to read the at-most-one Leases"),
        }
        clock.sleep(RETRY).await;
    };
    decisions.synced().await;
    let arbiter = Arbiter::new(hub.env().random.u64(), Duration::ZERO, highest_epoch, stored.clone());
    let (watched, last_holders) = (BTreeSet::new(), BTreeMap::new());
    let mut service =
        Service { hub, members, scope, decisions, review, last_holders, inbox, watched, started, arbiter, stored };
    loop {
        service.watch_holders();
        if let Err(error) = Box::pin(service.batch()).await {
            tracing::warn!(%error, "at-most-one Leases are not renewed: the hub cannot confirm its leadership");
        }
        clock.sleep(BATCH_INTERVAL).await;
        let _woken_or_due = clock.timeout(IDLE_INTERVAL, service.inbox.wake.notified()).await;
    }
}

async fn load(hub: &Client) -> Result<(u64, BTreeMap<String, Record>), Error> {
    let (mut highest_epoch, mut records) = (0, BTreeMap::new());
    for lease in hub.list(&LEASES, NAMESPACE, FENCING_LABEL).await?.items {
        let (meta, spec): (_, LeaseSpec) = (Meta::of(&lease)?, object::spec(&lease)?);
        let epoch = meta.annotation(EPOCH_ANNOTATION).parse().unwrap_or_default();
        highest_epoch = highest_epoch.max(epoch);
        if let Some(name) = meta.annotations.get(WORKLOAD_ANNOTATION) {
            records.insert(
                name.clone(),
                Record { holder: spec.holder_identity, epoch, seconds: spec.lease_duration_seconds },
            );
        }
    }
    Ok((highest_epoch, records))
}

impl Service {
    /// Watches a cluster from the first time that an at-most-one decision names it.
    fn watch_holders(&mut self) {
        let members = self.members.snapshot();
        let uids: BTreeSet<_> = members.values().map(|member| &member.cluster.metadata.uid).collect();
        self.watched.retain(|uid| uids.contains(uid));
        let decisions = self.decisions.all();
        let mut clusters: Vec<_> = decisions.iter().filter_map(|it| Some(assignment(it)?.1.cluster)).collect();
        if !clusters.is_empty() {
            clusters.extend(self.held());
        }
        for cluster in clusters {
            let Some(member) = members.get(&cluster) else { continue };
            if self.watched.insert(member.cluster.metadata.uid.clone()) {
                let rest =
                    api_client(member.client.clone(), self.hub.env().clone()).with_cluster(member.cluster.name());
                let requests = collect(member.clone(), rest, self.members.hub_id().to_owned(), self.inbox.clone());
                self.scope.spawn_until_cancelled("lease-requests", requests);
            }
        }
    }

    fn held(&self) -> Vec<String> {
        self.review.all().iter().flat_map(|stored| Review::of(stored).held).collect()
    }

    /// The decisions of a restored hub may be out of date. Until the administrator has confirmed them, a workload stays
    /// in the cluster that held its Lease last. The arbiter keeps Leases exclusive whichever cluster is assigned.
    fn find_last_holders(&mut self, requests: &BTreeMap<Origin, (Request, Client)>) -> Vec<String> {
        let mut held = self.held();
        if held.is_empty() {
            self.last_holders.clear();
            return held;
        }
        for (origin, (request, _)) in requests {
            for claim in request.claims.iter().filter(|claim| claim.epoch > 0) {
                let last = self.last_holders.entry((claim.namespace.clone(), claim.workload.clone())).or_default();
                if claim.epoch > last.0 {
                    *last = (claim.epoch, origin.cluster.clone());
                }
            }
        }
        let members = self.members.snapshot();
        held.retain(|cluster| members.get(cluster).is_some_and(MemberCluster::is_reachable));
        held
    }

    async fn batch(&mut self) -> Result<(), Error> {
        let requests = std::mem::take(&mut *self.inbox.requests.lock());
        let held = self.find_last_holders(&requests);
        let clock = &self.hub.env().clock;
        let unix_millis = u64::try_from(clock.wall().as_millisecond()).unwrap_or_default();
        let now = Now { monotonic: clock.now() - self.started, unix_millis };
        let (decisions, last_holders) = (&self.decisions, &self.last_holders);
        let assigned = |claim: &Claim| {
            let decision = decisions.get("", &claim.decision)?;
            let (_, stored) = assignment(&decision).filter(|(namespace, _)| *namespace == claim.namespace)?;
            match last_holders.get(&(claim.namespace.clone(), claim.workload.clone())) {
                Some((_, cluster)) if held.contains(cluster) => Some(Assignment { cluster: cluster.clone(), ..stored }),
                _ => Some(stored),
            }
        };
        self.arbiter.expire(now.monotonic);
        let mut answers = Vec::new();
        for (origin, (request, member)) in requests {
            answers.push((self.arbiter.answer(&origin, &request, &assigned, now), origin.node, member));
        }
        self.store().await?;
        let is_grant = |verdict: &Verdict| matches!(verdict, Verdict::Granted { .. });
        if answers.iter().any(|(answer, ..)| answer.verdicts.iter().any(is_grant)) {
            self.confirm_leadership().await?;
        }
        for (answer, node, member) in answers.into_iter().filter(|(answer, ..)| !answer.verdicts.is_empty()) {
            let mut answer = json!(answer);
            answer["hub"] = json!(self.members.hub_id());
            self.scope.spawn_until_cancelled("lease-answer", send(member, node, answer));
        }
        Ok(())
    }

    /// Writes the records that have changed. A renewal changes none.
    async fn store(&mut self) -> Result<(), Error> {
        let records = self.arbiter.records();
        let changed: Vec<_> = records.iter().filter(|(name, record)| self.stored.get(*name) != Some(record)).collect();
        for chunk in changed.chunks(WRITES_MAX) {
            // A write that fails may still have been applied, so until it succeeds the stored record is unknown.
            self.stored.extend(chunk.iter().map(|(name, _)| ((*name).clone(), Record::default())));
            let writes: Vec<_> = chunk.iter().map(|(name, record)| self.write_record(name, record)).collect();
            try_join_all(writes).await?;
            self.stored.extend(chunk.iter().map(|(name, record)| ((*name).clone(), (*record).clone())));
        }
        // One at a time, so that cleaning up never holds up renewals for long.
        if let Some(name) = self.stored.keys().find(|name| !records.contains_key(*name)).cloned() {
            self.stored.insert(name.clone(), Record::default());
            self.hub.delete(&LEASES.path(NAMESPACE, &record_name(&name)), None).await?;
            self.stored.remove(&name);
            self.inbox.wake.notify_one();
        }
        Ok(())
    }

    async fn write_record(&self, name: &str, record: &Record) -> Result<(), Error> {
        tracing::info!(workload = %name, cluster = %record.holder, epoch = record.epoch, "granting at-most-one Lease");
        let spec = json!({"holderIdentity": record.holder, "leaseDurationSeconds": record.seconds});
        let annotations = json!({WORKLOAD_ANNOTATION: name, EPOCH_ANNOTATION: record.epoch.to_string()});
        self.write(&record_name(name), annotations, spec).await
    }

    /// The random value makes it a real write: one that changes nothing would not reach the Raft log.
    async fn confirm_leadership(&self) -> Result<(), Error> {
        let annotations = json!({EPOCH_ANNOTATION: self.arbiter.highest_epoch().to_string()});
        let spec = json!({"holderIdentity": format!("batch-{:x}", self.hub.env().random.u64())});
        self.write(LEADER_LEASE, annotations, spec).await
    }

    async fn write(&self, name: &str, annotations: Value, spec: Value) -> Result<(), Error> {
        let metadata = json!({"name": name, "labels": {FENCING_LABEL: "true"}, "annotations": annotations});
        let lease = json!({"apiVersion": LEASES.api_version, "kind": LEASES.kind, "metadata": metadata, "spec": spec});
        self.hub.apply(&LEASES.path(NAMESPACE, name), MANAGER, &lease).await.map(drop)
    }
}

/// Puts the requests of one member's nodes into the inbox, until the member leaves.
async fn collect(member: MemberCluster, rest: Client, hub_id: String, inbox: Arc<Inbox>) {
    let source = Source::new(&rest, LEASES).namespace(NODE_LEASES).labels(FENCING_LABEL);
    let cluster = &member.cluster.metadata;
    let mut nodes = BTreeMap::<String, Turns>::new();
    let mut sink = |event: Event| {
        let leases = match event {
            Event::Listed(leases) => leases,
            Event::Changed(lease) => vec![lease],
            Event::Deleted(lease) => {
                nodes.remove(text(&lease, "/metadata/name"));
                return;
            }
            Event::Failed(_) => return,
        };
        for lease in leases {
            let meta = Meta::of(&lease).unwrap_or_default();
            let Some(request) = meta.annotations.get(REQUEST_ANNOTATION) else { continue };
            let request = serde_json::from_str::<Request>(request).map_err(|error| object::undecodable(&lease, &error));
            let Ok(request) = request else { continue };
            let (answer, node) = (serde_json::from_str(meta.annotation(ANSWER_ANNOTATION)).ok(), meta.name);
            if nodes.entry(node.clone()).or_default().is_due(&hub_id, &request, answer) {
                let origin = Origin { cluster: cluster.name.clone(), cluster_uid: cluster.uid.clone(), node };
                inbox.requests.lock().insert(origin, (request, rest.clone()));
                inbox.wake.notify_one();
            }
        }
    };
    member.left.run_until_cancelled(Box::pin(watcher::run(&source, &mut sink))).await;
}

async fn send(member: Client, node: String, answer: Value) {
    let patch = json!({"metadata": {"annotations": {ANSWER_ANNOTATION: answer.to_string()}}});
    let path = LEASES.path(NODE_LEASES, &node);
    let sent = member.env().clock.timeout(ANSWER_TIMEOUT, Box::pin(member.patch(&path, &patch))).await;
    if !matches!(sent, Ok(Ok(_))) {
        tracing::debug!(node, ?sent, "failed to answer an at-most-one Lease request");
    }
}

/// Only what a Lease needs of a PlacementDecision: a mistake in another field must not fence running pods.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Leased {
    namespace: String,
    clusters: Vec<Holder>,
    lease_seconds: Option<u32>,
}

#[derive(Deserialize)]
struct Holder {
    name: String,
}

/// The namespace and the holder of an at-most-one decision.
fn assignment(decision: &Value) -> Option<(String, Assignment)> {
    // Every batch looks at every decision, and decodes only the few that have a Lease.
    decision["spec"].get("leaseSeconds")?;
    let Leased { namespace, clusters, lease_seconds } = object::spec(decision).ok()?;
    let [cluster] = &clusters[..] else { return None };
    let seconds = lease_seconds.filter(|seconds| *seconds > 0)?;
    Some((namespace, Assignment { seconds, cluster: cluster.name.clone() }))
}

/// A readable, valid and unique object name for the Lease `NAMESPACE/KIND/NAME`.
fn record_name(lease: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let readable: String = lease.chars().take(100).map(plain).collect();
    format!("{LEADER_LEASE}-{readable}-{}", hex::encode(&Sha256::digest(lease)[..8]))
}

#[cfg(test)]
mod tests;
