//! When a volume is backed up, verified and pruned, and what its claim says about that. Pure.

use std::time::Duration;

use jiff::Timestamp;
use quorate_api::quorate::volumes::volume::superseded_message;
use quorate_restic::record::{Backup, Condition, Failure};

use crate::volume::{Policy, Volume};

/// A new volume is left alone while its first pod starts.
const FIRST_DELAY: Duration = Duration::from_mins(1);
const RETRY_FIRST: Duration = Duration::from_secs(10);
/// Steep, since each attempt pauses the application.
const RETRY_FACTOR: u32 = 4;
const RETRY_MAX: Duration = Duration::from_hours(1);
/// After a slow backup, this fraction of the interval is left for pruning.
const REST_DIVISOR: u32 = 10;
const BACKUPS_PER_TRIAL: u32 = 24;
const MAX_TRIAL_INTERVAL: Duration = Duration::from_hours(24);
/// Added to two intervals before a backup is overdue.
const OVERDUE_GRACE: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Maintenance {
    Trial(Backup),
    Prune,
}

/// A time in the future comes from a wrong clock, and must not suspend backups until then.
fn elapsed(since: Timestamp, now: Timestamp) -> Duration {
    now.duration_since(since).unsigned_abs()
}

fn is_backing_off(failure: &Failure, policy: &Policy, now: Timestamp) -> bool {
    let delay = RETRY_FIRST * RETRY_FACTOR.saturating_pow(failure.count.saturating_sub(1));
    elapsed(failure.time, now) < delay.min(RETRY_MAX).min(policy.interval.unwrap_or(RETRY_MAX))
}

fn is_damaged(volume: &Volume, backup: &Backup) -> bool {
    volume.record.damaged_repository.as_ref() == Some(&backup.repository)
}

pub(crate) fn is_due(volume: &Volume, policy: &Policy, now: Timestamp) -> bool {
    let is_requested = volume.has_open_request();
    let failure = volume.record.failure.as_ref().filter(|failure| !is_requested || failure.request == volume.request);
    if volume.is_filling
        || volume.is_superseded()
        || failure.is_some_and(|failure| is_backing_off(failure, policy, now))
    {
        return false;
    }

    let is_scheduled = policy.interval.is_some_and(|interval| match &volume.record.last {
        Some(last) => {
            let rested = Duration::from_secs(last.duration_seconds).saturating_add(interval / REST_DIVISOR);
            failure.is_some() || is_damaged(volume, last) || elapsed(last.time, now) >= interval.max(rested)
        }
        None => elapsed(volume.created, now) >= interval.min(FIRST_DELAY),
    });
    is_requested || is_scheduled
}

pub(crate) fn maintenance(volume: &Volume, policy: &Policy, now: Timestamp) -> Option<Maintenance> {
    let record = &volume.record;
    let last = record.last.as_ref().filter(|last| !is_damaged(volume, last))?;
    if volume.is_filling
        || record.maintenance_failure.as_ref().is_some_and(|failure| is_backing_off(failure, policy, now))
    {
        return None;
    }

    let period = (policy.interval.unwrap_or_default() * BACKUPS_PER_TRIAL).min(MAX_TRIAL_INTERVAL);
    let needs_trial = record.verified.as_ref().is_none_or(|verified| {
        let is_urgent = verified.repository != last.repository || verified.request != last.request;
        verified.snapshot != last.snapshot && (is_urgent || elapsed(verified.time, now) >= period)
    });

    // Pruning that keeps failing must not hold up the trials.
    let can_prune = record.needs_pruning && record.verified.is_some() && !volume.is_uploading();
    if can_prune && (!needs_trial || record.maintenance_failure.is_none()) {
        return Some(Maintenance::Prune);
    }
    needs_trial.then(|| Maintenance::Trial(last.clone()))
}

/// None for a volume that has no backup and wants none.
pub(crate) fn condition(volume: &Volume, policy: &Policy, now: Timestamp) -> Option<Condition> {
    let record = &volume.record;
    let last_backup = record.last.as_ref().map(|last| last.time);
    let new = |status: &str, reason: &str, message: &str| {
        Some(Condition {
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_backup,
        })
    };

    let is_wanted = policy.interval.is_some() || volume.has_open_request();
    if volume.is_superseded() {
        return new(
            "False",
            "Superseded",
            &superseded_message(&format!("{}/{}", volume.claim_namespace, volume.claim_name)),
        );
    }
    if let Some(problem) = &policy.problem {
        return new("False", "InvalidSetting", problem);
    }
    if let Some(failure) = record.failure.as_ref().filter(|_| is_wanted) {
        return new("False", "BackupFailed", &failure.message);
    }
    if let Some(failure) = &record.maintenance_failure {
        return new("False", "MaintenanceFailed", &failure.message);
    }

    let age = elapsed(last_backup.unwrap_or(volume.created), now);
    let is_first_upload = last_backup.is_none() && record.upload.is_some();
    let age = record.upload.as_ref().filter(|_| is_first_upload).map_or(age, |upload| elapsed(upload.time, now));
    if policy.interval.is_some_and(|interval| age > interval * 2 + OVERDUE_GRACE) {
        let node = volume.node.as_deref().unwrap_or_default();
        let message =
            format!("no backup for two intervals; check that node {node} is ready and runs the members' release");
        return new("False", "Overdue", &message);
    }

    match (last_backup, &record.verified) {
        (None, _) if is_wanted => new("Unknown", "Pending", "the first backup has not finished"),
        (None, _) => None,
        (Some(time), None) => {
            new("Unknown", "Unverified", &format!("backed up at {time}; its trial restore is pending"))
        }
        (Some(time), Some(verified)) => {
            let message = format!("backed up at {time}; the backup of {} passed a trial restore", verified.time);
            if policy.interval.is_some() {
                new("True", "Verified", &message)
            } else {
                new("Unknown", "NotScheduled", &message)
            }
        }
    }
}
