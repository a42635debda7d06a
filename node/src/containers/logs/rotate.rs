//! Keeping logs within bounds: a large one is renamed and the runtime writes a new one.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use quorate_env::{Env, Scope, blocking};

use super::links::{self, Link};
use super::paths::{log_directory, log_path};
use crate::pod_spec::PodKey;
use crate::runtime::{ContainerState, Runtime};

/// How often logs are looked at.
const PERIOD: Duration = Duration::from_secs(10);
const LOG_MAX_BYTES: u64 = 10 << 20;
/// Files per container, the one being written among them.
const FILES_MAX: usize = 5;
const STAMP: &str = "%Y%m%d-%H%M%S";

/// Also keeps `/var/log/containers` in step with the logs.
pub fn start(runtime: Runtime, log_root: PathBuf, env: Env, scope: &Scope) {
    scope.spawn_lasting_until_cancelled("log-rotation", async move {
        loop {
            env.clock.sleep(PERIOD).await;
            let pods = match runtime.observe().await {
                Ok(pods) => pods,
                Err(error) => {
                    tracing::debug!(%error, "logs are not looked at: the runtime does not answer");
                    continue;
                }
            };
            let mut wanted = Vec::new();
            for pod in pods.values() {
                let Some(sandbox) = pod.sandboxes.first() else { continue };
                let key = PodKey {
                    uid: sandbox.uid.clone(),
                    namespace: sandbox.namespace.clone(),
                    name: sandbox.name.clone(),
                };
                wanted.extend(pod.containers.iter().map(|own| Link::new(&key, &own.name, own.attempt, &own.id)));
                let directory = log_directory(&log_root, &key);
                for container in pod.containers.iter().filter(|c| c.state == ContainerState::Running) {
                    let path = directory.join(log_path(&container.name, container.attempt));
                    if let Err(error) = rotate_if_large(&path, &container.id, &runtime, &env).await {
                        tracing::warn!(%error, path = %path.display(), "log not rotated");
                    }
                }
            }
            // In this task, because a log that is being rotated is missing for a moment.
            let log_root = log_root.clone();
            blocking(move || links::reconcile(&log_root, &wanted)).await;
        }
    });
}

async fn rotate_if_large(path: &Path, id: &str, runtime: &Runtime, env: &Env) -> std::io::Result<()> {
    match tokio::fs::metadata(path).await {
        Ok(metadata) if metadata.len() < LOG_MAX_BYTES => return Ok(()),
        Ok(_) => {}
        // Nothing was written yet.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    }
    let (current, now) = (path.to_owned(), env.clock.wall());
    let old = blocking(move || next_name(&current, now)).await?;
    tokio::fs::rename(path, &old).await?;
    if let Err(error) = runtime.reopen_log(id).await {
        // The runtime goes on writing to the file it has: give it its name back.
        tokio::fs::rename(&old, path).await?;
        return Err(std::io::Error::other(error));
    }
    let path = path.to_owned();
    blocking(move || remove_oldest(&path)).await
}

/// Files are pruned by name, so the newest must sort last although the clock has gone back.
fn next_name(path: &Path, now: Timestamp) -> std::io::Result<PathBuf> {
    let after = |file: &PathBuf| {
        let time = DateTime::strptime(STAMP, file.extension()?.to_str()?).ok()?;
        Offset::UTC.to_timestamp(time).ok()?.checked_add(Duration::from_secs(1)).ok()
    };
    let stamp = rotated(path)?.iter().filter_map(after).fold(now, Timestamp::max);
    Ok(PathBuf::from(format!("{}.{}", path.display(), stamp.strftime(STAMP))))
}

/// The oldest first.
fn rotated(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
        return Ok(Vec::new());
    };
    let prefix = format!("{name}.");
    let mut old: Vec<PathBuf> = std::fs::read_dir(directory)?
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix))
        .map(|entry| entry.path())
        .collect();
    old.sort();
    Ok(old)
}

fn remove_oldest(path: &Path) -> std::io::Result<()> {
    let old = rotated(path)?;
    let surplus = old.len().saturating_sub(FILES_MAX - 1);
    old.iter().take(surplus).try_for_each(std::fs::remove_file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_file_sorts_last_after_the_clock_has_gone_back() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| directory.path().join(name);
        std::fs::write(file("0.log.20260601-120000"), "").unwrap();
        let next = |now: &str| next_name(&file("0.log"), now.parse().unwrap()).unwrap();
        assert_eq!(next("2026-06-01T13:00:00Z"), file("0.log.20260601-130000"));
        assert_eq!(next("2026-06-01T10:00:00Z"), file("0.log.20260601-120001"));
    }
}
