//! Reports the recovery keys that the backups of volumes need. Those outlive the store's backups by weeks.

use std::time::Duration;

use quorate_env::Clock;
use quorate_raft_store::backup::KeptKeys;
use quorate_raft_store::{KeyId, Store};

use crate::offsite::Destination;
use crate::volumes;

/// A survey takes one request for each volume. A change of the keys starts one at once.
const PERIOD: Duration = Duration::from_hours(1);
const RETRY: Duration = Duration::from_secs(10);

/// Withdraws the report when it is dropped.
struct Report<'a> {
    store: &'a Store,
    name: String,
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        self.store.report_kept_keys(&self.name, &KeptKeys::new());
    }
}

/// Never ends.
pub(super) async fn report(destination: Option<&Destination>, store: &Store, clock: &Clock) {
    let Some(Destination { bucket, keys, .. }) = destination else { return std::future::pending().await };
    let report = Report { store, name: format!("{}/{}", bucket.url, volumes::FOLDER) };
    let mut has_surveyed = false;

    loop {
        let pause = match volumes::needed_keys(bucket, keys).await {
            Ok(needed) => {
                store.report_kept_keys(&report.name, &needed);
                has_surveyed = true;
                PERIOD
            }
            Err(error) => {
                tracing::debug!("cannot list the backups of volumes: {error:#}");
                // Until a survey succeeds, no key can be called unused.
                if !has_surveyed {
                    store.report_kept_keys(&report.name, &keys.ids().map(|id| Some(KeyId(id))).collect());
                }
                RETRY
            }
        };
        clock.sleep(pause).await;
    }
}
