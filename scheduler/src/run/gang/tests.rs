//! The loop's decisions on gangs, on nodes of 4 CPUs. No request is answered, so a binding stays assumed.

use std::convert::Infallible;
use std::time::Duration;

use kube::api::ObjectMeta;
use quorate_env::{Env, Scope};
use serde_json::{Value, json};

use super::groups::Group;
use super::*;
use crate::metrics::Metrics;
use crate::node::NodeInfo;
use crate::run::preempt::Observed;
use crate::run::{Change, Settings};
use crate::view::Source;

const START: &str = "2026-01-01T00:00:00Z";

struct Stage(Scheduler);

fn key(name: &str) -> PodKey {
    ("a".to_owned(), name.to_owned())
}

impl Stage {
    fn new(nodes: usize) -> Self {
        let silent =
            tower::service_fn(|_| std::future::pending::<Result<http::Response<kube::client::Body>, Infallible>>());
        let metrics = Metrics::register(&prometheus::Registry::new()).unwrap();
        let settings = Settings::new(kube::Client::new(silent, "a"), metrics);
        let mut scheduler = Scheduler::new(settings, Env::simulated(START.parse().unwrap(), 1), &Scope::root("test"));
        for source in Source::ALL {
            scheduler.learn(Change::Listed(source, Vec::new()));
        }
        scheduler.observe_groups(Update::All(BTreeMap::new()));
        for number in 0..nodes {
            let node =
                json!({"metadata": {"name": format!("n{number}")}, "status": {"allocatable": {"cpu": 4, "pods": 9}}});
            scheduler.learn(Change::Node(Box::new(NodeInfo::from_json(&node).unwrap())));
        }
        Self(scheduler)
    }

    /// Groups of the same age are senior by their name.
    fn gang(&mut self, name: &str, min_count: usize, pods: usize, cpus: usize) {
        let group = Group::from_json(
            &ObjectMeta::default(),
            &json!({"spec": {"schedulingPolicy": {"gang": {"minCount": min_count}}}}),
        );
        self.0.observe_groups(Update::One(key(name), Some(group)));
        for number in 0..pods {
            self.pod(&format!("{name}-{number}"), cpus, json!({"schedulingGroup": {"podGroupName": name}}), "Pending");
        }
    }

    /// A pod that ends, unless `spec` says otherwise.
    fn pod(&mut self, name: &str, cpus: usize, mut spec: Value, phase: &str) {
        spec["containers"] = json!([{"resources": {"requests": {"cpu": cpus}}}]);
        spec["schedulerName"] = "default-scheduler".into();
        spec.as_object_mut().unwrap().entry("restartPolicy").or_insert("Never".into());
        let status = json!({"phase": phase, "startTime": spec.get("nodeName").map(|_| START)});
        let pod = json!({"metadata": {"namespace": "a", "name": name, "uid": name}, "spec": spec, "status": status});
        self.0.learn(Change::Pod(Box::new(PodInfo::from_json(&pod).unwrap())));
        self.0.observe_for_preemption(Observed::pod(key(name), &pod));
    }

    fn end(&mut self, name: &str) {
        self.0.learn(Change::Gone(Source::Pods, key(name)));
    }

    /// The pods that have been assumed so far and are still there.
    async fn decide(&mut self) -> String {
        for _ in 0..2 {
            self.0.env.clock.sleep(Duration::from_secs(1)).await;
            self.0.queue.release(self.0.env.clock.now());
            while self.0.may_decide(0) {
                drop(self.0.decide());
            }
        }
        self.0.assumed.keys().map(|key| key.1.as_str()).collect::<Vec<_>>().join(" ")
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_round_of_a_job_counts_the_members_that_have_succeeded() {
    let mut stage = Stage::new(1);
    stage.gang("job", 4, 2, 1);
    assert_eq!(stage.decide().await, "");
    for name in ["done-0", "done-1"] {
        stage.pod(name, 1, json!({"nodeName": "n0", "schedulingGroup": {"podGroupName": "job"}}), "Succeeded");
    }
    assert_eq!(stage.decide().await, "job-0 job-1");
}

#[tokio::test(start_paused = true)]
async fn the_oldest_gang_collects_freed_room_and_only_short_pods_fill_the_gap() {
    let mut stage = Stage::new(1);
    for name in ["first", "second"] {
        stage.pod(name, 2, json!({"nodeName": "n0", "activeDeadlineSeconds": 100}), "Running");
    }
    stage.gang("younger", 2, 2, 1);
    stage.gang("elder", 2, 2, 2);
    assert_eq!(stage.decide().await, "");
    stage.end("first");
    stage.pod("unknown", 1, json!({}), "Pending");
    stage.pod("long", 1, json!({"activeDeadlineSeconds": 99}), "Pending");
    stage.pod("short", 1, json!({"activeDeadlineSeconds": 60}), "Pending");
    assert_eq!(stage.decide().await, "short");
    stage.end("short");
    stage.end("second");
    assert_eq!(stage.decide().await, "elder-0 elder-1");
}

#[tokio::test(start_paused = true)]
async fn a_gang_holds_nothing_behind_a_service_and_keeps_no_service_down() {
    let service = |node: &str| json!({"restartPolicy": "Always", "nodeName": node});
    let mut stage = Stage::new(1);
    stage.pod("service", 1, service("n0"), "Running");
    stage.gang("gang", 2, 2, 2);
    stage.decide().await;
    stage.pod("task", 1, json!({}), "Pending");
    assert_eq!(stage.decide().await, "task");

    let mut stage = Stage::new(1);
    stage.pod("running", 1, json!({"nodeName": "n0"}), "Running");
    stage.gang("gang", 2, 2, 2);
    stage.decide().await;
    stage.pod("task", 1, json!({}), "Pending");
    assert_eq!(stage.decide().await, "");
    stage.end("gang-0");
    assert_eq!(stage.decide().await, "task");
    stage.gang("gang", 2, 2, 2);
    stage.decide().await;
    stage.pod("service", 1, service(""), "Pending");
    assert_eq!(stage.decide().await, "service task");
}
