//! A small file that the writer of a series rewrites every few seconds, also while its cluster is idle.
//!
//! It shows a restore that the cluster still runs, and how far the log went. It holds the writer's own times, which survive
//! a copy. It is in clear so that a listing needs no key, and so it can only make a restore refuse, never change its data.

use std::convert::Infallible;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;

use anyhow::Context;
use jiff::Timestamp;
use quorate_env::{Clock, blocking};
use quorate_raft_store::Store;
use serde::{Deserialize, Serialize};

use crate::catalog::{File, Series};
use crate::directory;
use crate::place::Place;

const FROM_LEVEL: u32 = 10;
const IN_DIRECTORY: Duration = Duration::from_secs(2);
/// Each is a request. The longer period still lets a restore see two within its limit.
const IN_BUCKET: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(15));
/// Between two checks whether the first one can be written.
const START_EVERY: Duration = Duration::from_millis(200);
/// All have this length, so that a file is overwritten in place.
const BYTES: usize = 160;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Heartbeat {
    pub(crate) at: Timestamp,
    pub(crate) every_seconds: u16,
    /// The last entry of the series' log.
    pub(crate) index: u64,
    /// When the last entry that carries a time was proposed.
    pub(crate) log_time: Option<Timestamp>,
}

fn folder(series: &Series) -> String {
    format!("{series}/heartbeat")
}

/// Without deleted objects. A new file begins every hour, since some S3 servers slow down with the versions of one object.
pub(crate) async fn files(place: &Place, series: &Series) -> anyhow::Result<Vec<File>> {
    place.current().list(&folder(series)).await
}

/// Removes all but the file `kept`.
pub(crate) async fn remove(place: &Place, series: &Series, kept: Option<&str>) -> anyhow::Result<()> {
    for file in files(place, series).await?.iter().filter(|file| Some(file.name.as_str()) != kept) {
        place.delete(&format!("{}/{}", folder(series), file.name)).await?;
    }
    Ok(())
}

impl Heartbeat {
    /// None for a series of an earlier release, or if it cannot be read: nothing that a restore needs depends on it.
    pub(crate) async fn read(place: &Place, series: &Series) -> anyhow::Result<Option<Self>> {
        let Some(name) = files(place, series).await?.into_iter().map(|file| file.name).max() else { return Ok(None) };
        let content = place.get(&format!("{}/{name}", folder(series))).await;

        Ok(content.ok().and_then(|content| serde_json::from_slice(&content).ok()))
    }

    /// Returns the file's name.
    pub(crate) async fn write(&self, place: &Place, series: &Series) -> anyhow::Result<String> {
        let name = self.at.strftime("%Y%m%dT%HZ.json").to_string();
        let content = format!("{:BYTES$}\n", serde_json::to_string(self)?);
        let path = format!("{}/{name}", folder(series));

        match place {
            Place::Bucket(bucket) => bucket.put(&path, content.into()).await?,
            Place::Directory(root) => {
                let series = root.join(series.to_string());
                let path = root.join(path);
                // Not synced, which would keep an idle disk busy.
                blocking(move || {
                    // A small disk gets not even a folder, and a deleted one stays deleted.
                    anyhow::ensure!(series.is_dir(), "the series has no folder");
                    path.parent().filter(|folder| !folder.is_dir()).map(directory::create_folder).transpose()?;
                    let file =
                        std::fs::File::options().write(true).create(true).truncate(false).mode(0o600).open(&path);
                    file.and_then(|mut file| file.write_all(content.as_bytes())).context(path.display().to_string())
                })
                .await?;
            }
        }
        Ok(name)
    }
}

/// `copied` returns the last entry that this writer has copied into the series, if any, and the log's time. Failures are
/// those of the log too, and are reported there.
pub(crate) async fn run(
    (place, series): (&Place, &Series),
    copy_every: Duration,
    (store, clock): (&Store, &Clock),
    copied: impl Fn() -> (Option<u64>, Option<Timestamp>),
) -> Infallible {
    let every = match place {
        Place::Directory(_) => IN_DIRECTORY,
        Place::Bucket(_) => copy_every.clamp(IN_BUCKET.0, IN_BUCKET.1),
    };
    let every_seconds = every.as_secs().try_into().unwrap_or(u16::MAX);
    while store.feature_level() < FROM_LEVEL {
        clock.sleep(START_EVERY).await;
    }

    let before = Heartbeat::read(place, series).await.ok().flatten();
    let mut only_file = None;
    loop {
        let started = clock.now();
        let (index, log_time) = copied();
        let index = index.or(before.map(|before| before.index)).unwrap_or_default();
        let log_time = log_time.or(before.and_then(|before| before.log_time));

        let beat = async {
            let name = Heartbeat { at: clock.wall(), every_seconds, index, log_time }.write(place, series).await?;
            if only_file.as_ref() != Some(&name) {
                remove(place, series, Some(only_file.insert(name))).await?;
            }
            anyhow::Ok(())
        };
        if let Err(error) = beat.await {
            tracing::debug!(destination = %place, "cannot write the heartbeat: {error:#}");
        }
        clock.sleep_until(started + every).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_heartbeat_is_read_and_the_longest_fits() {
        let golden: Heartbeat = serde_json::from_str(include_str!("../golden/heartbeat-1.json")).unwrap();
        let at = "2026-01-02T03:04:05.123456789Z".parse().unwrap();
        let log_time = "2026-01-02T03:04:01.5Z".parse().ok();
        assert_eq!(golden, Heartbeat { at, every_seconds: 5, index: 41, log_time });

        let longest = Heartbeat { at, every_seconds: u16::MAX, index: u64::MAX, log_time: Some(at) };
        assert!(serde_json::to_string(&longest).unwrap().len() <= BYTES);
    }
}
