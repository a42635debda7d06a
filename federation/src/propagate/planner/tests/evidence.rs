//! Moves and rollouts go on only with evidence of health.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use serde_json::json;

use super::lab::Lab;
use super::rollouts::{field, images, rollout, set_image, shop, staged, succeed};
use super::{LONG, create, make_ready, only, with};

#[tokio::test(start_paused = true)]
async fn a_move_waits_for_the_address_of_a_load_balancer() {
    let mut lab = Lab::new();
    let address = json!({"status": {"loadBalancer": {"ingress": [{"hostname": "lb.example"}]}}});
    create(&lab.hub, "Service", "web", json!({"type": "LoadBalancer"}));
    lab.place("shop", only("eu")).await;
    lab.eu.patch("services", "shop", "web", &address);
    lab.place("shop", only("us")).await;
    assert_eq!((lab.copies("services", "web"), lab.reasons("shop")), ([Some(1); 2], vec!["HealthUnknown".into()]));

    lab.us.patch("services", "shop", "web", &address);
    lab.settle().await;
    assert_eq!(lab.copies("services", "web"), [None, Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_status_without_conditions_counts_only_by_a_rule() {
    let mut lab = Lab::new();
    let ruled = |current| {
        with(
            only("us"),
            "healthCheckExprs",
            json!([{"apiVersion": "example.com/v1", "kind": "Database", "current": current}]),
        )
    };
    create(&lab.hub, "Database", "orders", json!({}));
    lab.place("shop", only("eu")).await;
    lab.place("shop", only("us")).await;
    let status = json!({"state": "RUNNING", "observedGeneration": "1"});
    lab.us.patch("databases", "shop", "orders", &json!({ "status": status }));

    for spec in [only("us"), ruled("status.state =="), ruled("status.phase == 'Up'"), ruled("status.state == 'DONE'")] {
        lab.place("shop", spec).await;
        assert_eq!(lab.copies("databases", "orders"), [Some(1); 2]);
    }
    lab.place("shop", ruled("status.state == 'RUNNING'")).await;
    assert_eq!(lab.copies("databases", "orders"), [None, Some(1)]);
    assert_eq!(lab.hub.get("databases", "shop", "orders").unwrap()["status"], status);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_health_neither_passes_nor_fails_a_stage() {
    let mut lab = shop(staged(json!({}))).await;
    create(&lab.hub, "Database", "orders", json!({}));
    lab.pass(LONG).await;
    assert_eq!(lab.copies("databases", "orders"), [Some(1), None]);
    assert_eq!(lab.reasons("shop"), ["HealthUnknown", "RollingOut"]);
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_is_staged_and_undone_with_its_revision_and_the_failure_shows_on_the_workload() {
    let mut lab = shop(staged(json!({}))).await;
    for replicas in [5, 3] {
        create(&lab.hub, "Deployment", "web", json!({ "replicas": replicas }));
        lab.settle().await;
        assert_eq!(lab.copies("deployments", "web"), [Some(replicas); 2]);
    }

    create(&lab.hub, "Deployment", "web", json!({"replicas": 0}));
    lab.pass(Duration::from_secs(1)).await;
    set_image(&lab, "green", "bad");
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [Some(0), Some(3)]);

    lab.depose();
    lab.pass(LONG).await;
    assert_eq!(lab.copies("deployments", "web"), [Some(3); 2]);
    let status = lab.hub.get("deployments", "shop", "green").unwrap()["status"].take();
    assert_eq!(
        json!([status["observedGeneration"], status["conditions"][0]["reason"]]),
        json!([1, "ProgressDeadlineExceeded"])
    );

    rollout(&lab).await.undo(&lab.hub.rest(), None).await.unwrap().perform(&lab.hub.rest()).await.unwrap();
    lab.settle().await;
    assert_eq!(lab.hub.get("deployments", "shop", "web").unwrap()["spec"]["replicas"], 3);
    assert!(lab.us.history().iter().all(|(_, object)| object["spec"]["replicas"] != 0));
}

#[tokio::test(start_paused = true)]
async fn the_check_of_an_earlier_stage_keeps_running() {
    let mut lab = shop(staged(json!({"check": {"url": "http://eu.example/up"}}))).await;
    let code = Arc::new(AtomicU16::new(200));
    let answer = Arc::clone(&code);
    lab.fetch = Arc::new(move |_| Box::pin(std::future::ready(Ok((answer.load(Ordering::Relaxed), "".into())))));
    set_image(&lab, "web", "v2");
    lab.settle().await;
    make_ready(&lab.eu, "deployments", "web");
    lab.settle().await;
    assert_eq!(images(&lab), json!(["v2", "v2"]));

    code.store(500, Ordering::Relaxed);
    succeed(&mut lab, &["web"]).await;
    lab.settle().await;
    assert_eq!(images(&lab), json!(["v1", "v1"]));
}

#[tokio::test(start_paused = true)]
async fn a_new_storage_version_does_not_skip_the_stages() {
    let mut lab = Lab::new();
    create(&lab.hub, "Database", "orders", json!({"image": "good"}));
    lab.place("shop", staged(json!({"approval": true}))).await;

    let versions = json!([{"name": "v1", "served": true}, {"name": "v2", "served": true, "storage": true}]);
    lab.hub.patch("customresourcedefinitions", "", "databases.example.com", &json!({"spec": {"versions": versions}}));
    lab.hub.patch("databases", "shop", "orders", &json!({"apiVersion": "example.com/v2", "spec": {"image": "bad"}}));
    lab.settle().await;
    assert_eq!(field(&lab, "databases", "orders", "/spec/image"), json!(["good", "good"]));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_stages_a_scale_down_that_it_missed_but_starts_nothing_that_was_stopped() {
    for (was_stopped, expected) in [(false, 2), (true, 0)] {
        let mut lab = shop(staged(json!({}))).await;
        create(&lab.hub, "Deployment", "web", json!({"replicas": 0}));
        if was_stopped {
            lab.settle().await;
        }

        lab.depose();
        set_image(&lab, "green", "bad");
        lab.settle().await;
        assert_eq!(lab.copies("deployments", "web"), [Some(0), Some(expected)]);
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_rule_for_a_misspelt_kind_is_reported() {
    let mut lab = Lab::new();
    let rules = json!([{"apiVersion": "example.com/v1", "kind": "DataBase", "current": "true"}]);
    lab.place("shop", json!({ "healthCheckExprs": rules })).await;
    assert_eq!(lab.reasons("shop"), ["UnusedHealthRule"]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_shows_on_other_workloads_until_it_is_tried_again() {
    for (kind, plural, expected) in [
        ("StatefulSet", "statefulsets", json!([2, "Stalled", "True"])),
        ("Database", "databases", json!([2, "Ready", "False"])),
    ] {
        let mut lab = Lab::new();
        let shown = |lab: &Lab| {
            let status = lab.hub.get(plural, "shop", "db").unwrap()["status"].take();
            json!([status["observedGeneration"], status["conditions"][0]["type"], status["conditions"][0]["status"]])
        };
        create(&lab.hub, kind, "db", json!({"replicas": 1, "image": "good"}));
        lab.place("shop", staged(json!({}))).await;
        make_ready(&lab.eu, plural, "db");
        make_ready(&lab.us, plural, "db");
        lab.settle().await;

        create(&lab.hub, kind, "db", json!({"image": "bad"}));
        lab.pass(LONG).await;
        assert_eq!(shown(&lab), expected);

        rollout(&lab).await.approve(&lab.hub.rest(), false).await.unwrap();
        lab.settle().await;
        assert_eq!(shown(&lab), json!([1, "Ready", "True"]));
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_or_has_failed_is_not_ready() {
    let mut lab = Lab::new();
    lab.hub.patch("jobs", "shop", "backup", &json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {}}));
    lab.place("shop", only("eu")).await;

    let failed = json!({"conditions": [{"type": "Failed", "status": "True"}]});
    for (status, is_ready) in [(json!({"active": 1}), false), (json!({"ready": 1}), true), (failed, false)] {
        lab.eu.patch("jobs", "shop", "backup", &json!({ "status": status }));
        lab.settle().await;
        assert_eq!(lab.report("shop")["ready"], is_ready, "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_cluster_neither_passes_nor_fails_its_stage() {
    let mut lab = shop(staged(json!({}))).await;
    lab.paused.insert("eu");
    set_image(&lab, "web", "v2");
    lab.pass(LONG).await;
    assert_eq!(images(&lab), json!(["v1", "v1"]));

    lab.paused.clear();
    succeed(&mut lab, &["web"]).await;
    assert_eq!(images(&lab), json!(["v2", "v2"]));
}

#[tokio::test(start_paused = true)]
async fn a_paused_cluster_of_an_earlier_stage_holds_the_rollout() {
    let mut lab = shop(staged(json!({}))).await;
    set_image(&lab, "web", "v2");
    lab.settle().await;
    make_ready(&lab.eu, "deployments", "web");
    lab.settle().await;

    lab.paused.insert("eu");
    succeed(&mut lab, &["web"]).await;
    assert_eq!(rollout(&lab).await.state().unwrap().message, "revision 2 is in stage remaining: eu is paused");
}

#[tokio::test(start_paused = true)]
async fn a_check_fails_a_stage_whose_health_is_unknown() {
    let mut lab = shop(staged(json!({"check": {"url": "http://eu.example/up"}}))).await;
    lab.fetch = Arc::new(|_| Box::pin(std::future::ready(Ok((500, "".into())))));
    create(&lab.hub, "Database", "orders", json!({}));
    lab.pass(LONG).await;
    assert_eq!(rollout(&lab).await.state().unwrap().reason, "RolledBack");
}
