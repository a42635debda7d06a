//! Paused clusters, registries, and workloads without a Placement.

use serde_json::{Value, json};

use super::lab::Lab;
use super::{LONG, create, divide, make_ready, make_web_ready, only, with};
use crate::client::{items, text};
use crate::propagate::preview;

#[tokio::test(start_paused = true)]
async fn a_paused_cluster_gets_no_write_and_its_drift_is_reported() {
    let mut lab = Lab::new();
    for name in ["changed", "deleted", "edited", "recreated", "removed"] {
        create(&lab.hub, "Deployment", name, json!({"replicas": 1}));
    }
    lab.place("shop", json!({})).await;
    lab.paused.insert("eu");
    lab.settle().await;
    assert_eq!(lab.reasons("shop"), ["ClusterPaused"]);

    create(&lab.eu, "Deployment", "edited", json!({"replicas": 9}));
    lab.eu.set("deployments", "shop", "removed", None);
    let writes = lab.eu.history().len();
    for name in ["deleted", "recreated"] {
        lab.hub.set("deployments", "shop", name, None);
    }
    for name in ["changed", "new", "recreated"] {
        create(&lab.hub, "Deployment", name, json!({"replicas": 2}));
    }
    lab.settle().await;
    assert_eq!(
        text(&lab.report("shop"), "/notes/0/message"),
        "deployment.apps/edited in eu, deployment.apps/removed in eu has drifted; to keep that change, make it on the \
         hub before you resume"
    );

    lab.depose();
    lab.settle().await;
    assert_eq!(lab.reasons("shop"), ["Drifted", "ClusterPaused"]);
    assert_eq!(lab.eu.history().len(), writes);
    assert_eq!(lab.copies("deployments", "changed"), [Some(1), Some(2)]);

    lab.paused.clear();
    lab.settle().await;
    for (name, replicas) in [("changed", Some(2)), ("deleted", None), ("edited", Some(1)), ("removed", Some(1))] {
        assert_eq!(lab.copies("deployments", name), [replicas; 2], "{name}");
    }
    assert_eq!(lab.reasons("shop"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn no_timeout_ends_a_move_into_a_paused_cluster() {
    let mut lab = Lab::new();
    divide(&mut lab, 5).await;
    make_web_ready(&mut lab).await;

    lab.paused.insert("us");
    lab.place("shop", with(only("us"), "moveTimeout", json!("1s"))).await;
    assert_eq!(lab.copies("deployments", "web"), [Some(5), Some(1)]);
    assert_eq!(lab.summary("eu"), "DeletionPending: waits for deployment.apps/web in us (paused)");
}

#[tokio::test(start_paused = true)]
async fn a_move_out_of_a_paused_cluster_needs_its_proof_after_the_pause() {
    let mut lab = Lab::new();
    create(&lab.hub, "Deployment", "web", json!({"replicas": 2}));
    lab.place("shop", only("eu")).await;
    lab.paused.insert("eu");
    lab.place("shop", only("us")).await;
    make_ready(&lab.us, "deployments", "web");
    lab.settle().await;

    lab.us.patch("deployments", "shop", "web", &json!({"status": {"readyReplicas": 0, "availableReplicas": 0}}));
    lab.settle().await;
    lab.paused.clear();
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [Some(2); 2]);

    make_ready(&lab.us, "deployments", "web");
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [None, Some(2)]);
}

#[tokio::test(start_paused = true)]
async fn a_registry_is_replaced_in_one_cluster_and_outlasts_a_typo() {
    let mut lab = Lab::new();
    let containers = json!([{"name": "web", "image": "far.example/web:2"}]);
    let pod = json!({"spec": {"containers": containers, "initContainers": containers}});
    create(&lab.hub, "Deployment", "web", json!({"replicas": 1, "template": pod}));

    for (cluster, reasons) in [("us", &[][..]), ("su", &["UnknownCluster"])] {
        lab.place("shop", json!({"imageRegistries": [with(only(cluster), "to", json!("near.example"))]})).await;
        assert_eq!(lab.reasons("shop"), reasons);
        for (member, image) in [(&lab.eu, "far.example/web:2"), (&lab.us, "near.example/web:2")] {
            let copy = member.get("deployments", "shop", "web").unwrap();
            for list in ["containers", "initContainers"] {
                assert_eq!(items(&copy, &format!("/spec/template/spec/{list}"))[0]["image"], image);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_workload_without_a_placement_gets_one_warning() {
    let mut lab = Lab::new();
    create(&lab.hub, "Deployment", "web", json!({"replicas": 1}));
    create(&lab.hub, "Secret", "key", Value::Null);
    lab.pass(LONG).await;
    let unplaced = preview::unplaced(&lab.hub.rest()).await.unwrap();
    assert_eq!(unplaced, [("shop".to_owned(), "deployment.apps/web".to_owned())]);

    create(&lab.hub, "Deployment", "early", json!({"replicas": 1}));
    lab.pass(super::super::TICK * 2).await;
    lab.place("shop", only("eu")).await;
    assert_eq!(
        lab.events("NotPlaced"),
        ["no Placement covers deployment.apps/web, so no cluster gets it; run quorate federation place shop"]
    );
    assert_eq!(preview::unplaced(&lab.hub.rest()).await.unwrap(), []);
}
