//! The import of `--image-archives` at the agent's start.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::{Clock, Scope, blocking};
use quorate_node_network::events::{Level, Recorder, node_reference};

use crate::config::Config;
use crate::containerd::{ContainerdError, PAUSE_IMAGE, archive_image_names};

/// Large archives take minutes, and running pods would lose their endpoints with the node's Lease.
const WAIT_WITH_PODS: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub(super) struct Importer<'a> {
    pub config: &'a Config,
    pub events: &'a Recorder,
    pub clock: &'a Clock,
    pub scope: &'a Scope,
}

impl Importer<'_> {
    /// If pods are running, a long import continues in the background.
    pub(super) async fn run(
        self,
        mut import: BoxFuture<'static, Result<(), ContainerdError>>,
    ) -> Result<(), ContainerdError> {
        if !super::cache::has_pods(&self.config.root_dir) {
            return import.await;
        }
        if let Ok(outcome) = self.clock.timeout(WAIT_WITH_PODS, &mut import).await {
            return outcome;
        }

        let node = node_reference(&self.config.name);
        let events = self.events.clone();
        self.scope.spawn_until_cancelled("image-archives", async move {
            if let Err(error) = import.await {
                let message = format!("{error}; correct --image-archives, and restart the agent");
                tracing::warn!("{message}");
                events.record(node, Level::Warning, "FailedImageImport", message);
            }
        });
        Ok(())
    }
}

/// The names of the images that the agent imports, as far as their archives can be read.
pub(super) async fn image_names(config: &Config) -> Vec<String> {
    let mut names = vec![PAUSE_IMAGE.to_owned()];
    for archive in config.images.archives.clone() {
        names.extend(blocking(move || archive_image_names(&archive)).await.unwrap_or_default());
    }
    names
}
