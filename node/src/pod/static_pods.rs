//! Static pods: files on the node define them, so they run without the API. Mirror pods show them there.
//!
//! A pod stops only when its file is removed or validly changed. A file that is refused for any reason is reported,
//! and its last good content stays in force. The same holds for a directory that cannot be read.

mod manifest;
pub(crate) mod mirror;
pub(crate) mod saved;
mod versions;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use quorate_env::{Scope, blocking};
use quorate_node_network::events::{Level, node_reference};

use crate::config::StaticPodConfig;
use crate::host::machine;
use crate::pod::admission;
use crate::pod::run::PodRunner;
use crate::pod::shared::Shared;
use crate::pod_spec::origin::{FILE_ANNOTATION, is_static};

const SCAN_PERIOD: Duration = Duration::from_secs(2);
/// Problems are reported again after this many scans, since events expire and are lost in an outage.
const REPORT_SCANS: u32 = 150;
const FILE_BYTES_MAX: u64 = 1 << 20;
const EXTENSIONS: [&str; 4] = ["yaml", "yml", "json", "manifest"];

/// The content of each file by its name, or why it cannot be used.
type Files = BTreeMap<String, Result<Vec<u8>, String>>;

struct Source {
    config: StaticPodConfig,
    runner: PodRunner,
    shared: Arc<Shared>,
    files: Option<Result<Files, String>>,
    pods: versions::Pods,
}

/// Publishes the directory's pods in `shared`, for the first time before it returns.
pub(crate) async fn start(
    config: &StaticPodConfig,
    cached: &[Arc<Pod>],
    runner: &PodRunner,
    shared: &Arc<Shared>,
    scope: &Scope,
) {
    let by_file = |pod: &Arc<Pod>| Some((pod.annotations().get(FILE_ANNOTATION)?.clone(), pod.clone()));
    let pods = cached.iter().filter(|pod| is_static(pod)).filter_map(by_file).collect();
    let mut source =
        Source { config: config.clone(), runner: runner.clone(), shared: shared.clone(), files: None, pods };

    source.restore().await;
    source.scan().await;
    scope.spawn_lasting_until_cancelled("static-pods", async move {
        loop {
            for _ in 0..REPORT_SCANS {
                source.runner.env.clock.sleep(SCAN_PERIOD).await;
                source.scan().await;
            }
            source.files = None;
        }
    });
}

impl Source {
    /// Adds the last good versions that the cache lacks, as it does after a reboot.
    async fn restore(&mut self) {
        let machine =
            admission::Machine { has_apparmor: machine::has_apparmor(self.runner.config.is_simulated()).await };
        let copies = saved::load(&self.runner.config.root_dir).await.inspect_err(|error| self.report_copy(error));

        for (file, content) in copies.unwrap_or_default() {
            match content.and_then(|content| self.parse(&file, &content, machine)) {
                Ok(pod) => _ = self.pods.entry(file).or_insert(pod),
                Err(error) => self.report_copy(format!("{file}: {error}")),
            }
        }
    }

    async fn scan(&mut self) {
        let directory = self.config.directory.clone();
        let files = blocking(move || read_directory(&directory)).await.map_err(|error| error.to_string());
        if self.files.as_ref() == Some(&files) {
            return;
        }

        let machine =
            admission::Machine { has_apparmor: machine::has_apparmor(self.runner.config.is_simulated()).await };
        match &files {
            Ok(files) => {
                let manifests = self.update(files, machine);
                if let Err(error) = saved::store(&self.runner.config.root_dir, manifests).await {
                    self.report_copy(error);
                }
            }
            Err(error) => self.report("", error),
        }

        self.files = Some(files);
        *self.shared.static_pods.lock() = Some(self.pods.values().cloned().collect());
    }

    fn update(&mut self, files: &Files, machine: admission::Machine) -> saved::Manifests {
        let mut valid = versions::Pods::new();
        let mut contents = BTreeMap::new();
        for (file, content) in files {
            let parsed = content.clone().and_then(|content| Ok((self.parse(file, &content, machine)?, content)));
            match parsed {
                Ok((pod, content)) => {
                    valid.insert(file.clone(), pod);
                    contents.insert(file, content);
                }
                Err(error) => self.report(file, &error),
            }
        }

        self.pods.retain(|file, _| files.contains_key(file));
        let (chosen, refused) = versions::choose(&self.pods, valid);
        self.pods = chosen;
        for file in &refused {
            self.report(file, "another file defines a pod of the same name; remove one of them");
            contents.remove(file);
        }

        self.pods.keys().map(|file| (file.clone(), contents.remove(file))).collect()
    }

    fn parse(&self, file: &str, content: &[u8], machine: admission::Machine) -> Result<Arc<Pod>, String> {
        let pod = manifest::parse(&self.config, file, content, &self.runner.config.name)?;
        self.shared.taken.lock().check_features(&pod, machine).map_err(|refusal| refusal.message)?;
        Ok(Arc::new(pod))
    }

    fn report(&self, file: &str, error: &str) {
        let message = format!("{} is not applied: {error}", self.config.directory.join(file).display());
        self.warn("InvalidStaticPod", message);
    }

    fn report_copy(&self, error: impl std::fmt::Display) {
        let message = format!(
            "cannot use the copies of static pods in the data directory ({error}); repair any invalid file before a reboot"
        );
        self.warn("FailedStaticPodCopy", message);
    }

    fn warn(&self, reason: &'static str, message: String) {
        tracing::warn!("{message}");
        self.runner.events.record(node_reference(&self.runner.config.name), Level::Warning, reason, message);
    }
}

fn read_directory(directory: &Path) -> io::Result<Files> {
    let mut files = Files::new();

    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !name.starts_with('.') {
            let content = read_file(&name, &entry.path()).map_err(|error| error.to_string());
            files.insert(name, content);
        }
    }

    Ok(files)
}

fn read_file(name: &str, path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe would block.
    let metadata = path.metadata()?;
    if !metadata.is_file() || !is_manifest_name(name) {
        return Err(io::Error::other("only files with the extension .yaml, .yml, .json, .manifest or none are read"));
    }
    if metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }

    let mut content = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut content)?;
    Ok(content)
}

/// The kubelet reads any name, and so runs editors' backups.
fn is_manifest_name(name: &str) -> bool {
    match name.rsplit_once('.') {
        Some((_, extension)) => EXTENSIONS.iter().any(|known| known.eq_ignore_ascii_case(extension)),
        None => !name.ends_with(['~', '#']),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_are_no_manifests() {
        for name in ["web.yaml", "web.YAML", "web.v2.json", "etcd.manifest", "web"] {
            assert!(is_manifest_name(name), "{name}");
        }
        for name in ["web.yaml.bak", "web.yaml~", "#web.yaml#", "web~", "#web#", "web.yaml.dpkg-old"] {
            assert!(!is_manifest_name(name), "{name}");
        }
    }
}
