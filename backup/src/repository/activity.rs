//! Finds out whether backups are still being written. The storage's times only decide how long to watch.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::bail;
use jiff::Timestamp;
use quorate_env::clock::Instant;
use quorate_env::{Clock, blocking};

use super::Repository;
use crate::catalog::File;
use crate::directory;
use crate::heartbeat::{self, Heartbeat};
use crate::place::Place;

const WATCH_LIMIT: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// For a writer without a heartbeat: nodes renew their leases every 10 s.
const QUIET_WITHOUT_HEARTBEAT: Duration = Duration::from_secs(13);
/// Beyond one and a half periods of a heartbeat: an election, and times that are rounded to seconds.
const SLACK: Duration = Duration::from_secs(2);

#[derive(Debug)]
enum Source {
    Backups(Place),
    Archive(PathBuf),
}

/// The latest files of a source.
#[derive(Debug, Default)]
struct Look {
    files: BTreeSet<(String, u64, Timestamp)>,
    /// By the storage's clock, a running writer writes again before this.
    due: Timestamp,
    /// The longest silence of any writer that runs.
    longest: Duration,
}

impl Look {
    fn add(&mut self, files: impl IntoIterator<Item = File>, silence: Duration) {
        self.longest = self.longest.max(silence);
        for File { name, bytes, modified } in files {
            self.due = self.due.max(modified.saturating_add(silence).unwrap_or(modified));
            self.files.insert((name, bytes, modified));
        }
    }

    fn remaining(&self, now: Timestamp) -> Duration {
        Duration::try_from(self.due.duration_since(now)).unwrap_or_default().min(self.longest).min(WATCH_LIMIT)
    }
}

impl Source {
    async fn look(&self) -> anyhow::Result<Look> {
        let mut look = Look::default();
        let place = match self {
            Self::Backups(place) => place,
            Self::Archive(root) => {
                let root = root.clone();
                look.add(blocking(move || archived(&root)).await?, QUIET_WITHOUT_HEARTBEAT);
                return Ok(look);
            }
        };

        // A cluster writes only to its last series.
        let all = place.series().await?;
        let last: BTreeMap<&str, _> = all.iter().map(|series| (series.cluster.as_str(), series)).collect();
        for series in last.into_values() {
            let heartbeat = Heartbeat::read(place, series).await?;
            let period = heartbeat.map(|heartbeat| Duration::from_secs(heartbeat.every_seconds.into()));
            let silence = period.map_or(QUIET_WITHOUT_HEARTBEAT, |period| period * 3 / 2 + SLACK);

            let snapshot = place.backups(series).await?.pop().map(|backup| backup.position.index);
            let from = snapshot.max(heartbeat.map(|heartbeat| heartbeat.index)).unwrap_or_default();
            look.add(place.log_from(series, from).await?.pop(), silence);
            look.add(heartbeat::files(place, series).await?, silence);
        }
        Ok(look)
    }
}

/// The segments of all clusters.
fn archived(root: &Path) -> anyhow::Result<Vec<File>> {
    let mut files = Vec::new();
    for folder in directory::list(root)?.iter().map(|entry| root.join(&entry.name)).filter(|path| path.is_dir()) {
        files.extend(directory::list(&folder)?);
    }
    Ok(files)
}

/// A watch of a source, which begins before a restore reads it.
#[derive(Debug)]
pub struct Activity {
    source: Source,
    first: Look,
    until: Instant,
    clock: Clock,
}

impl Activity {
    pub async fn of(repository: &Repository, clock: &Clock) -> anyhow::Result<Self> {
        Self::begin(Source::Backups(repository.0.current()), clock).await
    }

    pub async fn of_archive(directory: PathBuf, clock: &Clock) -> anyhow::Result<Self> {
        Self::begin(Source::Archive(directory), clock).await
    }

    async fn begin(source: Source, clock: &Clock) -> anyhow::Result<Self> {
        let first = source.look().await?;
        // This machine may be new, and its clock wrong.
        let now = match &source {
            Source::Backups(Place::Bucket(bucket)) => bucket.server_time(),
            Source::Backups(Place::Directory(_)) | Source::Archive(_) => None,
        };
        let until = clock.now() + first.remaining(now.unwrap_or_else(|| clock.wall()));

        Ok(Self { source, first, until, clock: clock.clone() })
    }

    /// Returns once a cluster that runs would have written again, and fails as soon as one has.
    pub async fn expect_none(self) -> anyhow::Result<()> {
        loop {
            let is_last = self.clock.now() >= self.until;
            if self.source.look().await?.files != self.first.files {
                bail!(
                    "these backups are still being written, so their cluster runs; stop all its members, make a copy \
                     beside it with --rehearsal, or pass --force"
                );
            }
            if is_last {
                return Ok(());
            }
            self.clock.sleep_until(self.until.min(self.clock.now() + LOOK_EVERY)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_write_is_waited_for_and_never_beyond_the_limit() {
        let remaining = |written: i64, silence: u64| {
            let mut look = Look::default();
            let file = File { name: String::new(), bytes: 0, modified: Timestamp::from_second(written).unwrap() };
            look.add([file], Duration::from_secs(silence));
            look.remaining(Timestamp::from_second(1000).unwrap()).as_secs()
        };
        assert_eq!([900, 997, 1000, 5000].map(|written| remaining(written, 9)), [0, 6, 9, 9]);
        assert_eq!(remaining(1000, 3600), 30);
    }
}
