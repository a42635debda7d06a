//! Removes the log files of containers that the runtime no longer has.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_env::blocking;

/// Removes one attempt's log and its rotated files from the pod's log directory.
pub(crate) async fn remove_container_logs(pod_logs: &Path, container: &str, attempt: u32) {
    let (directory, prefix) = (pod_logs.join(container), format!("{attempt}.log"));
    let removed = blocking(move || {
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(&prefix) {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    });
    log_failure(pod_logs, removed.await);
}

pub(crate) async fn remove_pod_logs(pod_logs: PathBuf) {
    log_failure(&pod_logs, tokio::fs::remove_dir_all(&pod_logs).await);
}

/// A log that stays only costs space, and is removed with its pod at the latest.
fn log_failure(directory: &Path, outcome: std::io::Result<()>) {
    if let Err(error) = outcome
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, directory = %directory.display(), "cannot remove the logs of a dead container");
    }
}
