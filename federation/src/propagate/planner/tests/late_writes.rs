//! Writes that reach a member cluster after the hub has stopped waiting for them, under one leader or under the next.

use super::rollouts::{field, set_image, staged, succeed};
use super::*;
use crate::propagate::inputs::restore::LATE_WRITES;
use crate::propagate::writes::write::RETRY_MAX;

#[tokio::test(start_paused = true)]
async fn a_scale_down_without_an_answer_cannot_land_after_the_move_is_reversed() {
    for has_new_leader in [false, true] {
        let mut lab = Lab::new();
        divide(&mut lab, 5).await;
        make_web_ready(&mut lab).await;
        divide(&mut lab, 1).await;
        lab.eu.delay_writes();
        make_ready(&lab.us, "deployments", "web");
        lab.settle().await;
        if has_new_leader {
            lab.depose();
        }
        divide(&mut lab, 5).await;
        assert_eq!(lab.copies("deployments", "web"), [Some(5), Some(3)], "{has_new_leader}");
        let deliver = lab.eu.resume_writes();
        // With its jitter, the back-off after so many failures can be as long as `settle` waits.
        lab.pass(RETRY_MAX).await;
        lab.settle().await;
        deliver();
        assert_eq!(lab.copies("deployments", "web"), [Some(5), Some(1)], "{has_new_leader}");
    }
}

/// A restored hub that has found nothing to undo, and what delivers the lost hub's last write.
async fn restored_before_a_write() -> (Lab, impl FnOnce()) {
    let mut lab = shop().await;
    let backup = lab.hub.backup();
    lab.eu.delay_writes();
    create(&lab.hub, "Deployment", "web", json!({"replicas": 5}));
    lab.settle().await;
    lab.hub = backup;
    lab.depose();
    let deliver = lab.eu.resume_writes();
    lab.settle().await;
    assert_eq!(Review::read(&lab.hub.rest()).await.unwrap(), Some(Review::default()));
    (lab, deliver)
}

