//! How much the planner does for one change, by counts.

use serde_json::{Value, json};

use super::lab::Lab;
use super::{CLAIMS, create, make_ready, only, stateful_set, with};
use crate::client::items;
use crate::propagate::planner::TICK;

#[tokio::test(start_paused = true)]
async fn a_change_in_one_cluster_replans_only_its_copies() {
    let mut lab = Lab::new();
    for cluster in ["eu", "us"] {
        create(&lab.hub, "Secret", cluster, Value::Null);
        lab.place(cluster, with(only(cluster), "resources", json!([{ "name": cluster }]))).await;
    }

    create(&lab.hub, "Secret", "both", Value::Null);
    lab.place("both", json!({"resources": [{"name": "both"}]})).await;
    let in_us = (3, ["namespace/shop", "secret/both", "secret/us"].map(str::to_owned).to_vec());

    lab.us.patch(CLAIMS, "shop", "data", &json!({}));
    lab.hub.rest().env().clock.sleep(TICK).await;
    assert_eq!(lab.replanned(), in_us, "a new claim");

    lab.settle().await;
    lab.lost.insert("us");
    assert_eq!(lab.replanned(), in_us, "an outage");

    lab.settle().await;
    lab.statuses["eu"]["free"] = json!({"cpu": "1", "memory": "1Gi"});
    assert_eq!(lab.replanned(), (0, Vec::new()), "a change that no target depends on");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_becomes_stable_concerns_only_the_decisions_that_wait_for_it() {
    let mut lab = Lab::new();
    lab.place("shop", json!({"strategy": "Divide", "failover": {"failback": "Automatic"}})).await;
    lab.lost.insert("us");
    lab.settle().await;
    lab.lost.clear();
    lab.settle().await;

    lab.stable.insert("eu");
    assert_eq!(lab.replanned(), (0, Vec::new()));
    assert_eq!(lab.revisited(), [""; 0]);

    lab.stable.insert("us");
    lab.settle().await;
    assert_eq!(lab.report("shop")["assigned"], "eu,us");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_that_reads_a_cluster_plans_only_the_copies_there() {
    let mut lab = Lab::new();
    create(&lab.hub, "StatefulSet", "db", stateful_set(1, "Retain"));
    for index in 0..10 {
        create(&lab.hub, "Secret", &index.to_string(), Value::Null);
    }
    lab.place("shop", json!({})).await;
    lab.depose();
    lab.lost.insert("us");
    lab.settle().await;

    lab.lost.clear();
    assert_eq!(lab.replanned().0, 0);
    lab.hub.rest().env().clock.sleep(TICK).await;
    assert_eq!(lab.replanned().0, 12, "the Namespace, the StatefulSet and the Secrets, each in one cluster");
}

fn deploy(lab: &Lab, name: &str, app: &str) {
    let pod = json!({"metadata": {"labels": {"all": "shop", "app": app}}, "spec": {"containers": []}});
    create(&lab.hub, "Deployment", name, json!({"replicas": 4, "template": pod}));
}

fn create_budget(lab: &Lab, name: &str, selector: &Value) {
    let spec = json!({"minAvailable": 2, "selector": selector});
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": spec});
    lab.hub.patch("poddisruptionbudgets", "shop", name, &budget);
}

/// The sum of the members' parts, each of which is the whole budget if that selects no workload.
fn minimum(lab: &Lab, budget: &str) -> u64 {
    let copies = [&lab.eu, &lab.us].map(|member| member.get("poddisruptionbudgets", "shop", budget).unwrap());
    copies.iter().map(|copy| copy["spec"]["minAvailable"].as_u64().unwrap()).sum()
}

/// Divided Deployments `app-0` and so on, each with a budget and an autoscaler. All of them share one label.
async fn applications(count: usize) -> Lab {
    let mut lab = Lab::new();
    for name in (0..count).map(|index| format!("app-{index}")) {
        deploy(&lab, &name, &name);
        create_budget(&lab, &name, &json!({"matchLabels": {"all": "shop", "app": name}}));
        let spec = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}});
        let autoscaler = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "spec": spec});
        lab.hub.patch("horizontalpodautoscalers", "shop", &name, &autoscaler);
    }
    lab.place("shop", json!({"strategy": "Divide", "dependents": "Follow", "autoscaling": "Hub"})).await;
    lab
}

async fn dependents_replanned(lab: &mut Lab) -> usize {
    lab.hub.rest().env().clock.sleep(TICK).await;
    lab.replanned();
    lab.planner().write_statuses()
}

#[tokio::test(start_paused = true)]
async fn one_status_or_template_replans_no_more_dependents_in_a_larger_namespace() {
    for count in [4, 16] {
        let mut lab = applications(count).await;
        make_ready(&lab.eu, "deployments", "app-2");
        // Its own two, and the first budget, which is indexed under the shared label.
        assert_eq!(dependents_replanned(&mut lab).await, 3, "a status among {count}");

        lab.settle().await;
        lab.hub.patch("deployments", "shop", "app-2", &json!({"spec": {"replicas": 6}}));
        assert_eq!(dependents_replanned(&mut lab).await, 3, "a template among {count}");

        lab.hub.set("horizontalpodautoscalers", "shop", "app-1", None);
        lab.hub.set("deployments", "shop", "app-2", None);
        lab.settle().await;
        assert_eq!(["app-1", "app-2", "app-3"].map(|name| lab.autoscaled(name).is_some()), [false, false, true]);
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn budgets_follow_a_workload_that_is_relabelled_or_deleted() {
    let mut lab = applications(1).await;
    create_budget(&lab, "any", &json!({"matchExpressions": [{"key": "app", "operator": "In", "values": ["a", "b"]}]}));
    lab.settle().await;
    assert_eq!([minimum(&lab, "app-0"), minimum(&lab, "any")], [2, 4]);

    deploy(&lab, "app-0", "b");
    lab.settle().await;
    assert_eq!([minimum(&lab, "app-0"), minimum(&lab, "any")], [4, 2]);

    lab.hub.set("deployments", "shop", "app-0", None);
    lab.settle().await;
    assert_eq!(minimum(&lab, "any"), 4);
}

#[tokio::test(start_paused = true)]
async fn the_report_of_a_large_namespace_counts_and_follows_the_copies_that_it_does_not_list() {
    const COUNT: usize = 210;
    let name = |index: usize| format!("app-{index:03}");
    let last = name(COUNT - 1);
    let mut lab = Lab::new();
    for name in (0..COUNT).map(name) {
        deploy(&lab, &name, &name);
    }
    lab.place("shop", only("eu")).await;
    let summary = |lab: &Lab| {
        let report = lab.report("shop");
        json!([report["ready"], items(&report, "/copies").len(), report["omitted"], report["copies"][0]["object"]])
    };

    for index in 0..COUNT - 1 {
        make_ready(&lab.eu, "deployments", &name(index));
    }
    lab.settle().await;
    assert_eq!(summary(&lab), json!([false, 200, 10, "deployment.apps/app-000"]));

    make_ready(&lab.eu, "deployments", &last);
    lab.hub.set("deployments", "shop", "app-000", None);
    lab.settle().await;
    assert_eq!(summary(&lab), json!([true, 200, 9, "deployment.apps/app-001"]));

    lab.eu.refuse_writes(Some("deployments"));
    deploy(&lab, &last, "other");
    lab.settle().await;
    assert_eq!(summary(&lab), json!([false, 200, 9, format!("deployment.apps/{last}")]));
}
