//! The conditions of a hub's Clusters and Placements as gauges. Only the leader has them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind};
use prometheus::{IntGaugeVec, Opts, Registry};
use quorate_env::{Env, Scope};
use quorate_federation::cluster::GROUP;
use quorate_reflector::{Event, Retry, Watch};

const VERSION: &str = "v1alpha1";
const RETRY: Retry = Retry::between(Duration::from_millis(200), Duration::from_secs(30));

/// By the object's `NAMESPACE/NAME` or `NAME`, whether each of its conditions is true.
type Conditions = BTreeMap<String, BTreeMap<String, bool>>;

#[derive(Clone)]
pub(crate) struct HubMetrics {
    clusters: IntGaugeVec,
    placements: IntGaugeVec,
}

impl HubMetrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        // Prometheus gives the labels `cluster` and `namespace` to the target.
        let gauges = |name: &str, label: &str| {
            let gauges = IntGaugeVec::new(Opts::new(name, "1 if the condition is true."), &[label, "condition"])?;
            registry.register(Box::new(gauges.clone())).map(|()| gauges)
        };
        Ok(Self {
            clusters: gauges("quorate_federation_cluster_condition", "member_cluster")?,
            placements: gauges("quorate_federation_placement_condition", "placement")?,
        })
    }

    pub(crate) fn follow(&self, client: &kube::Client, env: &Env, scope: &Scope) {
        let kinds =
            [("Cluster", &self.clusters), ("Placement", &self.placements), ("ClusterPlacement", &self.placements)];
        for (kind, gauges) in kinds {
            let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind));
            let api = Api::<DynamicObject>::all_with(client.clone(), &resource);
            let mut events = Watch::new(api, env).retry(RETRY).optional().events();
            let mut series = Series { gauges: gauges.clone(), shown: Conditions::new(), listed: Conditions::new() };
            scope.spawn_lasting_until_cancelled(&format!("metrics-{}", resource.plural), async move {
                while let Some(event) = events.next().await {
                    series.note(event);
                }
            });
        }
    }
}

/// The series of one kind. They are removed with it, since a former leader would report stale conditions.
struct Series {
    gauges: IntGaugeVec,
    shown: Conditions,
    /// Of a list that is being received.
    listed: Conditions,
}

impl Series {
    fn note(&mut self, event: Event<DynamicObject>) {
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(object) => drop(self.listed.insert(key(&object), conditions(&object))),
            Event::InitDone => {
                let listed = std::mem::take(&mut self.listed);
                self.replace_all(listed);
            }
            Event::Apply(object) => self.set(key(&object), conditions(&object)),
            Event::Delete(object) => self.set(key(&object), BTreeMap::new()),
        }
    }

    fn replace_all(&mut self, mut all: Conditions) {
        for key in self.shown.keys() {
            all.entry(key.clone()).or_default();
        }
        for (key, conditions) in all {
            self.set(key, conditions);
        }
    }

    fn set(&mut self, key: String, conditions: BTreeMap<String, bool>) {
        for gone in self.shown.remove(&key).unwrap_or_default().keys().filter(|old| !conditions.contains_key(*old)) {
            if let Err(error) = self.gauges.remove_label_values(&[&key, gone]) {
                tracing::debug!(%error, key, "the series was removed before");
            }
        }
        for (condition, holds) in &conditions {
            self.gauges.with_label_values(&[&key, condition]).set((*holds).into());
        }
        if !conditions.is_empty() {
            self.shown.insert(key, conditions);
        }
    }
}

impl Drop for Series {
    fn drop(&mut self) {
        self.replace_all(Conditions::new());
    }
}

fn key(object: &DynamicObject) -> String {
    [&object.metadata.namespace, &object.metadata.name].into_iter().flatten().cloned().collect::<Vec<_>>().join("/")
}

fn conditions(object: &DynamicObject) -> BTreeMap<String, bool> {
    let all = object.data["status"]["conditions"].as_array().into_iter().flatten();
    all.filter_map(|own| Some((own["type"].as_str()?.to_owned(), own["status"] == "True"))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn series_follow_the_conditions_and_go_with_the_object_or_the_leadership() {
        let registry = Registry::new();
        let gauges = HubMetrics::register(&registry).unwrap().placements;
        let mut series = Series { gauges, shown: Conditions::new(), listed: Conditions::new() };
        let object = |name: &str, condition: &str, status: &str| {
            let status = json!({"conditions": [{"type": condition, "status": status}]});
            serde_json::from_value(json!({"metadata": {"namespace": "n", "name": name}, "status": status})).unwrap()
        };
        let page = || {
            let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
            text.lines().filter_map(|line| Some(line.split_once('{')?.1.replace('"', ""))).collect::<Vec<_>>()
        };
        series.note(Event::Apply(object("a", "Complete", "False")));
        assert_eq!(page(), ["condition=Complete,placement=n/a} 0"]);
        series.note(Event::Apply(object("a", "Ready", "True")));
        assert_eq!(page(), ["condition=Ready,placement=n/a} 1"]);
        for event in [Event::Init, Event::InitApply(object("b", "Ready", "Unknown")), Event::InitDone] {
            series.note(event);
        }
        assert_eq!(page(), ["condition=Ready,placement=n/b} 0"]);
        drop(series);
        assert_eq!(page(), [""; 0]);
    }
}