#[tokio::test(start_paused = true)]
async fn a_late_write_of_the_lost_hub_is_not_rolled_back_without_a_confirmation() {
    for has_new_leader in [false, true] {
        let (mut lab, deliver) = restored_before_a_write().await;
        if has_new_leader {
            lab.depose();
        }
        deliver();
        lab.settle().await;
        let review = Review::read(&lab.hub.rest()).await.unwrap().unwrap();
        assert_eq!(review.changes, ["eu roll-back shop deployment.apps/web"], "{has_new_leader}");
        assert_eq!(lab.copies("deployments", "web"), [Some(5), None]);
        Review::confirm(&lab.hub.rest(), &review.token).await.unwrap();
        lab.settle().await;
        assert_eq!(lab.copies("deployments", "web"), [Some(3), None]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_without_a_confirmation_outlasts_the_leader_once_no_write_can_be_late() {
    let (mut lab, _never_delivered) = restored_before_a_write().await;
    lab.pass(LATE_WRITES).await;
    lab.depose();
    create(&lab.hub, "Deployment", "web", json!({"replicas": 4}));
    lab.settle().await;
    assert_eq!(lab.copies("deployments", "web"), [Some(4), None]);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_ends_a_move_whose_ready_replacement_refuses_only_the_write_of_a_new_leader() {
    for (replicas, left_in_eu) in [(3, None), (4, Some(3))] {
        let mut lab = shop().await;
        lab.place("shop", with(only("us"), "moveTimeout", json!("1m"))).await;
        lab.depose();
        make_ready(&lab.us, "deployments", "web");
        lab.us.refuse_writes(Some("deployments"));
        lab.settle().await;
        assert_eq!(
            lab.summary("eu"),
            "DeletionPending: waits for deployment.apps/web in us (it refuses the write of the hub's new leader)"
        );

        create(&lab.hub, "Deployment", "web", json!({ "replicas": replicas }));
        lab.pass(LONG).await;
        assert_eq!(lab.copies("deployments", "web"), [left_in_eu, Some(3)]);
        lab.depose();
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_creation_got_no_answer_starts_elsewhere_only_when_that_can_no_longer_land() {
    let mut lab = Lab::new();
    lab.place("shop", only("eu")).await;
    lab.eu.delay_writes();
    create(&lab.hub, "CronJob", "report", json!({"schedule": "@hourly"}));
    lab.pass(Duration::from_secs(15)).await;

    lab.hub.patch("placements", "shop", "shop", &json!({ "spec": only("us") }));
    lab.pass(Duration::from_secs(20)).await;
    assert_eq!(lab.copies("cronjobs", "report"), [None, None]);

    let _lost = lab.eu.resume_writes();
    lab.pass(LATE_WRITES + RETRY_MAX).await;
    assert_eq!(lab.copies("cronjobs", "report"), [None, Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_a_former_leader_creates_late_holds_back_its_other_copy() {
    let mut lab = Lab::new();
    lab.place("shop", only("eu")).await;
    lab.eu.delay_writes();
    create(&lab.hub, "Job", "once", json!({}));
    lab.settle().await;
    lab.depose();

    let deliver = lab.eu.resume_writes();
    lab.us.refuse_writes(Some("jobs"));
    lab.place("shop", only("us")).await;
    deliver();
    lab.settle().await;
    assert_eq!(lab.copies("jobs", "once"), [Some(1), None]);

    lab.eu.refuse_writes(Some("jobs"));
    lab.us.refuse_writes(None);
    lab.pass(LONG).await;
    assert_eq!(lab.copies("jobs", "once"), [Some(1), None]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_finished_unseen_does_not_run_again_in_its_new_cluster() {
    let mut lab = Lab::new();
    create(&lab.hub, "Job", "once", json!({}));
    lab.place("shop", only("eu")).await;
    lab.lost.insert("eu");
    lab.pass(Duration::from_secs(2)).await;

    lab.hub.patch("placements", "shop", "shop", &json!({ "spec": only("us") }));
    lab.pass(Duration::from_secs(5)).await;
    let status = json!({"succeeded": 1, "conditions": [{"type": "Complete", "status": "True"}]});
    lab.eu.patch("jobs", "shop", "once", &json!({ "status": status }));

    lab.lost.clear();
    lab.pass(LONG).await;
    assert_eq!(lab.copies("jobs", "once"), [None; 2]);
    assert!(lab.us.history().iter().all(|(plural, _)| plural != "jobs"));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_starts_a_job_elsewhere_only_when_its_predecessors_creation_can_no_longer_land() {
    for lands in [false, true] {
        let mut lab = Lab::new();
        lab.place("shop", only("eu")).await;
        lab.eu.delay_writes();
        create(&lab.hub, "Job", "once", json!({}));
        lab.settle().await;
        lab.depose();

        let deliver = lab.eu.resume_writes();
        lab.eu.refuse_writes(Some("jobs"));
        lab.place("shop", only("us")).await;
        assert_eq!(lab.copies("jobs", "once"), [None; 2]);

        lab.eu.refuse_writes(None);
        if lands {
            deliver();
            assert_eq!(lab.copies("jobs", "once"), [Some(1), None]);
        }
        lab.pass(LONG).await;
        assert_eq!(lab.copies("jobs", "once"), [None, Some(1)], "{lands}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_starts_a_job_at_once_unless_it_was_sent_to_another_cluster() {
    for (was_sent, cluster, expected) in [(false, "us", [None, Some(1)]), (true, "eu", [Some(1), None])] {
        let mut lab = Lab::new();
        lab.place("shop", only("eu")).await;
        lab.eu.delay_writes();
        create(&lab.hub, "Job", "once", json!({}));
        if was_sent {
            lab.settle().await;
        }
        lab.depose();

        let _lost = lab.eu.resume_writes();
        lab.hub.patch("placements", "shop", "shop", &json!({ "spec": only(cluster) }));
        lab.eu.refuse_writes((cluster == "us").then_some("jobs"));
        lab.settle().await;
        assert_eq!(lab.copies("jobs", "once"), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_a_former_leader_has_created_twice_moves_only_when_neither_creation_can_land() {
    let mut lab = Lab::new();
    lab.place("shop", only("eu")).await;
    lab.eu.delay_writes();
    create(&lab.hub, "Job", "once", json!({}));
    lab.settle().await;
    let _delayed = lab.eu.resume_writes();
    lab.settle().await;
    assert_eq!(lab.copies("jobs", "once"), [Some(1), None]);

    lab.depose();
    lab.place("shop", only("us")).await;
    // The leader after the next knows of it too.
    lab.depose();
    lab.settle().await;
    assert_eq!(lab.copies("jobs", "once")[1], None);
    lab.pass(LONG).await;
    assert_eq!(lab.copies("jobs", "once"), [None, Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_store_its_creations_neither_starts_a_job_nor_takes_one_away() {
    let mut lab = Lab::new();
    create(&lab.hub, "Job", "old", json!({}));
    lab.place("shop", only("eu")).await;
    lab.hub.refuse_writes(Some("configmaps"));
    create(&lab.hub, "Job", "new", json!({}));
    lab.settle().await;
    lab.place("shop", only("us")).await;
    assert_eq!([lab.copies("jobs", "old"), lab.copies("jobs", "new")], [[Some(1), None], [None; 2]]);

    lab.hub.refuse_writes(None);
    lab.pass(LONG).await;
    assert_eq!([lab.copies("jobs", "old"), lab.copies("jobs", "new")], [[None, Some(1)]; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_that_only_a_revision_holds_comes_back_and_runs_in_one_cluster() {
    for is_replaced in [false, true] {
        let mut lab = Lab::new();
        create(&lab.hub, "CronJob", "report", json!({"schedule": "@hourly"}));
        set_image(&lab, "web", "v1");
        lab.place("shop", with(staged(json!({})), "clusters", only("eu")["clusters"].take())).await;
        succeed(&mut lab, &["web"]).await;

        lab.hub.set("cronjobs", "shop", "report", None);
        if is_replaced {
            create(&lab.hub, "CronJob", "report", json!({"schedule": "@daily"}));
        }
        set_image(&lab, "web", "bad");
        lab.pass(LONG).await;
        assert_eq!(field(&lab, "cronjobs", "report", "/spec/schedule"), json!(["@hourly", null]), "{is_replaced}");

        lab.eu.refuse_writes(Some("cronjobs"));
        lab.hub.patch("placements", "shop", "shop", &json!({ "spec": only("us") }));
        succeed(&mut lab, &["web"]).await;
        assert_eq!(lab.copies("cronjobs", "report"), [Some(1), None], "{is_replaced}");

        lab.eu.refuse_writes(None);
        succeed(&mut lab, &["web"]).await;
        assert_eq!(lab.copies("cronjobs", "report"), [None, Some(1)], "{is_replaced}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_binding_is_not_created_whole_where_the_empty_one_is_refused() {
    let mut lab = Lab::new();
    lab.eu.refuse_bodies(Some(|body| body["kind"] == "RoleBinding" && body["subjects"].is_null()));
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "roleRef": {"kind": "ClusterRole", "name": "view"}, "subjects": [{"kind": "User", "name": "bob"}],
    });
    lab.hub.patch("rolebindings", "shop", "bob", &binding);
    lab.place("shop", only("eu")).await;
    assert_eq!(lab.copies("rolebindings", "bob"), [None; 2]);
    let summary = lab.summary("eu");
    assert!(summary.starts_with("Failed") && summary.contains("creates it empty"), "{summary}");

    lab.eu.refuse_bodies(None);
    lab.settle().await;
    assert_eq!(lab.eu.get("rolebindings", "shop", "bob").unwrap()["subjects"], binding["subjects"]);
}

#[tokio::test(start_paused = true)]
async fn a_custom_resource_is_not_deleted_where_its_finalizer_is_refused() {
    let mut lab = Lab::new();
    create(&lab.hub, "Database", "orders", json!({}));
    lab.place("shop", only("eu")).await;
    lab.place("shop", only("us")).await;
    lab.eu.refuse_bodies(Some(|body| body["metadata"]["finalizers"].is_array()));
    make_ready(&lab.us, "databases", "orders");
    lab.settle().await;
    assert_eq!(lab.copies("databases", "orders"), [Some(1); 2]);
    let summary = lab.summary("eu");
    assert!(summary.contains("under a finalizer"), "{summary}");

    lab.eu.refuse_bodies(None);
    lab.settle().await;
    assert_eq!(lab.copies("databases", "orders"), [None, Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_late_creation_does_not_overwrite_a_newer_copy() {
    let mut lab = Lab::new();
    lab.place("shop", only("eu")).await;
    lab.eu.delay_writes();
    create(&lab.hub, "Secret", "login", json!({"password": "leaked"}));
    lab.settle().await;

    let deliver = lab.eu.resume_writes();
    create(&lab.hub, "Secret", "login", json!({"password": "new"}));
    lab.settle().await;
    deliver();
    assert_eq!(lab.eu.get("secrets", "shop", "login").unwrap()["spec"], json!({"password": "new"}));
}

/// The Database `orders` is moving to `us`, and its deletion in `eu` has had no answer. Also returns what delivers that.
async fn deleting_a_database() -> (Lab, impl FnOnce()) {
    let mut lab = Lab::new();
    create(&lab.hub, "Database", "orders", json!({}));
    lab.place("shop", only("eu")).await;
    lab.place("shop", only("us")).await;

    lab.eu.delay_writes();
    make_ready(&lab.us, "databases", "orders");
    lab.settle().await;
    lab.eu.resume_writes()();
    lab.eu.delay_writes();
    lab.settle().await;

    lab.depose();
    let deliver = lab.eu.resume_writes();
    (lab, deliver)
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_is_created_while_its_owners_deletion_is_on_its_way_is_kept() {
    let (mut lab, deliver) = deleting_a_database().await;
    create_owned(&lab.eu, CLAIMS, "data", "databases", "orders");
    deliver();
    lab.settle().await;

    assert_eq!(lab.copies("databases", "orders"), [None, Some(1)]);
    assert_eq!(lab.eu.get(CLAIMS, "shop", "data").unwrap()["metadata"]["ownerReferences"], json!([]));
    assert!(lab.eu.deletions().iter().all(|options| options["propagationPolicy"] == "Background"));
}

#[tokio::test(start_paused = true)]
async fn such_a_claim_of_a_dependent_is_kept_with_that_dependent() {
    let (mut lab, deliver) = deleting_a_database().await;
    create(&lab.eu, "StatefulSet", "pg", json!({}));
    create_owned(&lab.eu, "statefulsets", "pg", "databases", "orders");
    create_owned(&lab.eu, CLAIMS, "data-pg-0", "statefulsets", "pg");
    deliver();
    lab.settle().await;

    assert_eq!(lab.copies("databases", "orders"), [None, Some(1)]);
    assert_eq!(lab.eu.deletions().last().unwrap()["propagationPolicy"], "Orphan");
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_is_found_to_have_claims_loses_the_hubs_finalizer_and_outlasts_its_late_deletion() {
    let (mut lab, deliver) = deleting_a_database().await;
    create_owned(&lab.eu, CLAIMS, "data", "databases", "orders");
    lab.settle().await;
    deliver();

    let metadata = lab.eu.get("databases", "shop", "orders").unwrap()["metadata"].take();
    assert_eq!([&metadata["finalizers"], &metadata["deletionTimestamp"]], [&json!([]), &Value::Null]);
}
