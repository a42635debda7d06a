//! Which backups of a volume can go. Pure.

use std::collections::BTreeSet;

use quorate_backup::Retention;

use crate::folder::Entry;

const DAY_SECONDS: i64 = 86_400;
/// The epoch was a Thursday.
const DAYS_SINCE_MONDAY: i64 = 3;

/// `catalog` has the oldest first. The tiers count only days and weeks that have a backup, so an outage expires nothing.
pub(crate) fn expendable<'a>(catalog: &'a [Entry], verified: &str, retention: Retention) -> Vec<&'a Entry> {
    let Some(verified) = catalog.iter().position(|entry| entry.backup.snapshot == verified) else { return Vec::new() };
    let kept_from = verified.min(catalog.len().saturating_sub(retention.latest));

    let mut days = BTreeSet::new();
    let mut weeks = BTreeSet::new();
    let mut expendable = Vec::new();
    for (index, entry) in catalog.iter().enumerate().rev() {
        let day = entry.backup.time.as_second() / DAY_SECONDS;
        let is_daily = days.len() < retention.daily && days.insert(day);
        let is_weekly = weeks.len() < retention.weekly && weeks.insert((day + DAYS_SINCE_MONDAY) / 7);

        if index < kept_from && !is_daily && !is_weekly {
            expendable.push(entry);
        }
    }
    expendable
}
