//! The cluster that a data directory has belonged to. It is kept outside the store, so that a member whose store is missing does
//! not take itself for a new one.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_env::durable::{self, Access};
use quorate_env::{Clock, blocking};
use quorate_raft_store::Store;

const FILE: &str = "cluster-id";
const RETRY: Duration = Duration::from_millis(100);

/// Releases up to 0.3.0 wrote no file, but their backups name the cluster.
pub(crate) fn find(data_dir: &Path) -> Option<String> {
    let written = std::fs::read_to_string(data_dir.join(FILE)).ok().map(|text| text.trim().to_owned());

    written
        .filter(|id| !id.is_empty())
        .or_else(|| quorate_backup::last_cluster(&data_dir.join(quorate_backup::DIRECTORY)))
}

/// Ends once the cluster has an id, and that is written.
pub(crate) async fn remember(store: Store, data_dir: PathBuf, clock: Clock) {
    let line = loop {
        match store.status().cluster_id {
            Some(id) => break format!("{id}\n"),
            None => clock.sleep(RETRY).await,
        }
    };

    let path = data_dir.join(FILE);
    let write = move || match std::fs::read_to_string(&path) {
        Ok(written) if written == line => Ok(()),
        _ => durable::write(&path, line.as_bytes(), Access::Default),
    };
    if let Err(error) = blocking(write).await {
        tracing::warn!(%error, "cannot write {FILE} into the data directory");
    }
}
