//! A Job, CronJob or Pod runs in one cluster at a time.

use futures::FutureExt;
use serde_json::{Value, json};

use super::lab::Lab;
use super::server::Server;
use super::{CLAIMS, LONG, create, make_ready, only, with};
use crate::cluster::LEAVE_FINALIZER;
use crate::propagate::LOCAL_LABEL;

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
            "Pending: cronjob.batch/report: starts once its copy in another cluster is gone, so that it does not run twice"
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

/// As [`in_eu`], with a running Job `train`.
async fn training(spec: Value) -> Lab {
    let mut lab = in_eu(spec).await;
    create(&lab.hub, "Job", "train", json!({}));
    lab.settle().await;
    lab.eu.patch("jobs", "shop", "train", &json!({"status": {"active": 1, "ready": 1}}));
    lab
}

fn has_had_job(member: &Server) -> bool {
    member.history().iter().any(|(plural, _)| plural.ends_with("jobs"))
}

#[tokio::test(start_paused = true)]
async fn new_weights_move_no_job_also_under_a_leader_that_cannot_read_its_cluster() {
    let without_failover = |eu, us| with(divided(eu, us), "failover", Value::Null);
    let mut lab = training(without_failover(1000, 1)).await;
    lab.place("shop", without_failover(1, 1000)).await;
    make_ready(&lab.us, "deployments", "web");
    lab.settle().await;

    lab.depose();
    lab.lost.insert("eu");
    lab.pass(LONG).await;
    assert_eq!([lab.copies("jobs", "train"), lab.copies("cronjobs", "report")], [IN_EU; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_drained_job_starts_again_only_when_its_pods_are_gone() {
    for spec in [divided(1000, 1), json!({"strategy": "Hashed"})] {
        let mut lab = training(spec).await;
        lab.drained.insert("eu");
        lab.pass(LONG).await;
        assert!(!has_had_job(&lab.us));

        let ending = json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}});
        lab.eu.patch("jobs", "shop", "train", &ending);
        make_ready(&lab.us, "deployments", "web");
        lab.pass(LONG).await;
        assert_eq!([lab.copies("jobs", "train"), lab.copies("cronjobs", "report")], [IN_EU, IN_US]);
        assert!(lab.eu.deletions().iter().any(|options| options["propagationPolicy"] == "Foreground"));

        lab.eu.set("jobs", "shop", "train", None);
        lab.settle().await;
        assert_eq!(lab.copies("jobs", "train"), IN_US);
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_moved_while_it_was_suspended_resumes_only_without_its_old_copy() {
    let mut lab = training(divided(1000, 1)).await;
    lab.paused.insert("eu");
    lab.drained.insert("eu");
    for suspend in [true, false] {
        lab.hub.patch("jobs", "shop", "train", &json!({"spec": {"suspend": suspend}}));
        lab.settle().await;
        assert_eq!(lab.us.get("jobs", "shop", "train").unwrap()["spec"]["suspend"], true);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_ends_while_it_waits_to_move_does_not_run_again() {
    let mut lab = training(divided(1000, 1)).await;
    lab.drained.insert("eu");
    lab.settle().await;

    let status = json!({"active": null, "conditions": [{"type": "Complete", "status": "True"}]});
    lab.eu.patch("jobs", "shop", "train", &json!({ "status": status }));
    lab.settle().await;
    make_ready(&lab.us, "deployments", "web");
    lab.settle().await;
    assert_eq!(lab.copies("jobs", "train"), [None; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_is_adopted_where_it_runs_and_is_not_left_running_by_a_drain() {
    let mut lab = Lab::new();
    for server in [&lab.eu, &lab.hub] {
        create(server, "CronJob", "report", json!({"schedule": "@hourly"}));
    }
    lab.place("shop", with(divided(1, 1000), "adopt", json!(true))).await;
    assert!(!has_had_job(&lab.us));
    assert_eq!(lab.summary("eu"), "Applied: ");

    lab.drained.insert("eu");
    lab.pass(LONG).await;
    assert_eq!(lab.copies("cronjobs", "report"), IN_US);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_leaves_with_its_copies_once_what_runs_once_has_stopped_there() {
    let mut lab = training(divided(1000, 1)).await;
    let finalizers = |lab: &Lab| lab.hub.get("clusters", "", "eu").unwrap()["metadata"]["finalizers"].take();
    lab.leave("eu");
    lab.paused.insert("eu");
    lab.pass(LONG).await;
    for (plural, name) in [("jobs", "train"), ("cronjobs", "report")] {
        assert_eq!(lab.eu.get(plural, "shop", name).unwrap()["spec"]["suspend"], true);
    }
    assert_eq!((lab.copies("jobs", "train"), finalizers(&lab)), (IN_EU, json!([LEAVE_FINALIZER])));

    lab.eu.patch("jobs", "shop", "train", &json!({"status": {"active": null}}));
    make_ready(&lab.us, "deployments", "web");
    lab.settle().await;
    assert_eq!((lab.copies("jobs", "train"), finalizers(&lab)), ([Some(1); 2], json!([])));
    assert_eq!(lab.eu.deletions(), [Value::Null; 0]);
    assert_eq!(lab.events("LeftRunning"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn what_has_no_other_cluster_goes_on_in_one_that_leaves_and_does_not_start_in_the_next() {
    for is_lost in [false, true] {
        let mut lab = training(only("eu")).await;
        create(&lab.hub, "Pod", "single", json!({}));
        lab.settle().await;
        lab.leave("eu");
        lab.lost.extend(is_lost.then_some("eu"));
        lab.pass(LONG).await;
        lab.depose();
        lab.pass(LONG).await;
        assert_eq!(lab.hub.get("clusters", "", "eu").unwrap()["metadata"]["finalizers"], json!([]));
        assert_eq!(lab.events("LeftRunning").len(), 3);

        for (plural, name) in [("jobs", "train"), ("cronjobs", "report")] {
            let is_suspended = |server: &Server| server.get(plural, "shop", name).unwrap()["spec"]["suspend"] == true;
            assert_eq!([&lab.hub, &lab.eu].map(is_suspended), [true, false]);
        }
        assert_eq!(lab.hub.get("pods", "shop", "single").unwrap()["metadata"]["labels"][LOCAL_LABEL], "true");
        assert_eq!(lab.eu.deletions(), [Value::Null; 0]);
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_stranded_job_is_announced_once_although_the_watch_lags() {
    let mut lab = training(only("eu")).await;
    lab.hub.refuse_writes(Some("jobs"));
    lab.leave("eu");
    lab.settle().await;
    let clock = lab.hub.rest().env().clock.clone();
    while clock.timeout(LONG, lab.planner().outbox.next()).await.is_ok() {}

    lab.hub.refuse_writes(None);
    for _tick in 0..2 {
        lab.planner().release_clusters();
        assert!(lab.planner().outbox.next().now_or_never().is_none());
    }
    lab.settle().await;

    assert_eq!(lab.events("LeftRunning").iter().filter(|message| message.starts_with("job.batch/train")).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_goes_on_with_its_claim_in_a_former_member_moves_only_suspended() {
    assert_moves_only_suspended(["eu", "us"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_job_that_goes_on_in_a_former_member_moves_to_its_namesake_only_suspended() {
    assert_moves_only_suspended(["former", "eu"]).await;
}

/// `names` are those of `eu` and `us` after `eu` has left.
async fn assert_moves_only_suspended(names: [&'static str; 2]) {
    let mut lab = Lab::new();
    let volumes = json!([{"persistentVolumeClaim": {"claimName": "data"}}]);
    lab.eu.patch(CLAIMS, "shop", "data", &json!({"status": {"phase": "Bound"}}));
    create(&lab.hub, "Job", "train", json!({"template": {"spec": {"volumes": volumes}}}));
    let spec = json!({"strategy": "Divide"});
    lab.place("shop", spec.clone()).await;
    lab.leave("eu");
    lab.settle().await;
    lab.remove("eu");
    lab.settle().await;
    lab.names = names;
    lab.rejoin();
    lab.settle().await;
    let is_suspended = |server: &Server| server.get("jobs", "shop", "train").unwrap()["spec"]["suspend"] == true;
    assert_eq!((lab.copies("jobs", "train"), is_suspended(&lab.hub)), (IN_EU, false));

    lab.hub.refuse_writes(Some("jobs"));
    lab.place("shop", with(spec, "moveClaims", json!(true))).await;
    assert!(!has_had_job(&lab.us));

    lab.hub.refuse_writes(None);
    lab.settle().await;
    assert_eq!([&lab.hub, &lab.eu, &lab.us].map(is_suspended), [true, false, true]);
    assert!(lab.us.history().iter().all(|(plural, job)| plural != "jobs" || job["spec"]["suspend"] == true));
    assert_eq!(
        lab.events("LeftRunning"),
        ["job.batch/train goes on in eu, which has left, so its template is suspended"]
    );

    lab.hub.patch("jobs", "shop", "train", &json!({"spec": {"suspend": false}}));
    lab.settle().await;
    assert!(!is_suspended(&lab.us));
}
