//! One watch for each kind that the page shows, whatever the number of open pages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use quorate_env::{Backoff, Env, Scope};
use quorate_reflector::{Event, Failure, Retry, Stage, Watch};
use serde_json::{Value, json};

use crate::client;
use crate::model::Model;
use crate::rows::{self, federation, items, rollout, text};

/// The newest events that are kept. An object's older ones are looked up when it is opened.
const EVENTS_MAX: usize = 1000;
const RETRY_MIN: Duration = Duration::from_millis(100);
/// After 403 and 404, which last until an administrator acts.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
const RETRY: Retry = Retry { refused: Some(REFUSED_PAUSE), ..Retry::between(RETRY_MIN, Duration::from_secs(2)) };
const FEDERATION: &str = "federation.quorate.io/v1alpha1";

#[derive(Clone, Copy)]
pub(crate) struct Kind {
    /// Also the name of its table.
    pub name: &'static str,
    api_version: &'static str,
    plural: &'static str,
    pub is_namespaced: bool,
    row: fn(&Value) -> Value,
}

const fn kind(
    name: &'static str,
    api_version: &'static str,
    plural: &'static str,
    is_namespaced: bool,
    row: fn(&Value) -> Value,
) -> Kind {
    Kind { name, api_version, plural, is_namespaced, row }
}

const EVERYWHERE: [Kind; 10] = [
    kind("Node", "v1", "nodes", false, rows::node),
    kind("Pod", "v1", "pods", true, rows::pod),
    kind("Event", "v1", "events", true, rows::event),
    kind("Deployment", "apps/v1", "deployments", true, rollout::deployment),
    kind("StatefulSet", "apps/v1", "statefulsets", true, rollout::stateful_set),
    kind("DaemonSet", "apps/v1", "daemonsets", true, rollout::daemon_set),
    kind("Job", "batch/v1", "jobs", true, rows::job),
    kind("CronJob", "batch/v1", "cronjobs", true, rows::cron_job),
    kind("Service", "v1", "services", true, rows::service),
    kind("PersistentVolumeClaim", "v1", "persistentvolumeclaims", true, rows::claim),
];

const ON_A_HUB: [Kind; 6] = [
    kind("Cluster", FEDERATION, "clusters", false, federation::cluster),
    kind("Placement", FEDERATION, "placements", true, federation::placement),
    kind("ClusterPlacement", FEDERATION, "clusterplacements", false, federation::placement),
    kind(DECISION, FEDERATION, "placementdecisions", false, federation::decision),
    kind("ServiceExport", "multicluster.x-k8s.io/v1beta1", "serviceexports", true, federation::export),
    // Each importing cluster decides its routes itself, so they are read from the members, through the hub's view.
    kind(ROUTE, "discovery.k8s.io/v1", "endpointslices", true, federation::route),
];
const ROUTE: &str = "Route";
const DECISION: &str = "PlacementDecision";

impl Kind {
    pub(crate) fn named(name: &str) -> Option<Self> {
        EVERYWHERE.into_iter().chain(ON_A_HUB).find(|kind| kind.name == name && name != ROUTE)
    }

    fn resource(&self) -> ApiResource {
        let (group, version) = self.api_version.split_once('/').unwrap_or(("", self.api_version));
        ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, self.name), self.plural)
    }

    pub(crate) fn collection(&self, namespace: Option<&str>) -> String {
        <DynamicObject as kube::Resource>::url_path(&self.resource(), namespace.filter(|_| self.is_namespaced))
    }

    fn watch(&self, client: &kube::Client, namespace: Option<&str>, env: &Env) -> Watch {
        let path = self.collection(namespace);
        if self.name != ROUTE {
            return Watch::at(client, &path, env);
        }

        let view = format!("{}/all/proxy{path}", ON_A_HUB[0].collection(None));
        Watch::at(client, &view, env).labels(federation::SOURCE_LABEL)
    }

    fn key(&self, object: &Value) -> String {
        match self.name {
            // Members have slices of the same name.
            ROUTE => text(object, "/metadata/uid").to_owned(),
            _ => rows::key(object),
        }
    }
}

pub(crate) fn start(client: &kube::Client, namespace: Option<&str>, model: &Model, env: &Env, scope: &Scope) {
    let follow = {
        let (client, namespace) = (client.clone(), namespace.map(str::to_owned));
        let (model, env, scope) = (model.clone(), env.clone(), scope.clone());
        move |kind: Kind| {
            let watch = kind.watch(&client, namespace.as_deref(), &env);
            let table = Table::new(kind, model.clone());
            scope.spawn_lasting_until_cancelled(kind.name, table.follow(watch));
        }
    };
    // The tables whose rows the page can open.
    let kinds = EVERYWHERE.into_iter().chain(ON_A_HUB).map(|kind| kind.name);
    model.put("console", "kinds", &kinds.filter(|name| ![ROUTE, DECISION].contains(name)).collect());

    EVERYWHERE.into_iter().for_each(&follow);
    let (client, model, env) = (client.clone(), model.clone(), env.clone());
    scope.spawn_until_cancelled("hub", async move {
        // A hub that has just started installs its API a moment later.
        let mut backoff = Backoff::new(RETRY_MIN, REFUSED_PAUSE, env.random.clone());
        while !is_hub(&client).await {
            env.clock.sleep(backoff.next_delay()).await;
        }
        model.put("console", "hub", &json!(true));
        ON_A_HUB.into_iter().for_each(follow);
    });
}

