use std::time::Duration;

use bytes::Bytes;
use http::Request;
use jiff::{SignedDuration, Timestamp};
use quorate_backup::{Retention, VolumeBucket};
use quorate_restic::record::{Backup, Failure, Record, Upload};
use ring::digest::{SHA256, digest};

use crate::folder::{Entry, Folder, LOCKS, MARKER, OWNER, SNAPSHOTS};
use crate::rest::{Permission, Repository, status_of};
use crate::schedule::{self, Maintenance};
use crate::volume::{Claim, Policy, Volume};
use crate::{inventory, maintenance, retention};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const REPOSITORY: &str = "df5d57e9-0";
const RETENTION: Retention = Retention { interval: Duration::ZERO, latest: 2, daily: 2, weekly: 2 };
const HOURLY: Policy = Policy { interval: Some(Duration::from_hours(1)), problem: None };

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

fn id(content: &str) -> String {
    hex::encode(digest(&SHA256, content.as_bytes()))
}

fn backup(seconds: i64) -> Backup {
    Backup {
        time: at(seconds),
        snapshot: id(&seconds.to_string()),
        repository: REPOSITORY.to_owned(),
        ..Backup::default()
    }
}

fn catalog(times: &[i64]) -> Vec<Entry> {
    (1..).zip(times).map(|(sequence, time)| Entry { sequence, backup: backup(*time) }).collect()
}

fn folder() -> Folder {
    Folder { bucket: VolumeBucket::in_memory([7; 32], RETENTION).unwrap(), volume: "v".to_owned() }
}

fn verified_volume() -> Volume {
    let record = Record { last: Some(backup(0)), verified: Some(backup(0)), ..Record::default() };
    Volume { node: Some("n".to_owned()), record, ..Volume::default() }
}

/// The status of a node's request.
async fn append(folder: &Folder, method: &str, path: &str, content: &str) -> u16 {
    let request = Request::builder().method(method).body(Bytes::from(content.to_owned())).unwrap();
    let answer = Repository { folder, name: REPOSITORY, permission: Permission::Append }.serve(path, &request).await;
    answer.map_or_else(|error| status_of(error).code().unwrap(), |response| response.status().as_u16())
}

async fn store(folder: &Folder, backup: &Backup) {
    folder.bucket.put(&folder.object(&backup.repository, SNAPSHOTS, &backup.snapshot), MARKER).await.unwrap();
    folder.add(backup).await.unwrap();
}

#[tokio::test]
async fn the_golden_folder_opens() {
    let folder = folder();
    for name in include_str!("../golden/objects.txt").lines() {
        folder.bucket.put(name, MARKER).await.unwrap();
    }

    assert_eq!(folder.catalog().await.unwrap(), [Entry { sequence: 3, backup: Backup { bytes: 4096, ..backup(60) } }]);
    assert_eq!(folder.upload_markers().await.unwrap()[0].name, id("60"));
    assert_eq!(folder.writable_repository(None).await.unwrap(), REPOSITORY);
    assert_eq!(append(&folder, "GET", &format!("data/{}", id("60")), "").await, 200);
    assert_eq!(
        folder.access(REPOSITORY).unwrap().password,
        "7b7bf9c0a764660fdd13d6753f3e6faa2fc97ec6023634c4ef73ca6d96986160"
    );
    assert!(folder.access("00000000-0").unwrap_err().to_string().contains("earlier recovery key"));
}

#[tokio::test]
async fn a_node_neither_changes_nor_deletes_nor_leaves_its_repository() {
    let folder = folder();
    let objects = ["keys", "data", "index", "snapshots"].map(|kind| (format!("{kind}/{}", id("good")), 400));

    for (path, refused) in objects.into_iter().chain([("config".to_owned(), 403)]) {
        assert_eq!(append(&folder, "HEAD", &path, "").await, 404);
        assert_eq!(append(&folder, "POST", &path, "good").await, 200);
        assert_eq!(append(&folder, "POST", &path, "good").await, 200, "a retry");
        assert_eq!(append(&folder, "POST", &path, "bad").await, refused);
        assert_eq!(append(&folder, "DELETE", &path, "").await, 403);
    }

    assert_eq!(append(&folder, "POST", &format!("keys/{}", id("more")), "more").await, 403);
    for path in ["../owner", "data/../../owner", "catalog/", "data/a", "config/x"] {
        assert_eq!(append(&folder, "GET", path, "").await, 400, "{path}");
    }
}

