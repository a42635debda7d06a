//! Where the logs of containers are.

use std::path::{Path, PathBuf};

use crate::pod_spec::PodKey;

pub(crate) fn log_directory(root: &Path, key: &PodKey) -> PathBuf {
    root.join(format!("{}_{}_{}", key.namespace, key.name, key.uid))
}

/// Relative to the pod's log directory.
pub(crate) fn log_path(container: &str, attempt: u32) -> String {
    format!("{container}/{attempt}.log")
}
