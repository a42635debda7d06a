//! The clusters that have backups in one place, for a user who must choose among them.

use jiff::Timestamp;
use quorate_backup::{Listed, Repository, latest_series};

use super::SHOWN_DIGITS;
use crate::command;

/// The series that a cluster wrote last.
pub(super) fn latest<'a>(all: &'a [Listed], cluster: &str) -> Option<&'a Listed> {
    latest_series(all).into_iter().find(|series| series.latest.cluster() == cluster)
}

/// Empty unless there are several.
pub(super) async fn table(repository: &Repository, all: &[Listed], now: Timestamp) -> anyhow::Result<String> {
    let mut rows = Vec::new();
    for series in latest_series(all) {
        let cluster = series.latest.cluster();
        let own = all.iter().flat_map(Listed::backups).filter(|backup| backup.cluster() == cluster);
        let first = own.map(|backup| backup.position.taken_at).min().unwrap_or(series.last_written);
        rows.push([
            cluster.chars().take(SHOWN_DIGITS).collect(),
            ago(first, now),
            ago(series.last_written, now),
            series.latest.position.revision.to_string(),
            repository.size(series).await?.to_string(),
        ]);
    }

    let mut text = String::new();
    if rows.len() > 1 {
        command::table(&mut text, ["CLUSTER", "FIRST BACKUP", "LAST WRITE", "REVISION", "BYTES"], rows);
    }
    Ok(text)
}

fn ago(time: Timestamp, now: Timestamp) -> String {
    match now.duration_since(time).as_secs().max(0) {
        seconds @ ..120 => format!("{seconds}s ago"),
        seconds @ 120..7200 => format!("{}m ago", seconds / 60),
        seconds @ 7200..172_800 => format!("{}h ago", seconds / 3600),
        seconds => format!("{}d ago", seconds / 86_400),
    }
}