#[tokio::test]
async fn a_revoked_lock_goes_at_once_and_a_foreign_one_when_it_is_stale() {
    let folder = folder();
    let foreign = format!("locks/{}", id("foreign"));
    folder.bucket.put(&folder.object(REPOSITORY, LOCKS, &id("foreign")), MARKER).await.unwrap();
    let now = folder.objects(REPOSITORY, LOCKS).await.unwrap()[0].modified;
    assert_eq!(append(&folder, "POST", &format!("locks/{}", id("own")), "own").await, 200);
    assert_eq!(append(&folder, "DELETE", &foreign, "").await, 403);

    folder.remove_stale_locks(REPOSITORY, now).await.unwrap();
    assert_eq!(folder.bucket.list("v").await.unwrap().len(), 1);
    assert_eq!(append(&folder, "HEAD", &foreign, "").await, 200);

    folder.remove_stale_locks(REPOSITORY, now + SignedDuration::from_mins(31)).await.unwrap();
    assert_eq!(append(&folder, "HEAD", &foreign, "").await, 404);
}

#[tokio::test]
async fn a_damaged_or_half_initialized_repository_is_passed_over() {
    let folder = folder();
    assert_eq!(folder.writable_repository(None).await.unwrap(), REPOSITORY);
    assert_eq!(folder.writable_repository(Some(REPOSITORY)).await.unwrap(), "df5d57e9-1");

    append(&folder, "POST", &format!("keys/{}", id("key")), "key").await;
    assert_eq!(folder.writable_repository(None).await.unwrap(), "df5d57e9-1");
}

#[test]
fn retention_keeps_its_tiers_and_everything_since_the_verified_backup() {
    let catalog = catalog(&[0, 7 * DAY, 8 * DAY, 98 * DAY, 99 * DAY, 100 * DAY, 100 * DAY + 1, 100 * DAY + 2]);
    let removed = |verified| -> Vec<u64> {
        retention::expendable(&catalog, &backup(verified).snapshot, RETENTION)
            .iter()
            .map(|entry| entry.sequence)
            .collect()
    };

    assert_eq!(removed(100 * DAY + 2), [6, 4, 2, 1]);
    assert_eq!(removed(7 * DAY), [1]);
    assert!(removed(5).is_empty(), "the verified backup is not in this catalog");
}

#[tokio::test]
async fn a_repository_goes_with_its_last_backup() {
    let folder = folder();
    store(&folder, &Backup { repository: "00000000-0".to_owned(), ..backup(0) }).await;
    folder.bucket.put(&folder.config("00000000-0"), MARKER).await.unwrap();
    maintenance::forget(&folder, &backup(1)).await.unwrap_err();

    for (time, repositories) in [(1, 2), (2, 1)] {
        store(&folder, &backup(time)).await;
        maintenance::forget(&folder, &backup(time)).await.unwrap();
        assert_eq!(folder.repositories().await.unwrap().len(), repositories);
    }
}

#[tokio::test]
async fn pruning_removes_the_snapshot_of_an_interrupted_backup_but_not_a_users_own() {
    let folder = folder();
    folder.bucket.put(&folder.object(REPOSITORY, SNAPSHOTS, &id("own")), "own".into()).await.unwrap();
    for content in ["own", "interrupted"] {
        assert_eq!(append(&folder, "POST", &format!("snapshots/{}", id(content)), content).await, 200);
    }
    // The bucket dates its objects in milliseconds, and a marker of the verified backup's own time is spared.
    let (clock, marked) = (quorate_env::Clock::real(), folder.upload_markers().await.unwrap()[0].modified);
    while clock.wall().as_millisecond() <= marked.as_millisecond() {
        tokio::task::yield_now().await;
    }
    store(&folder, &backup(1)).await;

    maintenance::forget(&folder, &backup(1)).await.unwrap();
    for (content, status) in [("own", 200), ("interrupted", 404), ("1", 200)] {
        assert_eq!(append(&folder, "HEAD", &format!("snapshots/{}", id(content)), "").await, status, "{content}");
    }
    assert!(folder.upload_markers().await.unwrap().is_empty());
}

#[tokio::test]
async fn the_generation_in_the_bucket_never_falls() {
    let folder = folder();
    for (raised, expected) in [(0, 0), (7, 7), (3, 7), (9, 9)] {
        folder.raise_generation(raised).await.unwrap();
        assert_eq!(folder.generation().await.unwrap(), expected);
    }
    assert_eq!(folder.bucket.get("v/generation", None).await.unwrap().unwrap(), "9");
}

