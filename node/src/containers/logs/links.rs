//! `/var/log/containers`: a link to each container's log, from whose name log shippers learn the pod and the container.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::paths::{log_directory, log_path};
use crate::host::kubelet_paths::{self, CONTAINER_LOGS_DIR, POD_LOGS_DIR, PathsError, is_same};
use crate::pod_spec::PodKey;

/// The longest file name, less `.log`.
const STEM_BYTES_MAX: usize = 251;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Link {
    path: PathBuf,
    target: PathBuf,
}

impl Link {
    pub(crate) fn new(pod: &PodKey, container: &str, attempt: u32, id: &str) -> Self {
        let mut stem = format!("{}_{}_{container}-{id}", pod.name, pod.namespace);
        stem.truncate(stem.floor_char_boundary(STEM_BYTES_MAX));
        Self {
            path: Path::new(CONTAINER_LOGS_DIR).join(stem + ".log"),
            target: log_directory(POD_LOGS_DIR.as_ref(), pod).join(log_path(container, attempt)),
        }
    }

    fn create(&self) -> std::io::Result<()> {
        std::fs::create_dir_all(CONTAINER_LOGS_DIR)?;
        match std::os::unix::fs::symlink(&self.target, &self.path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            outcome => outcome,
        }
    }
}

fn is_served(log_root: &Path) -> bool {
    is_same(log_root, POD_LOGS_DIR.as_ref())
}

/// Does nothing on a node that does not serve `/var/log/pods`. The error is the text of an event.
pub(crate) fn add(log_root: &Path, link: &Link) -> Result<(), String> {
    if !is_served(log_root) {
        return Ok(());
    }
    link.create().map_err(|error| {
        format!("log shippers do not find this container until a link can be created in {CONTAINER_LOGS_DIR}: {error}")
    })
}

/// Creates the links that are missing, and removes those whose log is gone.
pub(super) fn reconcile(log_root: &Path, wanted: &[Link]) {
    if !is_served(log_root) {
        return;
    }
    let present = remove_dangling();
    for link in wanted.iter().filter(|link| !present.contains(&link.path) && link.target.exists()) {
        if let Err(error) = link.create() {
            tracing::debug!(%error, path = %link.path.display(), "cannot create a log link");
        }
    }
}

/// Stops serving the kubelet's paths for the node in `root`, and removes the links to its logs.
pub(crate) fn release(root: &Path) -> Result<(), PathsError> {
    let had_logs = is_served(&root.join("logs"));
    kubelet_paths::release(root)?;
    if had_logs {
        remove_dangling();
    }
    Ok(())
}

/// Returns the entries that stay.
fn remove_dangling() -> BTreeSet<PathBuf> {
    let is_dangling =
        |path: &Path| path.read_link().is_ok_and(|target| target.starts_with(POD_LOGS_DIR)) && !path.exists();
    let entries = std::fs::read_dir(CONTAINER_LOGS_DIR).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.filter(|path| !is_dangling(path) || std::fs::remove_file(path).is_err()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_have_the_kubelets_names() {
        let pod = |name: &str| PodKey { uid: "u".into(), namespace: "shop".into(), name: name.into() };
        let path = "/var/log/containers/web.1_shop_app-0a1b.log".into();
        let target = "/var/log/pods/shop_web.1_u/app/2.log".into();
        assert_eq!(Link::new(&pod("web.1"), "app", 2, "0a1b"), Link { path, target });
        assert_eq!(Link::new(&pod(&"n".repeat(200)), "app", 0, &"f".repeat(64)).path.file_name().unwrap().len(), 255);
    }
}
