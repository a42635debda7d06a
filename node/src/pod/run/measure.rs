//! Looking at what a pod has on the disk.

use quorate_node_network::events::Level;

use super::files::{HOSTS_FILE, MESSAGES_DIR};
use super::{Outcome, PodRunner, Situation};
use crate::containers::logs::paths::log_directory;
use crate::instruments::KUBELET;
use crate::pod::storage::{Limits, Sizes, Usage, own_volumes};
use crate::pod_spec;
use crate::volumes::disk_bytes;

/// Pods that are measured at the same time: it is the node's disk that they are measured on.
pub const MEASURES_MAX: usize = 2;

impl PodRunner {
    pub(super) async fn measure(&self, at: &Situation) -> Outcome {
        let (Some(limits), Some(host)) = (Limits::of(&at.pod), &self.host) else { return Outcome::Done };
        let Ok(_turn) = host.measures.acquire().await else { return Outcome::Done };
        let Some((signal, message)) = limits.breach(&self.usage(at, limits.need_containers()).await) else {
            return Outcome::Done;
        };
        KUBELET.evictions.with_label_values(&[signal]).inc();
        self.events.pod(&at.pod, Level::Warning, "Evicted", message.clone());
        Outcome::Exceeded { message }
    }

    async fn usage(&self, at: &Situation, with_containers: bool) -> Usage {
        let Some(host) = &self.host else { return Usage::default() };
        let key = at.key();
        let own: Vec<String> = own_volumes(&at.pod).map(str::to_owned).collect();
        let volumes = own.into_iter().map(|name| (name.clone(), host.volumes.volume_dir(&key.uid, &name))).collect();
        let mut usage = Usage { volumes: walk(volumes).await, containers: Sizes::new() };
        if with_containers {
            // Under names that no volume can have.
            let files =
                [HOSTS_FILE, MESSAGES_DIR].map(|name| (format!("/{name}"), self.config.pod_dir(&key.uid).join(name)));
            usage.volumes.extend(walk(files.into()).await);
            let logs = log_directory(&self.config.pod_logs_dir(), &key);
            let names = pod_spec::containers(&at.pod).into_iter().map(|(_, container)| container.name.clone());
            usage.containers = walk(names.map(|name| (name.clone(), logs.join(name))).collect()).await;
            match self.runtime.written_bytes(&key.uid).await {
                Ok(written) => {
                    for (name, size) in written {
                        *usage.containers.entry(name).or_default() += size;
                    }
                }
                Err(error) => tracing::debug!(%error, "cannot get containers' disk usage from the runtime"),
            }
        }
        usage
    }
}

async fn walk(directories: Vec<(String, std::path::PathBuf)>) -> Sizes {
    quorate_env::blocking(move || {
        directories.into_iter().map(|(name, directory)| (name, disk_bytes(&directory))).collect()
    })
    .await
}
