//! Garbage collection of dead containers and unused images.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_env::clock::Instant;
use quorate_env::{Clock, blocking};

use crate::config::Config;
use crate::containerd::{PAUSE_IMAGE, archive_image_names};
use crate::containers::logs::paths::log_directory;
use crate::containers::logs::remove::{remove_container_logs, remove_pod_logs};
use crate::pod::step::is_live_container;
use crate::pod_spec::{PodKey, containers, spec};
use crate::runtime::{ContainerState, Image, Runtime, RuntimeError};

#[derive(Debug)]
pub(super) struct Garbage {
    config: Arc<Config>,
    runtime: Runtime,
    clock: Clock,
    /// Ids of the images from `--image-archives`. No registry need have them, so they are never removed.
    preloaded: BTreeSet<String>,
    /// By image id: when it was last seen in use, and when it was first seen. The smallest is removed first.
    history: BTreeMap<String, (Option<Instant>, Instant)>,
}

impl Garbage {
    /// To be called once the archives are imported.
    pub(super) async fn new(config: Arc<Config>, runtime: Runtime, clock: Clock) -> Result<Self, RuntimeError> {
        let mut preloaded = BTreeSet::new();
        for archive in config.images.archives.clone() {
            let shown = archive.display().to_string();
            let names = blocking(move || archive_image_names(&archive)).await.unwrap_or_default();
            let mut is_known = !names.is_empty();
            for name in names {
                let image = runtime.image_status(&name).await?;
                is_known &= image.is_some();
                preloaded.extend(image.map(|image| image.id));
            }
            if !is_known {
                tracing::info!(
                    archive = shown,
                    "cannot determine which images an archive holds; all present images are kept"
                );
                preloaded.extend(runtime.images().await?.into_iter().map(|image| image.id));
            }
        }
        Ok(Self { config, runtime, clock, preloaded, history: BTreeMap::new() })
    }

    /// Removes all containers of finished pods, and all but the newest dead container of each name in the other pods,
    /// with their logs. A pod's status keeps what was reported of them. Returns how many were removed.
    pub(super) async fn remove_dead_containers(
        &self,
        pods: &[Arc<Pod>],
        is_finished: &(dyn Fn(&Pod) -> bool + Sync),
    ) -> Result<usize, RuntimeError> {
        let mut observed = self.runtime.observe().await?;
        let mut removed = 0;
        for pod in pods {
            let key = PodKey::of(pod);
            let Some(held) = observed.remove(&key.uid) else { continue };
            let logs = (!self.runtime.is_simulated()).then(|| log_directory(&self.config.pod_logs_dir(), &key));
            if is_finished(pod) && !held.containers.iter().any(is_live_container) {
                for sandbox in &held.sandboxes {
                    self.runtime.remove_sandbox(&sandbox.id).await?;
                }
                removed += held.containers.len();
                if let Some(logs) = logs {
                    remove_pod_logs(logs).await;
                }
                continue;
            }
            let older = held.containers.chunk_by(|a, b| a.name == b.name).flat_map(|same| &same[1..]);
            let dead: Vec<_> = older.filter(|container| container.state == ContainerState::Exited).collect();
            for container in dead {
                self.runtime.remove_container(&container.id).await?;
                removed += 1;
                if let Some(logs) = &logs {
                    remove_container_logs(logs, &container.name, container.attempt).await;
                }
            }
        }
        Ok(removed)
    }

    /// Removes unused images of at least `minimum_age`, the least recently used first, until their sizes add up to
    /// `wanted` bytes. `active` are the pods that may still start containers. Returns the removed images' sizes.
    pub(super) async fn remove_unused_images(
        &mut self,
        active: &[Arc<Pod>],
        wanted: u64,
        minimum_age: Duration,
    ) -> Result<Vec<u64>, RuntimeError> {
        let mut removed = Vec::new();
        for (first_seen, image) in self.unused_images(active).await? {
            if removed.iter().sum::<u64>() >= wanted {
                break;
            }
            if self.clock.now() - first_seen < minimum_age {
                continue;
            }
            match self.runtime.remove_image(&image.id).await {
                Ok(()) => {
                    tracing::info!(image = image.id, tags = ?image.tags, bytes = image.size, "removed an unused image");
                    removed.push(image.size);
                }
                Err(error) => tracing::warn!(image = image.id, %error, "cannot remove an unused image"),
            }
        }
        Ok(removed)
    }

    async fn unused_images(&mut self, active: &[Arc<Pod>]) -> Result<Vec<(Instant, Image)>, RuntimeError> {
        let images = self.runtime.images().await?;
        let mut used = self.runtime.pinned_images(PAUSE_IMAGE).await?;
        // An image that was just pulled has no container yet.
        let named: BTreeSet<String> = active.iter().flat_map(|pod| image_names(pod)).collect();
        for name in named {
            match self.runtime.image_status(&name).await {
                Ok(image) => used.extend(image.map(|image| image.id)),
                // The runtime refuses a malformed name, and one pod must not stop the collection.
                Err(RuntimeError::Failed { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let observed = self.runtime.observe().await?;
        used.extend(observed.into_values().flat_map(|pod| pod.containers).map(|container| container.image_ref));
        let now = self.clock.now();
        self.history.retain(|id, _| images.iter().any(|image| image.id == *id));
        let mut unused = Vec::new();
        for image in images.into_iter().filter(|image| !self.preloaded.contains(&image.id)) {
            let history = self.history.entry(image.id.clone()).or_insert((None, now));
            if used.contains(&image.id) || image.digests.iter().chain(&image.tags).any(|name| used.contains(name)) {
                history.0 = Some(now);
            } else {
                unused.push((*history, image));
            }
        }
        unused.sort_by_key(|(history, _)| *history);
        Ok(unused.into_iter().map(|((_, first_seen), image)| (first_seen, image)).collect())
    }
}

fn image_names(pod: &Pod) -> Vec<String> {
    let spec = spec(pod);
    let of_volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.clone());
    containers(pod).iter().filter_map(|(_, container)| container.image.clone()).chain(of_volumes).collect()
}
