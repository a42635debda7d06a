//! Publishes the schedule: the due volumes on each Node, and a condition on each claim. It never waits for the bucket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use quorate_api::quorate::volumes::node::BACKUPS_DUE;
use quorate_env::contain::{Panic, Quarantine};
use quorate_reflector::client::{Client, Error, Request};
use quorate_reflector::events::{self, Event, Recorder, Severity};
use quorate_reflector::{Cache, Retry, Watch, key};
use quorate_restic::protocol::{BEGIN, FINISH, GROUP, LOCATE, PROXY, RESOURCE};
use quorate_restic::record::{CONDITION, Condition, INTERVAL, Record};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::leader::{CLAIMS, Leader, NODES};
use crate::routes::Routes;
use crate::volume::{Claim, Policy, Volume, annotation};
use crate::{inventory, maintenance, schedule};

/// Between two passes while nothing changes.
const TICK: Duration = Duration::from_secs(2);
/// Between two passes at least.
const PAUSE: Duration = Duration::from_millis(250);
const WATCH_RETRY: Retry = Retry::every(Duration::from_secs(1));
/// The role and the Nodes are not watched, so they are written again after this.
const RESYNC: Duration = Duration::from_secs(30);
const MAX_DUE_PER_NODE: usize = 32;
const COMPONENT: &str = "volume-backup";
const ROLE: &str = "quorate:volume-backups";

/// Serves `routes` and runs the background tasks until it is dropped.
pub fn run(leader: Leader, routes: &Routes) -> BoxFuture<'static, ()> {
    let leader = Arc::new(leader);
    *routes.leader.lock() = Arc::downgrade(&leader);

    Box::pin(async move {
        let controller = Controller {
            leader: &leader,
            volumes: Cache::default(),
            claims: Cache::default(),
            intervals: Cache::default(),
            changed: Notify::new(),
            quarantine: Quarantine::new(COMPONENT, &leader.api.env().clock),
        };
        let api = &leader.api;
        let interval = |class: &Value| annotation(class, INTERVAL).map(str::to_owned);

        let tasks = [
            controller
                .follow(watch::<PersistentVolume>(api), &controller.volumes, |object| Some(Volume::read(object)))
                .boxed(),
            controller
                .follow(watch::<PersistentVolumeClaim>(api), &controller.claims, |object| Some(Claim::read(object)))
                .boxed(),
            controller.follow(watch::<StorageClass>(api), &controller.intervals, interval).boxed(),
            controller.run().boxed(),
            inventory::follow_catalogs(&leader).boxed(),
            inventory::sweep_periodically(&leader).boxed(),
            maintenance::run(&leader).boxed(),
        ];
        futures::future::join_all(tasks).await;
    })
}

fn watch<K: kube::Resource<DynamicType = ()>>(api: &Client) -> Watch {
    Watch::new(Api::<K>::all(api.kube().clone()), api.env()).retry(WATCH_RETRY)
}

struct Controller<'a> {
    leader: &'a Leader,
    volumes: Cache<Volume>,
    claims: Cache<Claim>,
    intervals: Cache<String>,
    changed: Notify,
    /// By the volume's name.
    quarantine: Quarantine<String>,
}

/// A volume that has or wants backups.
struct Subject {
    volume: Volume,
    policy: Policy,
    claim: Option<Claim>,
}

