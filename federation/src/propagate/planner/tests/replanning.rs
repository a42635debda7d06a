//! How much the planner does for a change in one cluster, by counts.

use serde_json::{Value, json};

use super::lab::Lab;
use super::{CLAIMS, create, only, stateful_set, with};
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
