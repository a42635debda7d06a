//! A Job or CronJob that changes clusters does not go on running in both.

use serde_json::{Value, json};

use super::lab::Lab;
use super::{LONG, create, make_ready, only, with};

const IN_EU: [Option<u64>; 2] = [Some(1), None];
const IN_US: [Option<u64>; 2] = [None, Some(1)];

/// A CronJob `report` and a Deployment `web` that run in `eu`, although `spec` also allows `us`.
async fn in_eu(spec: Value) -> Lab {
    let mut lab = Lab::new();
    create(&lab.hub, "CronJob", "report", json!({"schedule": "@hourly"}));
    create(&lab.hub, "Deployment", "web", json!({"replicas": 1}));
    lab.place("shop", with(spec.clone(), "clusters", only("eu")["clusters"].take())).await;
    lab.place("shop", spec).await;
    make_ready(&lab.eu, "deployments", "web");
    lab.settle().await;

    assert_eq!(lab.copies("cronjobs", "report"), IN_EU);
    lab
}

fn divided(eu: u32, us: u32) -> Value {
    let clusters = json!([{"name": "eu", "weight": eu}, {"name": "us", "weight": us}]);
    json!({"strategy": "Divide", "divide": {"clusters": clusters}, "failover": {}})
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_stays_in_its_old_cluster_alone_while_its_move_is_blocked() {
    let hashed = json!({"strategy": "Hashed"});
    for spec in [divided(9, 1), hashed] {
        let mut lab = in_eu(spec).await;
        lab.drained.insert("eu");
        lab.pass(LONG).await;
        lab.depose();
        lab.settle().await;
        assert!(lab.us.history().iter().all(|(plural, _)| plural != "cronjobs"));
        assert_eq!(lab.summary("eu"), "DeletionPending: waits for deployment.apps/web in us (0 of 1 ready)");
        assert_eq!(
            lab.summary("us"),
            "Pending: cronjob.batch/report: starts once its copy in another cluster is gone, so that no Job runs twice"
        );

        make_ready(&lab.us, "deployments", "web");
        lab.settle().await;
        assert_eq!(lab.copies("cronjobs", "report"), IN_US);
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_leaves_only_if_the_new_cluster_accepts_it_and_starts_only_when_it_has_left() {
    let mut lab = in_eu(divided(9, 1)).await;
    lab.us.refuse_writes(Some("cronjobs"));
    lab.drained.insert("eu");
    lab.settle().await;
    make_ready(&lab.us, "deployments", "web");
    lab.settle().await;
    assert_eq!(lab.summary("eu"), "DeletionPending: waits for cronjob.batch/report in us (refused)");

    lab.us.refuse_writes(None);
    lab.eu.refuse_writes(Some("cronjobs"));
    lab.pass(LONG).await;
    assert_eq!([lab.copies("cronjobs", "report"), lab.copies("deployments", "web")], [IN_EU, IN_US]);

    lab.eu.refuse_writes(None);
    lab.pass(LONG).await;
    assert_eq!(lab.copies("cronjobs", "report"), IN_US);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_returns_after_a_failover_loses_its_cron_job_before_the_move_ends() {
    let mut lab = in_eu(divided(9, 1)).await;
    lab.lost.insert("eu");
    lab.pass(LONG).await;
    assert_eq!(lab.copies("cronjobs", "report"), [Some(1); 2]);

    lab.lost.clear();
    lab.settle().await;
    assert_eq!([lab.copies("cronjobs", "report"), lab.copies("deployments", "web")], [IN_US, [Some(1); 2]]);
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_of_the_old_cluster_does_not_start_a_cron_job_in_the_new_one() {
    let mut lab = in_eu(json!({"strategy": "Hashed"})).await;
    lab.drained.insert("eu");
    lab.settle().await;

    lab.lost.insert("eu");
    lab.pass(LONG / 4).await;
    assert_eq!(lab.copies("cronjobs", "report"), IN_EU);

    lab.pass(LONG).await;
    assert_eq!(lab.copies("cronjobs", "report"), [Some(1); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_can_be_suspended_while_its_move_is_blocked() {
    let mut lab = in_eu(divided(9, 1)).await;
    lab.drained.insert("eu");
    lab.settle().await;

    create(&lab.hub, "CronJob", "report", json!({"suspend": true}));
    lab.settle().await;

    assert_eq!(lab.copies("cronjobs", "report"), IN_US);
    assert_eq!(lab.us.get("cronjobs", "shop", "report").unwrap()["spec"]["suspend"], true);
}

#[tokio::test(start_paused = true)]
async fn a_job_leaves_once_it_runs_in_its_new_cluster_although_the_move_is_blocked() {
    for spec in [divided(1000, 1), json!({"strategy": "Hashed"})] {
        let mut lab = in_eu(spec).await;
        create(&lab.hub, "Job", "train", json!({}));
        lab.settle().await;
        assert_eq!(lab.copies("jobs", "train"), IN_EU);

        lab.drained.insert("eu");
        lab.settle().await;
        lab.us.patch("jobs", "shop", "train", &json!({"status": {"active": 1, "failed": 1}}));
        lab.pass(LONG).await;
        assert_eq!(lab.copies("jobs", "train"), [Some(1); 2]);

        lab.us.patch("jobs", "shop", "train", &json!({"status": {"ready": 1}}));
        lab.settle().await;
        assert_eq!([lab.copies("jobs", "train"), lab.copies("deployments", "web")], [IN_US, [Some(1); 2]]);
        lab.depose();
    }
}
