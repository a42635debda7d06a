//! Reports the state of a member's backups to the other members, and each change of it to the operator.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_raft_store::backup::BackupReport;

use super::{Backups, Keeper, Notice, REPORT_EVERY};
use crate::offsite::Health;

pub(super) async fn run(backups: &Backups, local: Option<Arc<Keeper>>, notify: impl Fn(Notice)) {
    let mut failing = BTreeSet::new();
    loop {
        let uploader = backups.uploader.lock().upgrade();
        let held = local.iter().chain(&uploader).filter_map(|keeper| keeper.status.lock().held).min();
        backups.store.hold_log(held);

        let report = |keeper: Arc<Keeper>| keeper.status.lock().report(&keeper, backups.env.clock.now());
        let mut upload = uploader.and_then(report);
        if let Some(health) = backups.offsite.health() {
            upload = with_health(upload, &health, leader_reports(backups, &health.url));
        }
        let reports: Vec<BackupReport> = local.clone().and_then(report).into_iter().chain(upload).collect();

        failing.retain(|destination| reports.iter().any(|report| report.destination == *destination));
        for BackupReport { destination, problem, .. } in &reports {
            let problem = Some(problem.clone()).filter(|problem| !problem.is_empty());
            let has_changed =
                if problem.is_some() { failing.insert(destination.clone()) } else { failing.remove(destination) };
            if has_changed {
                let notice = Notice { destination: destination.clone(), problem };
                notice.log();
                notify(notice);
            }
        }

        backups.store.report_backups(reports);
        backups.env.clock.sleep(REPORT_EVERY).await;
    }
}

/// Whether another member leads, and reports on the bucket.
fn leader_reports(backups: &Backups, url: &str) -> bool {
    let status = backups.store.status();
    let leader = status.members.iter().find(|member| Some(member.id) == status.leader && member.id != status.member);

    leader.is_some_and(|leader| {
        backups.store.backups().iter().any(|(name, report)| *name == leader.name && report.destination == url)
    })
}

/// A member that does not upload reports only its own problem, or an age that no leader reports.
fn with_health(upload: Option<BackupReport>, health: &Health, leader_reports: bool) -> Option<BackupReport> {
    let overdue = health.overdue().filter(|_| !leader_reports);
    if overdue.is_none() && health.problem.is_none() {
        return upload;
    }

    let cause = match &upload {
        Some(upload) => Some(upload.problem.clone()).filter(|problem| !problem.is_empty()),
        None => health.problem.is_none().then(|| "there is no leader".to_owned()),
    };

    let mut report = upload.unwrap_or_default();
    report.destination.clone_from(&health.url);
    report.problem = [overdue, health.problem.clone(), cause].into_iter().flatten().collect::<Vec<_>>().join("; ");
    Some(report)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::offsite::Freshness;

    #[test]
    fn an_overdue_upload_is_reported_although_nothing_has_failed() {
        let problem = |uploads: bool, hours, leader_reports| {
            let freshness = Freshness {
                age: Duration::from_hours(hours),
                max_age: Duration::from_hours(2),
                ..Freshness::default()
            };
            let health = Health { url: "s3://b".to_owned(), problem: None, freshness: Some(freshness) };
            with_health(uploads.then(BackupReport::default), &health, leader_reports).map(|report| report.problem)
        };

        assert_eq!(problem(true, 1, false).unwrap(), "");
        assert_eq!(problem(true, 3, false).unwrap(), "no upload has been verified since 1970-01-01T00:00:00Z");
        assert!(problem(false, 3, false).unwrap().contains("there is no leader"));
        assert_eq!([problem(false, 1, false), problem(false, 3, true)], [None, None]);
    }
}