impl Controller<'_> {
    async fn follow<T>(&self, watch: Watch, cache: &Cache<T>, read: fn(&Value) -> Option<T>) {
        let entry = |object| (key(&object), read(&object));
        cache.clone().follow(watch.events(), entry, |_| self.changed.notify_one()).await;
    }

    async fn run(&self) {
        let clock = &self.leader.api.env().clock;
        let mut published = BTreeMap::new();
        let mut resync_at = clock.now();

        loop {
            self.quarantine.release_due();
            let subjects = self.subjects().unwrap_or_default();
            let volumes = subjects.iter().map(|subject| (subject.volume.clone(), subject.policy.clone()));
            self.leader.volumes.send_replace(Arc::new(volumes.collect()));

            let is_resync = !subjects.is_empty() && clock.now() >= resync_at;
            if is_resync {
                resync_at = clock.now() + RESYNC;
                if let Err(error) = self.authorize_nodes().await {
                    tracing::warn!(%error, "cannot grant nodes the role {ROLE}");
                }
            }

            self.publish_due(&subjects, &mut published, is_resync).await;
            for subject in &subjects {
                if let Err(error) = self.publish_condition(subject).await {
                    tracing::debug!(volume = subject.volume.name, %error, "cannot set the claim's backup condition");
                }
            }

            clock.sleep(PAUSE).await;
            tokio::select! {
                () = self.changed.notified() => {}
                () = clock.sleep(TICK), if !subjects.is_empty() || !published.is_empty() => {}
            }
        }
    }

    /// Requested backups come first, then the volumes whose last attempt is oldest.
    fn subjects(&self) -> Option<Vec<Subject>> {
        let volumes = self.volumes.snapshot();
        let claims = self.claims.snapshot();
        let intervals = self.intervals.snapshot();

        let mut subjects = Vec::new();
        for volume in volumes.as_ref()?.values().map(Arc::as_ref) {
            let claim = claims.as_ref()?.get(&(volume.claim_namespace.clone(), volume.claim_name.clone()));
            let claim = claim.map(Arc::as_ref).filter(|claim| claim.uid == volume.claim_uid);
            let interval =
                intervals.as_ref()?.get(&(String::new(), volume.class.clone())).map(|interval| interval.as_str());
            let policy = Policy::of(volume, claim, interval);

            let has_traces = volume.record != Record::default() || claim.is_some_and(|claim| claim.condition.is_some());
            if has_traces || volume.is_superseded() || volume.has_open_request() || policy != Policy::default() {
                let policy = if self.leader.offsite.is_rehearsal() { Policy::default() } else { policy };
                subjects.push(Subject { volume: volume.clone(), policy, claim: claim.cloned() });
            }
        }

        subjects.sort_by_key(|Subject { volume, .. }| {
            let failed = volume.record.failure.as_ref().map(|failure| failure.time);
            (!volume.has_open_request(), failed.or(volume.record.last.as_ref().map(|last| last.time)))
        });
        Some(subjects)
    }

    /// The routes narrow this to each node's own volumes.
    async fn authorize_nodes(&self) -> Result<(), Error> {
        const RBAC: &str = "rbac.authorization.k8s.io";
        let resources = [BEGIN, FINISH, LOCATE, PROXY].map(|subresource| format!("{RESOURCE}/{subresource}"));
        let role = json!({
            "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRole", "metadata": {"name": ROLE},
            "rules": [{"apiGroups": [GROUP], "resources": resources, "verbs": ["create", "delete", "get"]}],
        });
        let binding = json!({
            "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRoleBinding", "metadata": {"name": ROLE},
            "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": ROLE},
            "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": "system:nodes"}],
        });

        for (plural, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
            self.leader.api.apply(&format!("/apis/{RBAC}/v1/{plural}/{ROLE}"), ROLE, &object).await?;
        }
        Ok(())
    }

    /// `published` has what this term last wrote to each Node.
    async fn publish_due(&self, subjects: &[Subject], published: &mut BTreeMap<String, String>, is_resync: bool) {
        let busy = published.iter().filter(|(_, list)| !list.is_empty());
        let mut due: BTreeMap<String, Vec<&str>> = busy.map(|(node, _)| (node.clone(), Vec::new())).collect();
        for subject @ Subject { volume, policy, .. } in subjects {
            let Some(node) = &volume.node else { continue };
            let names = due.entry(node.clone()).or_default();
            let is_due = || schedule::is_due(volume, policy, self.leader.now());
            if names.len() < MAX_DUE_PER_NODE && self.decide(subject, is_due).await == Some(true) {
                names.push(&volume.name);
            }
        }
        published.retain(|node, _| due.contains_key(node));

        for (node, names) in due {
            let list = names.join(",");
            if published.get(&node) == Some(&list) && (list.is_empty() || !is_resync) {
                continue;
            }

            let patch = json!({"metadata": {"annotations": {BACKUPS_DUE: (!list.is_empty()).then_some(&list)}}});
            match self.leader.api.patch(&NODES.path("", &node), &patch).await {
                Err(error) if !error.is_not_found() => tracing::debug!(node, %error, "cannot ask a node for backups"),
                _ => drop(published.insert(node, list)),
            }
        }
    }

    /// `None` while the volume is held after a panic, which is reported on its claim.
    async fn decide<T>(&self, Subject { volume, .. }: &Subject, decision: impl FnOnce() -> T) -> Option<T> {
        if let Ok(decided) = self.quarantine.run(&volume.name, decision) {
            return decided;
        }

        let metadata = json!({"namespace": volume.claim_namespace, "name": volume.claim_name, "uid": volume.claim_uid});
        let claim =
            events::reference(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}));
        let event = Event::new(claim, Severity::Warning, Panic::REASON, Panic.to_string());
        Recorder::core(self.leader.api.clone(), COMPONENT).publish(event).await;
        None
    }

    async fn publish_condition(&self, subject @ Subject { volume, policy, claim }: &Subject) -> Result<(), Error> {
        let condition = || schedule::condition(volume, policy, self.leader.now());
        let Some(wanted) = self.decide(subject, condition).await else { return Ok(()) };
        let Some(claim) = claim.as_ref().filter(|claim| claim.condition != wanted) else { return Ok(()) };

        let condition = match wanted {
            None => json!({"type": CONDITION, "$patch": "delete"}),
            Some(Condition { status, reason, message, last_backup }) => {
                let time = last_backup.map(|time| time.to_string());
                let mut condition = json!({"type": CONDITION, "status": status, "reason": reason, "message": message, "lastProbeTime": time});
                if claim.condition.as_ref().is_none_or(|known| known.status != status) {
                    condition["lastTransitionTime"] = self.leader.api.now().into();
                }
                condition
            }
        };

        let path = format!("{}/status", CLAIMS.path(&volume.claim_namespace, &volume.claim_name));
        let patch = json!({"metadata": {"uid": claim.uid}, "status": {"conditions": [condition]}});
        self.leader.api.request(&Request::strategic_patch(&path, &patch)).await.map(drop)
    }
}
