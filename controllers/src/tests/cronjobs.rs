//! CronJobs over hours of simulated time.

use serde_json::{Value, json};

use super::leader::{Leader, job_spec};

fn start(time: &str, mut spec: Value) -> Leader {
    let leader = Leader::start(time);
    spec["jobTemplate"] = json!({"spec": job_spec(json!({}))});
    leader.create(
        "batch",
        "cronjobs",
        json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "c"}, "spec": spec}),
    );
    leader
}

/// The scheduled times of all Jobs that were ever created, without the date.
fn slots(leader: &Leader) -> Vec<String> {
    let slot = |job: Value| {
        job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"].as_str().unwrap()[11..]
            .to_owned()
    };
    leader.created("jobs").into_iter().map(slot).collect()
}

fn active(leader: &Leader) -> usize {
    leader.status("cronjobs")["active"].as_array().map_or(0, Vec::len)
}

#[tokio::test(start_paused = true)]
async fn a_local_time_that_occurs_twice_starts_one_job() {
    let (first, second) = ("02:00:00+02:00", "02:00:00+01:00");
    for (schedule, expected) in [("0 2 * * *", &[first][..]), ("0 * * * *", &[first, second])] {
        let leader = start("2027-10-30T23:55:00Z", json!({"schedule": schedule, "timeZone": "Europe/Berlin"}));
        leader.wait(70 * 60).await;
        assert_eq!(slots(&leader), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_latest_of_many_missed_slots_is_made_up() {
    let leader = start("2026-01-01T00:00:30Z", json!({"schedule": "* * * * *", "suspend": true}));
    leader.wait(3 * 3600).await;
    leader.patch("batch", "cronjobs", "c", &json!({"spec": {"suspend": false}}));
    leader.wait(1).await;
    assert_eq!(slots(&leader), ["03:00:00Z"]);
    leader.wait(120).await;
    assert_eq!(slots(&leader), ["03:00:00Z", "03:01:00Z", "03:02:00Z"]);
    assert_eq!((leader.events("TooManyMissedTimes"), active(&leader)), (1, 3));
}

#[tokio::test(start_paused = true)]
async fn a_slot_past_the_starting_deadline_is_skipped() {
    let leader =
        start("2026-01-01T00:00:30Z", json!({"schedule": "* * * * *", "suspend": true, "startingDeadlineSeconds": 10}));
    leader.wait(60).await;
    leader.patch("batch", "cronjobs", "c", &json!({"spec": {"suspend": false}}));
    leader.wait(60).await;
    assert_eq!((slots(&leader), leader.events("MissSchedule")), (vec!["00:02:00Z".to_owned()], 1));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_dies_at_the_slot_leaves_one_job() {
    for writes in 0..=3 {
        let mut leader = start("2026-01-01T00:00:55Z", json!({"schedule": "* * * * *", "concurrencyPolicy": "Forbid"}));
        leader.replace(writes).await;
        leader.wait(6).await;
        leader.replace(i64::MAX).await;
        leader.wait(300).await;
        assert_eq!((slots(&leader), active(&leader)), (vec!["00:01:00Z".to_owned()], 1), "after {writes} writes");
        assert_eq!(leader.status("cronjobs")["lastScheduleTime"], "2026-01-01T00:01:00Z");
    }
}

#[tokio::test(start_paused = true)]
async fn replace_deletes_the_running_job() {
    let leader = start("2026-01-01T00:00:30Z", json!({"schedule": "* * * * *", "concurrencyPolicy": "Replace"}));
    leader.wait(180).await;
    assert_eq!((slots(&leader).len(), leader.list("jobs").len(), active(&leader)), (3, 1, 1));
    assert_eq!(leader.events("MissingJob"), 0);
    leader.delete("batch", "jobs", leader.list("jobs")[0]["metadata"]["name"].as_str().unwrap());
    leader.wait(5).await;
    assert_eq!((slots(&leader).len(), active(&leader), leader.events("MissingJob")), (3, 0, 1));
}

#[tokio::test(start_paused = true)]
async fn history_keeps_the_newest_jobs() {
    let leader = start("2026-01-01T00:00:30Z", json!({"schedule": "* * * * *", "successfulJobsHistoryLimit": 2}));
    for _ in 0..4 {
        leader.wait(55).await;
        leader.exit(&leader.running()[0], 0);
        leader.wait(5).await;
    }
    let names: Vec<Value> = leader.list("jobs").iter().map(|job| job["metadata"]["name"].clone()).collect();
    assert_eq!(names, ["c-29453763", "c-29453764"]);
    assert_eq!(
        (active(&leader), &leader.status("cronjobs")["lastSuccessfulTime"]),
        (0, &json!("2026-01-01T00:04:25Z"))
    );
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_scheduled_is_reported_once() {
    for (spec, reason) in [
        (json!({"schedule": "61 * * * *"}), "UnparseableSchedule"),
        (json!({"schedule": "0 0 30 2 *"}), "InvalidSchedule"),
        (json!({"schedule": "* * * * *", "timeZone": "Mars/Olympus"}), "UnknownTimeZone"),
    ] {
        let leader = start("2026-01-01T00:00:30Z", spec);
        leader.wait(180).await;
        assert_eq!((slots(&leader).len(), leader.events(reason)), (0, 1), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_job_is_reported_and_tried_again() {
    let leader = start("2026-01-01T00:00:30Z", json!({"schedule": "*/5 * * * *"}));
    leader.fake.world().refused.insert("jobs".to_owned());
    leader.wait(280).await;
    assert!(leader.events("FailedCreate") > 0 && leader.status("cronjobs")["lastScheduleTime"].is_null());
    leader.fake.world().refused.clear();
    leader.wait(30).await;
    assert_eq!(slots(&leader), ["00:05:00Z"]);
}

#[tokio::test(start_paused = true)]
async fn the_schedule_resumes_after_a_clock_that_was_ahead() {
    let leader = start("2026-01-01T00:00:30Z", json!({"schedule": "* * * * *"}));
    leader.wait(1).await;
    leader.env.clock.set_offset(5 * 3_600_000);
    leader.wait(39).await;
    leader.env.clock.set_offset(0);
    leader.wait(130).await;
    assert_eq!(slots(&leader), ["05:01:00Z", "00:02:00Z", "00:03:00Z"]);
    assert_eq!(leader.events("ClockSkew"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_behind_for_a_while_repeats_no_slot() {
    let leader = start("2026-01-01T02:59:30Z", json!({"schedule": "0 3 * * *"}));
    leader.wait(60).await;
    let recorded = leader.status("cronjobs")["lastScheduleTime"].clone();
    assert_eq!(recorded, "2026-01-01T03:00:00Z");
    leader.env.clock.set_offset(-5 * 3_600_000);
    leader.wait(300).await;
    assert_eq!((&leader.status("cronjobs")["lastScheduleTime"], leader.events("ClockSkew")), (&recorded, 0));
}
