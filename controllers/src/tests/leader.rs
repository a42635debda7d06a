//! All controllers on a paused clock, under a leader that can be replaced between any two writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use http::{Method, Request};
use kube::client::Body;
use quorate_env::{Env, Scope};
use serde_json::{Value, json};

use crate::plan::PatchKind;
use crate::run;
use crate::testing::{Address, Fake, Place, World};

/// Everything lives in the namespace `a`.
pub(super) struct Leader {
    pub(super) fake: Fake,
    pub(super) env: Env,
    upstream: kube::Client,
    scope: Scope,
}

impl Leader {
    pub(super) fn start(time: &str) -> Self {
        let fake = Fake::default();
        Self::start_with(time, fake.client(), fake)
    }

    /// `upstream` is the API that the controllers see: the fake, or something in front of it.
    pub(super) fn start_with(time: &str, upstream: kube::Client, fake: Fake) -> Self {
        let leader = Self { fake, env: Env::simulated(time.parse().unwrap(), 1), upstream, scope: Scope::root("test") };
        leader.run(i64::MAX);
        leader
    }

    fn run(&self, writes: i64) {
        let (upstream, left) = (self.upstream.clone(), Arc::new(AtomicI64::new(writes)));
        let service = tower::service_fn(move |request: Request<Body>| {
            let counts = request.method() != Method::GET && !request.uri().path().contains("/events");
            let dead = counts && left.fetch_sub(1, Ordering::Relaxed) <= 0;
            let upstream = upstream.clone();
            async move {
                if dead {
                    std::future::pending::<()>().await;
                }
                upstream.send(request).await
            }
        });
        let settings = super::settings(kube::Client::new(service, "default"));
        self.scope.spawn("controllers", run(settings, self.env.clone(), self.scope.child("controllers")));
    }

    /// Starts a new term, with empty memory. It dies after this many writes.
    pub(super) async fn replace(&mut self, writes: i64) {
        let old = std::mem::replace(&mut self.scope, Scope::root("test"));
        drop(old.close(Duration::from_secs(1)).await);
        self.run(writes);
    }

    pub(super) async fn wait(&self, seconds: u64) {
        self.env.clock.sleep(Duration::from_secs(seconds)).await;
        self.fake.world().now = self.env.clock.wall();
    }

    pub(super) fn create(&self, group: &str, plural: &str, object: Value) {
        self.fake.world().now = self.env.clock.wall();
        self.fake.act(|world| world.create(Address::new(group, plural, "a", ""), object).unwrap());
    }

    pub(super) fn patch(&self, group: &str, plural: &str, name: &str, patch: &Value) {
        let subresource = if patch.get("status").is_some() { "status" } else { "" }.to_owned();
        let place = Place { address: Address::new(group, plural, "a", name), subresource };
        self.fake.act(|world| world.patch(&place, PatchKind::Merge, patch).unwrap());
    }

    pub(super) fn delete(&self, group: &str, plural: &str, name: &str) {
        self.fake.act(|world| world.delete(&Address::new(group, plural, "a", name), &json!({})).unwrap());
    }

    pub(super) fn list(&self, plural: &str) -> Vec<Value> {
        self.fake.world().list(plural).into_iter().cloned().collect()
    }

    /// The status of the only object of a kind.
    pub(super) fn status(&self, plural: &str) -> Value {
        let [object] = &self.list(plural)[..] else { panic!("not exactly one of {plural}") };
        object["status"].clone()
    }

    /// Every object of a kind that was ever created, as it was then.
    pub(super) fn created(&self, plural: &str) -> Vec<Value> {
        let added = |world: &World| {
            let records = world.log.iter().filter(|record| record.address.plural == plural && record.kind == "ADDED");
            records.map(|record| record.object.clone()).collect()
        };
        added(&self.fake.world())
    }

    /// How often an event with this reason was recorded.
    pub(super) fn events(&self, reason: &str) -> u64 {
        let events = self.list("events").into_iter().filter(|event| event["reason"] == reason);
        events.map(|event| event["series"]["count"].as_u64().unwrap_or(1)).sum()
    }

    /// The names of the pods that have neither ended nor been deleted.
    pub(super) fn running(&self) -> Vec<String> {
        let runs = |pod: &Value| {
            pod["metadata"]["deletionTimestamp"].is_null()
                && pod["status"]["phase"].as_str().is_none_or(|phase| phase == "Running")
        };
        self.list("pods")
            .into_iter()
            .filter(runs)
            .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
            .collect()
    }

    /// Ends a pod as its node would.
    pub(super) fn exit(&self, pod: &str, code: i32) {
        let state = json!({"terminated": {"exitCode": code, "finishedAt": self.env.clock.wall().to_string()}});
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        self.patch(
            "",
            "pods",
            pod,
            &json!({"status": {"phase": phase, "containerStatuses": [{"name": "c", "state": state}]}}),
        );
    }
}

/// The conditions of a status, as `Type=Status/Reason`.
pub(super) fn conditions(status: &Value) -> String {
    let text = |condition: &Value, field: &str| condition[field].as_str().unwrap().to_owned();
    let all = status["conditions"].as_array().into_iter().flatten();
    let all = all.map(|own| format!("{}={}/{}", text(own, "type"), text(own, "status"), text(own, "reason")));
    all.collect::<Vec<_>>().join(" ")
}

/// A Job's spec with what the API server would add.
pub(super) fn job_spec(mut spec: Value) -> Value {
    spec["selector"] = json!({"matchLabels": {"job": "work"}});
    let restart = spec.get("restartPolicy").cloned().unwrap_or(json!("Never"));
    spec["template"] = json!({
        "metadata": {"labels": {"job": "work"}},
        "spec": {"restartPolicy": restart, "containers": [{"name": "c", "image": "busybox:1"}]},
    });
    spec
}