async fn is_hub(client: &kube::Client) -> bool {
    let discovery = client::get(client, &format!("/apis/{FEDERATION}")).await.unwrap_or_default();
    items(&discovery, "/resources").iter().any(|resource| resource["name"] == "clusters")
}

/// One kind's rows in the model.
struct Table {
    kind: Kind,
    model: Model,
    /// The key of each row, with its time if it is an event.
    keys: BTreeMap<String, String>,
    /// Events only, oldest first.
    by_time: BTreeSet<(String, String)>,
    /// Rows that the running list has not brought yet. The page keeps showing them meanwhile.
    unconfirmed: BTreeSet<String>,
}

impl Table {
    fn new(kind: Kind, model: Model) -> Self {
        model.put("watches", kind.name, &json!({"loading": true}));
        Self { kind, model, keys: BTreeMap::new(), by_time: BTreeSet::new(), unconfirmed: BTreeSet::new() }
    }

    async fn follow(mut self, watch: Watch) {
        // After any answer but an outage the version may be useless, for example because the cluster was restored.
        let mut results = watch.retry(RETRY).relist_if(|failure| !is_outage(failure)).results();
        while let Some(result) = results.next().await {
            match result {
                Ok(event) => self.apply(event),
                Err(failure) if failure.stage != Stage::List && (is_outage(&failure) || failure.is_expired()) => {}
                Err(Failure { error, .. }) => {
                    let problem = json!({"code": error.code().unwrap_or(0), "message": error.message()});
                    self.model.put("watches", self.kind.name, &problem);
                }
            }
        }
    }

    fn apply(&mut self, event: Event<Value>) {
        match event {
            Event::Init => self.unconfirmed = self.keys.keys().cloned().collect(),
            Event::InitApply(object) | Event::Apply(object) => self.put(&object),
            Event::Delete(object) => self.remove(&self.kind.key(&object)),
            Event::InitDone => {
                for key in std::mem::take(&mut self.unconfirmed) {
                    self.remove(&key);
                }
                self.model.remove("watches", self.kind.name);
            }
        }
    }

    fn put(&mut self, object: &Value) {
        let (key, row) = (self.kind.key(object), (self.kind.row)(object));
        self.unconfirmed.remove(&key);
        self.model.put(self.kind.name, &key, &row);
        let time = text(&row, "/time").to_owned();
        let before = self.keys.insert(key.clone(), time.clone());
        if self.kind.name == "Event" {
            self.by_time.remove(&(before.unwrap_or_default(), key.clone()));
            self.by_time.insert((time, key));
            if let Some((_, oldest)) = self.by_time.first().filter(|_| self.by_time.len() > EVENTS_MAX).cloned() {
                self.remove(&oldest);
            }
        }
    }

    fn remove(&mut self, key: &str) {
        self.model.remove(self.kind.name, key);
        if let Some((key, time)) = self.keys.remove_entry(key) {
            self.by_time.remove(&(time, key));
        }
    }
}

/// An outage leaves the watch resumable, and the page reports it from the members' status.
fn is_outage(failure: &Failure) -> bool {
    matches!(failure.error.code(), None | Some(429 | 503))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(kind: &str) -> Table {
        Table::new(Kind::named(kind).unwrap(), Model::start(&Env::real(), &Scope::root("test")))
    }

    #[tokio::test]
    async fn a_new_list_removes_what_was_deleted_meanwhile() {
        let (mut table, node) = (table("Node"), |name: &str| json!({"metadata": {"name": name}}));
        for event in [Event::Apply(node("a")), Event::Apply(node("b")), Event::Init, Event::InitApply(node("b"))] {
            table.apply(event);
        }
        assert_eq!(table.keys.keys().collect::<Vec<_>>(), ["a", "b"]);
        table.apply(Event::InitDone);
        assert_eq!(table.keys.keys().collect::<Vec<_>>(), ["b"]);
    }

    #[tokio::test]
    async fn only_the_newest_events_are_kept() {
        let mut table = table("Event");
        let event = |name: usize, time: usize| {
            Event::Apply(json!({"metadata": {"name": name.to_string()}, "lastTimestamp": format!("{time:05}")}))
        };
        (0..EVENTS_MAX).for_each(|number| table.apply(event(number, number)));
        table.apply(event(0, 5000));
        table.apply(event(5001, 5001));
        assert_eq!((table.keys.len(), table.by_time.len()), (EVENTS_MAX, EVENTS_MAX));
        assert!(table.keys.contains_key("0") && !table.keys.contains_key("1"));
    }
}