#[tokio::test]
async fn only_the_owner_removes_the_backups_of_a_volume_that_stayed_deleted() {
    let folder = folder();
    store(&folder, &backup(0)).await;
    folder.bucket.put(&folder.path(OWNER), "own".into()).await.unwrap();

    let sweeps = [("own", false, 0), ("own", true, 1), ("own", false, 30), ("own", false, 50), ("other", false, 99)];
    for (cluster, exists, day) in sweeps {
        inventory::expire(&folder, cluster, exists, at(day * DAY)).await.unwrap();
        assert_eq!(folder.catalog().await.unwrap().len(), 1, "day {day}");
    }

    inventory::expire(&folder, "own", false, at(51 * DAY)).await.unwrap();
    assert!(folder.bucket.list("v").await.unwrap().is_empty());
}

#[test]
fn a_record_follows_the_catalog() {
    let mut record = verified_volume().record;
    inventory::adopt(&mut record, &catalog(&[0, HOUR]));
    assert_eq!([&record.last, &record.verified], [&Some(backup(HOUR)), &Some(backup(0))]);

    inventory::adopt(&mut record, &[]);
    assert_eq!(record, Record::default());
}

#[test]
fn no_setting_is_silently_ignored() {
    let policy = |enabled: Option<&str>, interval| {
        let claim = Claim { enabled: enabled.map(str::to_owned), ..Claim::default() };
        let policy = Policy::of(&verified_volume(), Some(&claim), interval);
        (policy.interval.is_some(), policy.problem.is_some())
    };

    assert_eq!(policy(None, None), (false, false));
    assert_eq!(policy(None, Some("1h")), (true, false));
    assert_eq!(policy(Some("false"), Some("1h")), (false, false));
    assert_eq!(policy(Some("no"), Some("1h")), (true, true));
    assert_eq!(policy(Some("true"), None), (false, true));
    for invalid in ["", "0", "1s", "-1h", "60", "1d", "9999h"] {
        assert_eq!(policy(None, Some(invalid)), (true, true), "{invalid}");
    }
}

#[test]
fn backups_follow_the_interval_and_back_off_unless_requested() {
    let is_due = |volume: &Volume, seconds| schedule::is_due(volume, &HOURLY, at(seconds));
    let mut volume = verified_volume();
    assert_eq!([HOUR - 1, HOUR, -DAY].map(|now| is_due(&volume, now)), [false, true, true]);
    assert!(!schedule::is_due(&volume, &Policy::default(), at(DAY)));

    for (count, delay) in [(1, 10), (3, 160), (u32::MAX, HOUR)] {
        volume.record.failure = Some(Failure { time: at(DAY), count, ..Failure::default() });
        assert_eq!([delay - 1, delay].map(|waited| is_due(&volume, DAY + waited)), [false, true]);
    }

    volume.request = "now".to_owned();
    assert!(is_due(&volume, DAY));
    assert!(!is_due(&Volume { newer_generation: Some(1), ..volume.clone() }, DAY));
    volume.is_filling = true;
    assert!(!is_due(&volume, DAY));
}

#[test]
fn trials_are_daily_and_pruning_waits_for_the_upload() {
    let task = |volume: &Volume, seconds| schedule::maintenance(volume, &HOURLY, at(seconds));
    let mut volume = verified_volume();
    volume.record.last = Some(backup(HOUR));
    assert_eq!([task(&volume, HOUR), task(&volume, DAY)], [None, Some(Maintenance::Trial(backup(HOUR)))]);

    volume.record.needs_pruning = true;
    volume.record.upload = Some(Upload::default());
    assert_eq!(task(&volume, HOUR), None);
    volume.generation = 1;
    assert_eq!(task(&volume, DAY), Some(Maintenance::Prune));
    volume.record.maintenance_failure = Some(Failure::default());
    assert_eq!(task(&volume, DAY), Some(Maintenance::Trial(backup(HOUR))));
}

#[test]
fn a_silent_node_makes_its_claims_overdue() {
    let reason = |seconds| schedule::condition(&verified_volume(), &HOURLY, at(seconds)).unwrap().reason;

    assert_eq!([reason(2 * HOUR), reason(3 * HOUR)], ["Verified", "Overdue"]);
    assert_eq!(schedule::condition(&Volume::default(), &Policy::default(), at(DAY)), None);
}
